//! The queue in which the main shard keeps its instructions for one data shard.
//!
//! A data shard is a further Raft group that stores the records of some partitions, but the main shard makes all
//! *decisions* about them, such as "append the next batch at offset 100". The leader of the data shard reads them from
//! this queue, and *places* them in its own log. The main shard forgets a decision only when it learns that it is
//! placed, so none is lost in a failover.
//!
//! The data shard *stages* each new batch under a number. A batch is *ordered* when the main shard has made its
//! decision.

use daybook_command::{Decision, PlaceDecisions};
use daybook_types::{BatchNumber, DecisionNumber, Lsn, Term};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::partition::NumberedQueue;

/// The main shard's decisions for one data shard. Shared by the partitions of that shard, and with readers. These see
/// only the decisions of complete entries.
#[derive(Debug)]
pub struct DecisionQueue {
    state: Mutex<OrderState>,
    progress: watch::Sender<OrderProgress>,
}

/// The pending decisions for a data shard, and how far its batches are ordered. Only apply changes it.
#[derive(Debug)]
pub struct OrderState {
    pub decisions: NumberedQueue<Decision>,
    /// See [`OrderProgress`].
    pub ordered: BatchNumber,
    pub at: Lsn,
    /// The recorded term of the data shard, for leader epochs.
    pub term: Term,
}

/// What the main shard knows about the progress of a data shard. All ends are exclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OrderProgress {
    pub ordered: BatchNumber,
    /// After this entry, the data shard had staged all ordered batches and had placed exactly up to `placed`.
    pub at: Lsn,
    pub placed: DecisionNumber,
    pub decided: DecisionNumber,
    /// The size of the decisions from `placed` to `decided`.
    pub backlog_bytes: usize,
}

impl Default for DecisionQueue {
    fn default() -> Self {
        Self::new(OrderState {
            decisions: NumberedQueue::starting_at(0),
            ordered: BatchNumber(0),
            at: Lsn(0),
            term: Term(0),
        })
    }
}

impl DecisionQueue {
    pub fn new(state: OrderState) -> Self {
        Self { state: Mutex::new(state), progress: watch::Sender::default() }
    }

    pub fn progress(&self) -> watch::Receiver<OrderProgress> {
        self.progress.subscribe()
    }

    /// The decision `from`, and the following ones that fit in `bytes_max`. `None` if it is not in the queue. They end
    /// before a [`Decision::Recover`], with which the data shard continues from one replica alone, so that the former
    /// replicas never get beyond it.
    pub fn read(&self, from: DecisionNumber, bytes_max: usize) -> Option<PlaceDecisions> {
        let decided = self.progress.borrow().decided;
        let state = self.lock();
        if !(state.decisions.numbers().start..decided.0).contains(&from.0) {
            return None;
        }

        let mut bytes = 0;
        let fitting = state.decisions.range(from.0..decided.0).take_while(|(number, decision)| {
            bytes += decision.bytes();
            (*number == from.0 || bytes <= bytes_max) && !matches!(decision, Decision::Recover { .. })
        });
        let decisions: Vec<_> = fitting.map(|(_, decision)| decision.clone()).collect();
        (!decisions.is_empty()).then_some(PlaceDecisions { from, decisions })
    }

    pub fn lock(&self) -> MutexGuard<'_, OrderState> {
        self.state.lock()
    }

    pub fn push(&self, decision: Decision) {
        self.lock().decisions.push(decision);
    }

    /// Shows the current progress to readers, and wakes them if it has changed. Apply calls this after each entry.
    pub fn publish(&self) {
        let now = self.lock().progress();
        self.progress.send_if_modified(|progress| std::mem::replace(progress, now) != now);
    }
}

impl OrderState {
    pub fn progress(&self) -> OrderProgress {
        let numbers = self.decisions.numbers();
        OrderProgress {
            ordered: self.ordered,
            at: self.at,
            placed: DecisionNumber(numbers.start),
            decided: DecisionNumber(numbers.end),
            backlog_bytes: self.decisions.bytes(),
        }
    }
}
