//! Counts the bytes that each account (a statement, a view or a user) and the whole process hold, and checks their
//! limits at each allocation. A statement that exceeds its limit is marked as interrupted. Its further blocks then come
//! from the disk (`overflow.rs`). If the process still reaches its own limit, the allocation fails or the process ends.
//!
//! The allocator calls this module, so it does not allocate. Each thread collects its changes and adds them in batches. A
//! counter is therefore wrong by at most two batches for each running thread, and the error does not accumulate.

use std::cell::Cell;
use std::sync::Weak;
use std::sync::atomic::Ordering::{AcqRel, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU32, AtomicU64, AtomicUsize};

use parking_lot::Mutex;

use crate::account::Inner;
use crate::fatal::{self, Cause, Fault};
use crate::{Account, LIMITS, Owner, ProcessLimits};

const BATCH_BYTES: isize = 32 << 10;
/// The memory of further accounts counts only for the process.
const ACCOUNTS_MAX: usize = 1 << 16;
/// A request of this size fails instead of ending the process, because its caller may be able to report an error.
const REFUSABLE_BYTES_MIN: isize = 16 << 20;
/// If a user exceeds its limit, work with less than the limit divided by this continues, because it is not the cause.
const SMALL_WORK_DIVISOR: usize = 64;
/// Only work that holds the limit of the process divided by this gets small blocks from the disk. Other work is not the cause
/// of a shortage, and would only become slow.
const OVERFLOWING_WORK_DIVISOR: usize = 8;
/// The id of its account follows each block.
pub(crate) const ID_BYTES: usize = size_of::<AccountId>();
/// The bit of an id that marks a block from `overflow.rs`.
const ON_DISK: u32 = 1 << 31;

static SLOTS: [Slot; ACCOUNTS_MAX] = [const { Slot::unused() }; ACCOUNTS_MAX];
static NEXT_ID: AtomicU32 = AtomicU32::new(1);
static PROCESS_BYTES: AtomicIsize = AtomicIsize::new(0);

thread_local! {
    static BATCH: Batch = const { Batch::empty() };
    static FLUSH_AT_EXIT: FlushAtExit = const { FlushAtExit };
}

/// Its low bits select a slot. A block that outlives its account does not affect the next account in that slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountId(u32);

/// The part of an account that the allocator and signal handlers read without a lock.
pub(crate) struct Slot {
    id: AtomicU32,
    bytes: AtomicIsize,
    /// 0 unless the owner is a defined view.
    pub view: AtomicU64,
    has_limit: AtomicBool,
    pub has_exceeded_limit: AtomicBool,
    /// The id of the user's account, or 0.
    user: AtomicU32,
    pub has_exceeded_user_limit: AtomicBool,
    /// In the account of a user: the sum of its other accounts, and the limit for all.
    work_bytes: AtomicIsize,
    pub user_bytes_max: AtomicUsize,
    account: Mutex<Option<Weak<Inner>>>,
}

/// The changes of one thread that are not in the counters yet.
struct Batch {
    current: Cell<AccountId>,
    current_bytes: Cell<isize>,
    /// The last other account whose memory this thread has freed.
    other: Cell<AccountId>,
    other_bytes: Cell<isize>,
    /// 0 unless the batch will be flushed when the thread ends.
    bytes_max: Cell<isize>,
    refusal: Cell<Option<Fault>>,
    /// Whether small blocks come from the disk, until the thread works for another account.
    is_overflowing: Cell<bool>,
}

struct FlushAtExit;

/// Charges the further allocations of this thread to the account when it is dropped.
struct SwitchBack(AccountId);

impl AccountId {
    pub const NONE: Self = Self(0);

    pub fn open(owner: &Owner, user: Self, account: &Weak<Inner>) -> Self {
        let slot_of = |id: u32| &SLOTS[id as usize % ACCOUNTS_MAX];
        let mut ids = (0..ACCOUNTS_MAX).map(|_| NEXT_ID.fetch_add(1, Relaxed) & !ON_DISK).filter(|id| *id != 0);
        let Some(id) = ids.find(|id| slot_of(*id).id.compare_exchange(0, *id, AcqRel, Relaxed).is_ok()) else {
            return Self::NONE;
        };

        let slot = slot_of(id);
        slot.bytes.store(0, Relaxed);
        slot.view.store(if let Owner::View { id, .. } = owner { *id } else { 0 }, Relaxed);
        slot.has_limit.store(matches!(owner, Owner::Statement { .. }), Relaxed);
        slot.has_exceeded_limit.store(false, Relaxed);
        slot.user.store(user.0, Relaxed);
        slot.has_exceeded_user_limit.store(false, Relaxed);
        slot.work_bytes.store(0, Relaxed);
        slot.user_bytes_max.store(usize::MAX, Relaxed);
        *slot.account.lock() = Some(Weak::clone(account));
        Self(id)
    }

    pub fn close(self) {
        if let Some(slot) = self.slot() {
            if let Some(user) = Self(slot.user.swap(0, Relaxed)).slot() {
                user.work_bytes.fetch_sub(slot.bytes.load(Relaxed), Relaxed);
            }
            *slot.account.lock() = None;
            slot.id.store(0, Release);
        }
    }

    /// The counters of this account, or `None` once the account is closed.
    pub fn slot(self) -> Option<&'static Slot> {
        let slot = &SLOTS[self.0 as usize % ACCOUNTS_MAX];
        (self != Self::NONE && slot.id.load(Relaxed) == self.0).then_some(slot)
    }

    pub fn is_on_disk(self) -> bool {
        self.0 & ON_DISK != 0
    }

    pub fn account(self) -> Option<Account> {
        self.slot()?.account.lock().as_ref()?.upgrade().map(Account)
    }
}

pub(crate) fn open_slots() -> impl Iterator<Item = (AccountId, &'static Slot)> {
    SLOTS.iter().map(|slot| (AccountId(slot.id.load(Relaxed)), slot)).filter(|(id, _)| *id != AccountId::NONE)
}

pub(crate) fn process_bytes() -> usize {
    PROCESS_BYTES.load(Relaxed).max(0) as usize
}

pub(crate) fn current() -> AccountId {
    BATCH.with(|batch| batch.current.get())
}

/// Why an allocation of this thread has just failed, if it has.
pub(crate) fn refusal() -> Option<Fault> {
    BATCH.with(|batch| batch.refusal.get())
}

/// Charges the further allocations of this thread to `id`. Returns the previous account.
pub(crate) fn switch_to(id: AccountId) -> AccountId {
    BATCH.with(|batch| {
        batch.flush();
        batch.refusal.set(None);
        batch.end_overflow();
        let previous = batch.current.replace(id);
        if let Some(slot) = previous.slot() {
            slot.note_excess(0);
        }
        previous
    })
}

/// Charges the allocations of `work` to `id`.
pub(crate) fn charging<T>(id: AccountId, work: impl FnOnce() -> T) -> T {
    let _outer = SwitchBack(switch_to(id));
    work()
}

/// Returns the account that was charged, or `None` if the allocation must fail.
#[inline]
pub(crate) fn charge(bytes: isize) -> Option<AccountId> {
    BATCH.with(|batch| {
        let collected = batch.current_bytes.get().saturating_add(bytes);
        if collected > batch.bytes_max.get() {
            return batch.check_and_charge(bytes);
        }
        batch.current_bytes.set(collected);
        Some(batch.current.get())
    })
}

#[inline]
pub(crate) fn release(id: AccountId, bytes: isize) {
    BATCH.with(|batch| {
        let is_current = id == batch.current.get();
        if !is_current && id != batch.other.get() {
            add(batch.other.replace(id), batch.other_bytes.take());
        }

        let collected = if is_current { &batch.current_bytes } else { &batch.other_bytes };
        collected.set(collected.get() - bytes);
        if collected.get() < -batch.bytes_max.get() {
            add(id, collected.take());
        }
    });
}

/// Whether `bytes` more would exceed the limit of this thread's statement, or use the last eighth of the limit of the
/// process, which is kept for small blocks.
pub(crate) fn lacks_memory(bytes: usize) -> bool {
    let Some(limits) = LIMITS.get() else { return false };
    let exceeds = |slot: &Slot| slot.has_limit() && slot.held_bytes() + bytes > limits.statement_bytes_max;
    process_bytes() + bytes > limits.process_bytes_max / 8 * 7 || current().slot().is_some_and(exceeds)
}

#[inline]
pub(crate) fn is_overflowing() -> bool {
    BATCH.with(|batch| batch.is_overflowing.get())
}

pub(crate) fn end_overflow() {
    BATCH.with(Batch::end_overflow);
}

/// A block on the disk counts for its account, but not for the process. Returns the id to store with it.
pub(crate) fn charge_on_disk(bytes: usize) -> AccountId {
    let id = current();
    if let Some(slot) = id.slot() {
        slot.note_excess(bytes);
        slot.add(bytes as isize);
    }
    AccountId(id.0 | ON_DISK)
}

pub(crate) fn release_on_disk(id: AccountId, bytes: usize) {
    AccountId(id.0 & !ON_DISK).slot().into_iter().for_each(|slot| slot.add(-(bytes as isize)));
}

/// Changes the counters without a check.
pub(crate) fn add(id: AccountId, bytes: isize) {
    if bytes != 0 {
        PROCESS_BYTES.fetch_add(bytes, Relaxed);
        id.slot().into_iter().for_each(|slot| slot.add(bytes));
    }
}

impl Slot {
    const fn unused() -> Self {
        Self {
            id: AtomicU32::new(0),
            bytes: AtomicIsize::new(0),
            view: AtomicU64::new(0),
            has_limit: AtomicBool::new(false),
            has_exceeded_limit: AtomicBool::new(false),
            user: AtomicU32::new(0),
            has_exceeded_user_limit: AtomicBool::new(false),
            work_bytes: AtomicIsize::new(0),
            user_bytes_max: AtomicUsize::new(0),
            account: Mutex::new(None),
        }
    }

    pub fn held_bytes(&self) -> usize {
        self.bytes.load(Relaxed).max(0) as usize
    }

    pub fn has_limit(&self) -> bool {
        self.has_limit.load(Relaxed)
    }

    pub fn user(&self) -> Option<&'static Self> {
        AccountId(self.user.load(Relaxed)).slot()
    }

    /// In the account of a user: all memory of that user.
    pub fn user_bytes(&self) -> usize {
        self.held_bytes() + self.work_bytes.load(Relaxed).max(0) as usize
    }

    fn add(&self, bytes: isize) {
        self.bytes.fetch_add(bytes, Relaxed);
        if let Some(user) = self.user() {
            user.work_bytes.fetch_add(bytes, Relaxed);
        }
    }

    fn note_excess_of_user(&self, requested_bytes: usize) {
        let Some(user) = self.user() else { return };
        let bytes_max = user.user_bytes_max.load(Relaxed);
        let is_large = self.held_bytes() + requested_bytes > bytes_max / SMALL_WORK_DIVISOR;
        if is_large && user.user_bytes() + requested_bytes > bytes_max {
            self.has_exceeded_user_limit.store(true, Relaxed);
        }
    }

    /// Marks the account if the request exceeds its own limit or that of its user, which interrupts its work. With a
    /// request of 0, it only checks the memory that is already held.
    fn note_excess(&self, requested_bytes: usize) {
        self.note_excess_of_user(requested_bytes);
        let limits = LIMITS.get().filter(|_| self.has_limit());
        if limits.is_some_and(|limits| self.held_bytes() + requested_bytes > limits.statement_bytes_max) {
            self.has_exceeded_limit.store(true, Relaxed);
        }
    }
}

impl Batch {
    const fn empty() -> Self {
        Self {
            current: Cell::new(AccountId::NONE),
            current_bytes: Cell::new(0),
            other: Cell::new(AccountId::NONE),
            other_bytes: Cell::new(0),
            bytes_max: Cell::new(0),
            refusal: Cell::new(None),
            is_overflowing: Cell::new(false),
        }
    }

    /// The slow path of an allocation: flushes the batch, and checks the limits. Returns `None` if the allocation must
    /// fail.
    #[cold]
    fn check_and_charge(&self, bytes: isize) -> Option<AccountId> {
        self.bytes_max.set(BATCH_BYTES);
        // The first access registers the flush at the end of the thread. It fails if the thread is already ending, and
        // each change must then go to the counters at once.
        if FLUSH_AT_EXIT.try_with(|_| ()).is_err() {
            self.bytes_max.set(0);
        }
        self.flush();

        let id = self.current.get();
        let is_large = |(slot, limits): (&Slot, &ProcessLimits)| {
            slot.held_bytes() > limits.process_bytes_max / OVERFLOWING_WORK_DIVISOR
        };
        if id.slot().zip(LIMITS.get()).is_some_and(is_large) && lacks_memory(0) {
            self.is_overflowing.set(true);
        }

        match fault_of_request(id, bytes as usize) {
            Some(fault) if bytes < REFUSABLE_BYTES_MIN => fatal::end_process(fault),
            Some(fault) => {
                self.refusal.set(Some(fault));
                None
            }
            None => {
                add(id, bytes);
                Some(id)
            }
        }
    }

    fn end_overflow(&self) {
        if self.is_overflowing.replace(false) {
            crate::overflow::close_segment();
        }
    }

    fn flush(&self) {
        add(self.current.get(), self.current_bytes.take());
        add(self.other.get(), self.other_bytes.take());
    }
}

impl Drop for SwitchBack {
    fn drop(&mut self) {
        switch_to(self.0);
    }
}

impl Drop for FlushAtExit {
    fn drop(&mut self) {
        BATCH.with(|batch| {
            batch.bytes_max.set(0);
            batch.flush();
        });
    }
}

fn fault_of_request(id: AccountId, bytes: usize) -> Option<Fault> {
    let limits = LIMITS.get().filter(|_| !fatal::is_reporting_thread())?;
    id.slot().into_iter().for_each(|slot| slot.note_excess(bytes));
    (process_bytes() + bytes > limits.process_bytes_max)
        .then(|| Fault { cause: Cause::ProcessMemory, account: largest_consumer(id, bytes, limits.process_bytes_max) })
}

/// The account to blame at the limit of the process. A large view is not blamed if queries have used the remaining memory.
fn largest_consumer(requester: AccountId, requested_bytes: usize, bytes_max: usize) -> AccountId {
    let sum_and_largest = |of_views: bool| {
        let sizes = || {
            let slots = open_slots().filter(|(_, slot)| (slot.view.load(Relaxed) != 0) == of_views);
            slots.map(|(id, slot)| (id, slot.held_bytes() + if id == requester { requested_bytes } else { 0 }))
        };
        let largest = sizes().max_by_key(|(_, bytes)| *bytes).map_or(AccountId::NONE, |(id, _)| id);
        (sizes().map(|(_, bytes)| bytes).sum::<usize>(), largest)
    };
    let (view_bytes, view) = sum_and_largest(true);
    let (query_bytes, query) = sum_and_largest(false);

    // The largest view is blamed if the views alone exceed the limit. Otherwise any notable use by other work comes
    // first, and a view is blamed only if the views have most of the memory.
    if view_bytes > bytes_max {
        view
    } else if query_bytes > bytes_max / 16 {
        query
    } else if view_bytes > (process_bytes() + requested_bytes) / 4 * 3 {
        view
    } else {
        AccountId::NONE
    }
}
