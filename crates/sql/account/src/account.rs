//! [`Account`]: counts the memory of one statement or view, and lets other threads stop that work.
//!
//! All statements share one process, so one that uses too much must be found and ended alone. A thread runs its work
//! inside an account, and the allocator charges each block to it. A cancel request, a timeout or a limit *interrupts*
//! the account. That only sets a flag and wakes the task: the work must notice it and return.
//!
//! The counters of an account are in its `Slot`, which the allocator finds by the `AccountId`. A `Scope` makes the
//! account the current one of this thread until it is dropped. A `Permit` counts the work against its user's limit of
//! running statements or subscriptions.

use std::fmt;
use std::os::fd::RawFd;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;

use crate::counters::{self, AccountId, Slot};
use crate::threads::{BusyWorker, Scope};
use crate::user::{Permit, UserAccount};

/// Counts the memory of one piece of work, such as a statement, and lets other threads interrupt that work. It is open
/// until its last clone is dropped, and so for as long as a thread works for it.
#[derive(Clone, Debug)]
pub struct Account(pub(crate) Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    pub id: AccountId,
    pub owner: Owner,
    timeout: Mutex<Option<Duration>>,
    interruption: OnceLock<Interruption>,
    waker: AtomicWaker,
    permit: Mutex<Option<Permit>>,
    /// The user whose limits apply. `None` for an administrator, and for a view that `CREATE` has defined.
    pub user: Option<Arc<UserAccount>>,
    /// The processor time that this work has used since its user has none left.
    pub excess_time: Mutex<Duration>,
    pub sampled_processor_time: Mutex<Duration>,
    pub wait_time: Mutex<Duration>,
}

/// What an account is for.
#[derive(Debug)]
pub enum Owner {
    /// It is interrupted if the client closes `socket`.
    Statement { pid: i32, user: Arc<str>, socket: Option<RawFd> },
    /// The view that a subscription creates for its query. It is interrupted together with that subscription, and
    /// counts for that statement's user.
    TemporaryView { subscription: Option<Account> },
    /// See [`UserAccount`].
    User { name: String },
    /// `id` is not 0.
    View { id: u64, name: String, is_planning: bool },
}

/// Why work must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    Cancelled,
    Terminated,
    Timeout,
    StatementMemory,
    /// All work of the user together exceeds its limit.
    UserMemory,
    UserProcessorTime,
    /// The process is close to its limit, and this is one of the largest statements.
    ProcessMemory,
    /// An erasure has changed the input of a refresh.
    InputErased,
    /// The result is no longer needed.
    Ended,
}

/// Binds `work` to the caller's account, so that another thread can run it.
pub fn inherit<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let account = Account::current();
    move || match account {
        Some(account) => account.run(work),
        None => work(),
    }
}

/// Runs `work`, which fills a cache that has its own limit. Its memory does not count for the user who happens to run it.
pub fn for_all_users<T>(work: impl FnOnce() -> T) -> T {
    let is_of_user = counters::current().slot().is_some_and(|slot| slot.user().is_some());
    if is_of_user { counters::charging(AccountId::NONE, work) } else { work() }
}

/// Like [`for_all_users`], for memory that would also exceed the limit of an administrator's statement.
pub fn for_process<T>(work: impl FnOnce() -> T) -> T {
    counters::charging(AccountId::NONE, work)
}

impl Account {
    pub fn open(owner: Owner) -> Self {
        let user = match &owner {
            Owner::TemporaryView { subscription: Some(subscription) } => subscription.0.user.clone(),
            _ => None,
        };
        Self::open_for(user, owner)
    }

    /// Opens an account whose memory and time also count for `user`.
    pub fn open_for(user: Option<Arc<UserAccount>>, owner: Owner) -> Self {
        Self(Arc::new_cyclic(|account| Inner {
            id: AccountId::open(&owner, user.as_ref().map_or(AccountId::NONE, |user| user.id()), account),
            user,
            excess_time: Mutex::default(),
            sampled_processor_time: Mutex::default(),
            wait_time: Mutex::default(),
            owner,
            timeout: Mutex::default(),
            interruption: OnceLock::new(),
            waker: AtomicWaker::new(),
            permit: Mutex::default(),
        }))
    }

    /// The account that this thread works for.
    pub fn current() -> Option<Self> {
        crate::threads::current_account()
    }

    /// Runs `work` for this account, on a thread that may block.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let _scope = Scope::enter(self, None);
        work()
    }

    /// Like [`Self::run`], but later or on another thread.
    pub fn bind<T>(self, work: impl FnOnce() -> T) -> impl FnOnce() -> T {
        move || self.run(work)
    }

    /// Runs one step of a task for this account. Even if it never returns, the runtime has workers for other tasks.
    pub fn poll<T>(&self, step: impl FnOnce() -> T) -> T {
        let is_nested = counters::current() != AccountId::NONE;
        let run = || {
            let _scope = Scope::enter(self, self.timeout());
            step()
        };
        if is_nested {
            return run();
        }

        match BusyWorker::reserve() {
            Some(_worker) => run(),
            // This passes the worker's other tasks to another thread, which is too slow to do for every step.
            None => tokio::task::block_in_place(run),
        }
    }

    /// Asks the work to stop. The first reason is kept.
    pub fn interrupt(&self, reason: Interruption) {
        let inner = self.interruptible();
        if inner.interruption.set(reason).is_ok() {
            let waker = inner.waker.take().filter(|_| reason != Interruption::Ended);
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Interrupts work that was refused memory, and names the limit of its user if that has one.
    pub fn interrupt_for_memory(&self) {
        let has_own_limit = self.0.user.as_ref().is_some_and(|user| user.limits().bytes_max.is_some());
        self.interrupt(if has_own_limit { Interruption::UserMemory } else { Interruption::ProcessMemory });
    }

    pub fn interruption(&self) -> Option<Interruption> {
        let inner = self.interruptible();
        // The allocator only sets a flag, because waking a task can allocate.
        if inner.id.slot().is_some_and(|slot| slot.has_exceeded_limit.load(Relaxed)) {
            self.interrupt(Interruption::StatementMemory);
        }
        if self.0.id.slot().is_some_and(|slot| slot.has_exceeded_user_limit.load(Relaxed)) {
            self.interrupt(Interruption::UserMemory);
        }
        inner.interruption.get().copied()
    }

    /// Replaces the task that an interruption wakes.
    pub fn wake_on_interruption(&self, waker: &Waker) {
        self.0.waker.register(waker);
    }

    /// Interrupts the work if one [`Self::poll`] takes longer. The timers of a task cannot fire during its own poll.
    pub fn set_timeout(&self, timeout: Option<Duration>) {
        *self.0.timeout.lock() = timeout;
    }

    /// Keeps `permit`, instead of an earlier one, until the account is closed.
    pub fn hold(&self, permit: Permit) {
        *self.0.permit.lock() = Some(permit);
    }

    /// The memory that was allocated for this account and is not freed yet.
    pub fn bytes(&self) -> usize {
        self.0.id.slot().map_or(0, Slot::held_bytes)
    }

    /// An estimate of the processor time of all threads that have worked for this account.
    pub fn sampled_processor_time(&self) -> Duration {
        *self.0.sampled_processor_time.lock()
    }

    /// The sum of its [`crate::WaitTimer`]s.
    pub fn wait_time(&self) -> Duration {
        *self.0.wait_time.lock()
    }

    fn timeout(&self) -> Option<Duration> {
        *self.0.timeout.lock()
    }

    fn interruptible(&self) -> &Inner {
        match &self.0.owner {
            Owner::TemporaryView { subscription: Some(subscription) } => &subscription.0,
            _ => &self.0,
        }
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.interruptible().owner {
            Owner::Statement { pid, user, .. } => write!(f, "a statement of user {user:?} in session {pid}"),
            Owner::User { name } => write!(f, "a statement of user {name:?}"),
            Owner::TemporaryView { .. } => f.write_str("a temporary view"),
            Owner::View { name, .. } => write!(f, "materialized view {name:?}"),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.id.close();
    }
}
