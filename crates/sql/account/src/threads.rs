//! Records for each thread which accounts (statements or views) it is working for.
//!
//! A thread that computes cannot watch its own timeout. So the monitor thread reads these records, to find work that
//! runs too long or ignores an interruption, and to charge processor time. This file also limits how many workers of
//! the async runtime may compute at once, so that some remain for other connections.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use daybook_world::{CpuClock, platform};
use parking_lot::Mutex;

use crate::counters::{self, AccountId};
use crate::{Account, Interruption, LIMITS, Owner};

static THREADS: Mutex<Vec<Arc<ThreadWork>>> = Mutex::new(Vec::new());
static BUSY_WORKERS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THIS_THREAD: Registration = Registration::new();
}

pub(crate) struct ThreadWork {
    pub clock: Option<CpuClock>,
    /// The innermost is last. For example, a FETCH polls the statement of its cursor.
    pub calls: Mutex<Vec<Call>>,
}

/// A call of [`Account::run`] or [`Account::poll`] that has not returned. The monitor fills in the times.
pub(crate) struct Call {
    pub account: Account,
    pub timeout: Option<Duration>,
    pub first_seen: Option<Instant>,
    /// The thread's processor time when a limit began to apply.
    pub cpu_start: Option<Duration>,
    /// The thread's processor time at the last sample, and how much of it this call has used.
    pub cpu_sampled: Option<Duration>,
    pub cpu_used: Duration,
}

/// The thread works for an account until this is dropped.
pub(crate) struct Scope {
    outer: AccountId,
}

/// The permission to compute on a worker of the runtime.
pub(crate) struct BusyWorker(());

struct Registration(Arc<ThreadWork>);

/// Why this thread must stop its work, if any account that it works for was interrupted.
///
/// A statement can plan a defined view. The plan must not depend on that statement, so its interruption does not count.
pub fn current_interruption() -> Option<Interruption> {
    THIS_THREAD.with(|thread| {
        let calls = thread.0.calls.lock();
        let view = calls.iter().rposition(|call| matches!(call.account.0.owner, Owner::View { .. }));
        calls[view.unwrap_or(0)..].iter().find_map(|call| call.account.interruption())
    })
}

pub(crate) fn all() -> Vec<Arc<ThreadWork>> {
    THREADS.lock().clone()
}

pub(crate) fn current_account() -> Option<Account> {
    THIS_THREAD.with(|thread| thread.0.calls.lock().last().map(|call| call.account.clone()))
}

impl Scope {
    pub fn enter(account: &Account, timeout: Option<Duration>) -> Self {
        let call = Call {
            account: account.clone(),
            timeout,
            first_seen: None,
            cpu_start: None,
            cpu_sampled: None,
            cpu_used: Duration::ZERO,
        };
        THIS_THREAD.with(|thread| thread.0.calls.lock().push(call));
        crate::quiet::end();
        Self { outer: counters::switch_to(account.0.id) }
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        counters::switch_to(self.outer);
        THIS_THREAD.with(|thread| thread.0.calls.lock().pop());
    }
}

impl BusyWorker {
    pub fn reserve() -> Option<Self> {
        let busy = BUSY_WORKERS.fetch_add(1, Relaxed);
        let worker = Self(());
        LIMITS.get().is_none_or(|limits| busy < limits.busy_workers_max).then_some(worker)
    }
}

impl Drop for BusyWorker {
    fn drop(&mut self) {
        BUSY_WORKERS.fetch_sub(1, Relaxed);
    }
}

impl Registration {
    fn new() -> Self {
        let thread = Arc::new(ThreadWork { clock: platform().thread_clock(), calls: Mutex::default() });
        THREADS.lock().push(Arc::clone(&thread));
        Self(thread)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        THREADS.lock().retain(|thread| !Arc::ptr_eq(thread, &self.0));
    }
}
