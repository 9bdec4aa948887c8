//! What the *runner*, which is the job that maintains one table or view, reports about its work: its state, its
//! progress in each partition, its rejected records and its errors.
//!
//! System tables, retention and the reports to other members read it. It has its own locks, so that they need not wait
//! for a step, and it remains available while the relation is closed or stalled.

use std::collections::BTreeMap;

use daybook_connector_statements::recent_errors::{RecentError, RecentErrors};
use daybook_dataflow::{OperatorStatus, WorkMeter};
use daybook_handle::ViewReport;
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::relation::failure_history::FailureHistory;
use crate::types::invalid_and_late_records::RejectedRecords;
use crate::types::status::ViewState;

pub(crate) struct RunStatus {
    pub meter: WorkMeter,
    recent_errors: Mutex<RecentErrors>,
    condition: Mutex<Condition>,
    details: Mutex<StatusDetails>,
    rejected: Mutex<RejectedRecords>,
    failures: Mutex<FailureHistory>,
    checkpoints: watch::Sender<()>,
}

struct Condition {
    state: ViewState,
    is_caused_by_input: bool,
}

/// Data for the view's status.
#[derive(Debug, Default)]
pub(crate) struct StatusDetails {
    pub topics: Vec<TopicId>,
    /// The names of input topics, kept for messages after a topic is deleted.
    pub names: BTreeMap<TopicId, String>,
    /// How far its inputs have been read, by partition: the offset after the last one.
    pub ends: BTreeMap<PartitionId, i64>,
    /// The first offset of each partition that its last readable checkpoint does not contain.
    pub stored_offsets: BTreeMap<PartitionId, Offset>,
    /// The first time at which an event in that checkpoint exceeds its `$maxAge`.
    pub stored_expiry: Option<TimestampMs>,
    pub state_bytes: u64,
    pub checkpoint: Option<(Lsn, TimestampMs)>,
    pub operators: Vec<OperatorStatus>,
    /// Without the fields that follow from the state.
    pub report: ViewReport,
}

impl RunStatus {
    pub fn new(rejected: RejectedRecords) -> Self {
        Self {
            meter: WorkMeter::default(),
            recent_errors: Mutex::default(),
            condition: Mutex::new(Condition { state: ViewState::Opening, is_caused_by_input: false }),
            details: Mutex::default(),
            rejected: Mutex::new(rejected),
            failures: Mutex::default(),
            checkpoints: watch::Sender::new(()),
        }
    }

    pub fn state(&self) -> ViewState {
        self.condition.lock().state.clone()
    }

    /// Unlike [`super::StoredRelation::set_state`], it does not wake the readers.
    pub fn set_state(&self, state: ViewState) {
        *self.condition.lock() = Condition { state, is_caused_by_input: false };
    }

    pub(super) fn stall_for_input(&self, reason: String) {
        *self.condition.lock() = Condition { state: ViewState::Stalled { reason }, is_caused_by_input: true };
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.condition.lock().is_stopped()
    }

    /// Whether the view is stopped, and would remain so if all its inputs were available.
    pub(super) fn is_stopped_by_itself(&self) -> bool {
        let condition = self.condition.lock();
        condition.is_stopped() && !condition.is_caused_by_input
    }

    pub fn is_stalled(&self) -> bool {
        matches!(self.condition.lock().state, ViewState::Stalled { .. })
    }

    /// Returns whether it is not a repeat of the last one.
    pub fn note_error(&self, error: RecentError) -> bool {
        let mut errors = self.recent_errors.lock();
        errors.note(error);
        errors.all().last().is_some_and(|noted| noted.count == 1)
    }

    pub fn recent_errors(&self) -> RecentErrors {
        self.recent_errors.lock().clone()
    }

    /// Continues the errors of the job that has maintained the same stored rows before.
    pub fn inherit_errors(&self, earlier: &Self) {
        *self.recent_errors.lock() = earlier.recent_errors();
    }

    pub fn details(&self) -> MutexGuard<'_, StatusDetails> {
        self.details.lock()
    }

    pub fn rejected(&self) -> MutexGuard<'_, RejectedRecords> {
        self.rejected.lock()
    }

    pub fn failures(&self) -> MutexGuard<'_, FailureHistory> {
        self.failures.lock()
    }

    pub fn note_checkpoint(&self) {
        self.checkpoints.send_replace(());
    }

    /// The receiver wakes after each checkpoint.
    pub fn watch_checkpoints(&self) -> watch::Receiver<()> {
        self.checkpoints.subscribe()
    }
}

impl Condition {
    fn is_stopped(&self) -> bool {
        matches!(self.state, ViewState::Stalled { .. } | ViewState::Dropped | ViewState::Closed | ViewState::Elsewhere)
    }
}
