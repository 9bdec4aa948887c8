//! The entries that the leader has proposed and not yet applied, with the callers that wait for each.
//!
//! When an entry is applied, its outcomes are divided among those callers. A caller that needs more copies than a
//! majority, because of `min.insync.replicas`, waits here until enough members have the entry. When the term ends, all
//! callers get `Unknown`.
//!
//! This file also controls batching. While two entries are in flight, the proposer lets further commands accumulate, so
//! that they share one fsync.

use std::collections::VecDeque;
use std::time::Duration;

use daybook_command::{Outcome, ProposeError, Waiter};
use daybook_types::Lsn;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// With this many entries in flight (one being fsynced, one being written), commands accumulate for the next entry.
const ENTRIES_SMALL_MAX: usize = 2;
/// Full entries need not wait for more commands; this many bytes may be in flight.
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// Size at which an entry counts as full.
const FULL_BYTES: usize = 256 * 1024;

#[derive(Debug)]
pub(crate) struct InFlightEntries {
    state: Mutex<FlightState>,
    entry_completed: Notify,
    latency: metrics::Histogram,
}

#[derive(Debug, Default)]
struct FlightState {
    begun: u64,
    entries: VecDeque<InFlight>,
    bytes: usize,
    replicating: Vec<Replicating>,
    has_failed: bool,
}

#[derive(Debug)]
struct InFlight {
    number: u64,
    bytes: usize,
    quorum: usize,
    waiters: Vec<Waiter>,
    since: Instant,
}

/// An applied proposal whose caller waits for more replicas than the quorum.
#[derive(Debug)]
struct Replicating {
    waiter: Waiter,
    lsn: Lsn,
    first: usize,
    outcomes: Vec<Outcome>,
    since: Instant,
}

impl Default for InFlightEntries {
    fn default() -> Self {
        let latency = metrics::histogram!("daybook_write_seconds");
        Self { state: Mutex::default(), entry_completed: Notify::new(), latency }
    }
}

impl InFlightEntries {
    /// Whether an entry of `bytes` may be proposed now.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        let state = self.state.lock();
        state.entries.len() < ENTRIES_SMALL_MAX || (bytes >= FULL_BYTES && state.bytes + bytes <= BYTES_MAX)
    }

    pub fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.entries.is_empty() && state.replicating.is_empty()
    }

    /// Whether consensus has refused or discarded an entry.
    pub fn has_failed(&self) -> bool {
        self.state.lock().has_failed
    }

    /// Registers a proposed entry with the callers that wait for it. Returns the number to pass to [`Self::complete`].
    pub fn begin(&self, bytes: usize, quorum: usize, waiters: Vec<Waiter>) -> u64 {
        let mut state = self.state.lock();
        let number = state.begun;
        state.begun += 1;
        state.bytes += bytes;
        state.entries.push_back(InFlight { number, bytes, quorum, waiters, since: Instant::now() });
        number
    }

    pub fn complete(&self, number: u64, result: Result<(Lsn, Vec<Outcome>), ProposeError>) {
        let mut state = self.state.lock();
        let found = state.entries.iter().position(|entry| entry.number == number);
        let Some(entry) = found.and_then(|at| state.entries.remove(at)) else { return };
        state.bytes -= entry.bytes;
        match result {
            Ok((lsn, all)) => {
                self.latency.record(entry.since.elapsed());
                let mut all = all.into_iter();
                let mut first = 0;
                for waiter in entry.waiters {
                    let count = waiter.count;
                    let outcomes = all.by_ref().take(count).collect();
                    if waiter.replicas > entry.quorum {
                        state.replicating.push(Replicating { waiter, lsn, first, outcomes, since: Instant::now() });
                    } else {
                        waiter.applied(lsn, first, outcomes);
                    }
                    first += count;
                }
            }
            Err(error) => {
                state.has_failed = true;
                entry.waiters.into_iter().for_each(|waiter| waiter.fail(error.clone()));
            }
        }
        self.entry_completed.notify_one();
    }

    /// Answers the callers whose entries have reached enough members.
    pub fn answer_replicated(&self, replicas_of: impl Fn(Lsn) -> usize) {
        let mut state = self.state.lock();
        for done in state.replicating.extract_if(.., |one| replicas_of(one.lsn) >= one.waiter.replicas) {
            done.waiter.applied(done.lsn, done.first, done.outcomes);
        }
    }

    /// Answers `Unknown` to the callers that have waited `limit` for replicas. Dropping a `Waiter` sends that answer,
    /// which means that the write may or may not take effect.
    pub fn expire(&self, limit: Duration) {
        self.state.lock().replicating.retain(|one| one.since.elapsed() < limit);
    }

    /// Answers `Unknown` to all callers. Otherwise they would wait until consensus knows whether their entries are
    /// committed.
    pub fn abandon(&self) {
        *self.state.lock() = FlightState::default();
    }

    /// Waits until an entry completes. Returns immediately if one has completed since the last call.
    pub async fn entry_completed(&self) {
        self.entry_completed.notified().await;
    }
}
