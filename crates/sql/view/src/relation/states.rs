//! `States`: the current state of a table or view, and the copies that keep it readable during a very large change.
//!
//! Suppose that a transaction at LSN 101 updates a million rows. The table applies this *step* in parts, so for many
//! seconds its rows are those of no LSN, and their lock is often taken. Queries would have to wait. Before the first
//! part, the table therefore *freezes* its state at LSN 100: it copies what is only in memory, and takes a snapshot of
//! its store for everything else.
//!
//! In the example, a query at LSN 100 then reads the frozen copy.
//!
//! The views of the table begin their own step only when the table has finished. A query that joins the table with such
//! a view still needs LSN 100 then. So a frozen state can outlive its step, until `trim_frozen` finds that the views
//! have stored that step and that no query reads the copy.
//!
//! Invariant: a frozen state is not read after an erasure of its input. Its lock is never taken before that of the
//! current state.

use std::time::{Duration, Instant};

use daybook_handle::ShardClient;
use daybook_types::{Lsn, TopicId};
use parking_lot::{MappedRwLockReadGuard, MappedRwLockWriteGuard, Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::state::State;

/// Each state keeps old files of the store, so their number and their life after the step are limited.
const STATES_MAX: usize = 3;
const KEPT_MAX: Duration = Duration::from_secs(600);
/// How long a state remains without a read, once the views of the relation have stored the step.
const UNUSED_MAX: Duration = Duration::from_secs(5);
/// While a reader waits for the lock of the result, it looks for a new frozen state this often.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(5);

pub(crate) type StateGuard<'a> = MappedRwLockReadGuard<'a, State>;

/// Once the runner has started, only that changes them.
#[derive(Default)]
pub(crate) struct States {
    /// `None` while the runner has not opened the stored state.
    current: RwLock<Option<State>>,
    /// Oldest first.
    frozen: RwLock<Vec<Frozen>>,
}

struct Frozen {
    published: State,
    /// What the relation reads, also through other relations.
    topics: Vec<TopicId>,
    /// The LSN at which the large step ends.
    goal: Lsn,
    ended_at: Option<Instant>,
    last_read_at: Mutex<Instant>,
}

impl States {
    /// The current state, if it is open. Waits while the runner changes it, which can take long in a large step.
    pub fn read(&self) -> Option<StateGuard<'_>> {
        RwLockReadGuard::try_map(self.current.read(), Option::as_ref).ok()
    }

    /// Like [`Self::read`], but also `None` if a large step has locked the state.
    pub fn current(&self) -> Option<StateGuard<'_>> {
        let mut guard = self.current.try_read();
        while guard.is_none() && !self.is_in_step() {
            guard = self.current.try_read_for(LOCK_WAIT_MAX);
        }
        RwLockReadGuard::try_map(guard?, Option::as_ref).ok()
    }

    /// A recent state, for counts and estimates. It does not wait for a large step. `None` if the relation is not open.
    pub fn recent(&self) -> Option<StateGuard<'_>> {
        self.current().or_else(|| self.of_running_step()).or_else(|| self.read())
    }

    /// The newest frozen state that has the rows at `lsn` or at an earlier LSN.
    pub fn frozen_up_to(&self, lsn: Lsn, shard: &ShardClient) -> Option<StateGuard<'_>> {
        self.find(|state| state.published.window.oldest() <= lsn && !state.is_erased(shard))
    }

    pub fn write(&self) -> Option<MappedRwLockWriteGuard<'_, State>> {
        RwLockWriteGuard::try_map(self.current.write(), Option::as_mut).ok()
    }

    pub fn publish(&self, state: State) {
        *self.current.write() = Some(state);
    }

    /// Makes the relation unreadable. Its store closes when the result is dropped.
    pub fn withdraw(&self) -> Option<State> {
        self.current.write().take()
    }

    /// Adds the result of [`State::frozen`] for a step that ends at `goal`.
    pub fn begin_step(&self, published: State, topics: Vec<TopicId>, goal: Lsn) {
        assert!(published.is_exact && published.lsn < goal, "only a complete state is frozen");
        let mut states = self.frozen.write();
        // The slowest view needs the oldest state.
        states.truncate(STATES_MAX - 1);
        states.push(Frozen { published, topics, goal, ended_at: None, last_read_at: Mutex::new(Instant::now()) });
    }

    pub fn end_step(&self) {
        if let Some(state) = self.frozen.write().last_mut() {
            state.ended_at = Some(Instant::now());
            *state.last_read_at.get_mut() = Instant::now();
        }
    }

    pub fn is_in_step(&self) -> bool {
        self.of_running_step().is_some()
    }

    /// Whether its last large step ends after `lsn`.
    pub fn has_step_after(&self, lsn: Lsn) -> bool {
        self.frozen.read().last().is_some_and(|state| state.goal > lsn)
    }

    pub fn has_frozen(&self) -> bool {
        !self.frozen.read().is_empty()
    }

    /// Removes the frozen states that no reader needs. All readers have stored the changes up to `hold`.
    pub fn trim_frozen(&self, hold: Option<Lsn>, pinned: &[Lsn], shard: &ShardClient) {
        self.frozen.write().retain(|state| {
            let Some(ended_at) = state.ended_at else { return true };
            let is_needed = hold.is_some_and(|hold| hold < state.goal)
                || pinned.iter().any(|lsn| (state.published.window.oldest()..=state.published.lsn).contains(lsn))
                || state.last_read_at.lock().elapsed() < UNUSED_MAX;
            is_needed && ended_at.elapsed() < KEPT_MAX && !state.is_erased(shard)
        });
    }

    pub fn clear_frozen(&self) {
        self.frozen.write().clear();
    }

    pub fn of_running_step(&self) -> Option<StateGuard<'_>> {
        self.find(|state| state.ended_at.is_none())
    }

    fn find(&self, is_wanted: impl Fn(&Frozen) -> bool) -> Option<StateGuard<'_>> {
        let found = RwLockReadGuard::try_map(self.frozen.read(), |states| {
            let state = states.iter().rfind(|state| is_wanted(state))?;
            *state.last_read_at.lock() = Instant::now();
            Some(&state.published)
        });
        found.ok()
    }
}

impl Frozen {
    fn is_erased(&self, shard: &ShardClient) -> bool {
        let erasures = shard.erasures();
        self.published.awaits_erasure(shard)
            || self.topics.iter().any(|topic| erasures.last_of(*topic) > self.published.lsn)
    }
}
