//! State shared between a view's runner and its readers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use datafusion::arrow::datatypes::SchemaRef;
use daybook_dataflow::OperatorStatus;
use daybook_handle::{Presence, ShardClient, ViewReport};
use daybook_sql_catalog::CatalogReader;
use daybook_table::TableDefinition;
use daybook_types::{Lsn, Offset, PartitionId, SendSync, TimestampMs, TopicId};
use daybook_world::Clock;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::change_history::HistoryGap;
use crate::changelog::ChangelogProgress;
use crate::error::SnapshotError;
use crate::failure_history::FailureHistory;
use crate::holds::{Hold, Holders};
use crate::invalid_and_late_records::RejectedRecords;
use crate::links::Links;
use crate::owner_check::{OwnerCheckSlot, OwnerVerdict};
use crate::published::Published;
use crate::row_codec::RowCodec;
use crate::status::ViewState;
use crate::subscription::Router;
use crate::wake_ups::Interest;

const ELSEWHERE: &str = "it is placed on other members; daybook.placements lists them";
/// More readers than this do not wait for one table at the same time.
const STOPS_MAX: usize = 1024;

/// One view's state, written by its runner and read by any number of readers.
#[derive(SendSync)]
pub(crate) struct SharedView {
    /// It changes with a rename.
    pub name: Mutex<String>,
    pub schema: SchemaRef,
    pub key: Option<Vec<usize>>,
    /// Whether it is a table with keys.
    pub is_table: bool,
    /// For a table that has a plan, the version of its definition with which this run has begun. It has the ids of `schema`.
    pub table: Option<Box<TableDefinition>>,
    /// The topic its changes are written to.
    pub topic: Option<String>,
    /// `None` until the runner has opened the stored state.
    pub kept: RwLock<Option<Published>>,
    pub rejected: Mutex<RejectedRecords>,
    pub failures: Mutex<FailureHistory>,
    pub about: Mutex<StatusDetails>,
    pub state: Mutex<ViewState>,
    pub presence: Mutex<Presence>,
    /// Set by each part of a scan, so that a move does not remove the state during one.
    pub is_scanned: AtomicBool,
    /// The latest readable LSN. Waiters also wake when the view's state changes.
    pub lsn: watch::Sender<Lsn>,
    pub stop: watch::Sender<Stop>,
    pub interest: Arc<Interest>,
    /// The LSNs that readers wait for. A step that skips LSNs ends at the first of them.
    pub stops: Mutex<BTreeSet<Lsn>>,
    /// Its hold on the changes of the tables and views that it reads.
    pub hold: Arc<Hold>,
    pub holders: Mutex<Holders>,
    pub router: Router,
    /// Whether a caller is waiting for a checkpoint.
    pub wants_checkpoint: AtomicBool,
    /// Whether a verification has found wrong rows. It is reset when they are no longer readable.
    pub wants_rebuild: AtomicBool,
    /// The number of checkpoints written. Waiting ends when the view ends.
    pub checkpoints: watch::Sender<u64>,
    /// How often the view has begun to replace its state by that of another member, or to correct it.
    pub copies: AtomicU64,
    pub links: Mutex<Arc<Links>>,
    /// The run that used the same state before this one.
    pub earlier: Mutex<Weak<SharedView>>,
    /// Set while this member writes its changelog.
    pub changelog: Mutex<Weak<Mutex<ChangelogProgress>>>,
    /// Whether an erasure is about to replace the view, or to end it if it is temporary.
    pub has_erased_rows: AtomicBool,
    /// Whether its state comes from [`Self::stall_for_input`].
    pub is_stalled_by_input: AtomicBool,
    /// A view is known to have no record that was erased up to this LSN.
    pub free_of_erased_up_to: Mutex<Lsn>,
    pub definitions: CatalogReader,
    pub owner_check: Arc<OwnerCheckSlot>,
    pub shard: ShardClient,
    pub clock: Arc<dyn Clock>,
}

/// A stop request to the runner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Keep running.
    Not,
    /// Store all state and stop.
    Close,
    /// Stop as in a power failure.
    Abandon,
    /// Stop and remove the stored state.
    Drop,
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
    pub state_bytes: u64,
    pub checkpoint: Option<(Lsn, TimestampMs)>,
    pub operators: Vec<OperatorStatus>,
    /// Without the fields that follow from the state.
    pub report: ViewReport,
}

impl SharedView {
    pub fn name(&self) -> String {
        self.name.lock().clone()
    }

    /// Makes the view advance to `lsn`, which must be applied, even if its inputs have not changed.
    pub fn request(&self, lsn: Lsn) {
        if *self.lsn.borrow() < lsn && *self.interest.requested.borrow() < lsn {
            self.interest.wake(lsn);
        }
    }

    /// Asks that the view becomes readable at exactly `lsn`, even if it is behind and skips other LSNs.
    pub fn stop_at(&self, lsn: Lsn) {
        let reached = *self.lsn.borrow();
        if reached >= lsn {
            return;
        }

        let mut stops = self.stops.lock();
        stops.retain(|stop| *stop > reached);
        if stops.len() < STOPS_MAX {
            stops.insert(lsn);
        }
    }

    /// Whether the state is still open as it was when it had this codec.
    pub fn is_opened_with(&self, codec: &Arc<RowCodec>) -> bool {
        self.kept.read().as_ref().is_some_and(|kept| Arc::ptr_eq(&kept.codec, codec))
    }

    /// "table" or "view", for messages.
    pub fn kind(&self) -> &'static str {
        if self.is_table { "table" } else { "view" }
    }

    pub fn presence(&self) -> Presence {
        *self.presence.lock()
    }

    pub fn is_elsewhere(&self) -> bool {
        self.presence() == Presence::Elsewhere
    }

    pub fn set_state(&self, state: ViewState) {
        // A relation that has moved away ends like a dropped one, but it still exists.
        let state = if state == ViewState::Dropped && self.is_elsewhere() { ViewState::Elsewhere } else { state };
        *self.state.lock() = state;
        self.is_stalled_by_input.store(false, Ordering::Release);
        // Wake the callers waiting for an LSN that may now never be reached.
        self.lsn.send_modify(|_| {});
    }

    /// Stalls the view because a column that it reads is gone, or because an upstream relation has stopped.
    pub fn stall_for_input(&self, reason: String) {
        self.set_state(ViewState::Stalled { reason });
        self.is_stalled_by_input.store(true, Ordering::Release);
    }

    /// Whether it is stopped for a cause that still exists. A view notices only in its next pass that its input has
    /// returned, and a reader must wait for that pass.
    pub fn remains_stopped(self: &Arc<Self>) -> bool {
        let has_cause = |view: &Arc<Self>| {
            (!view.is_stalled_by_input.load(Ordering::Acquire) && view.is_stopped())
                || view.links().columns.obstacle.is_some()
        };
        self.is_stopped() && self.with_all_upstreams().iter().any(has_cause)
    }

    /// Builds the error that explains why the view is not readable at `wanted`.
    pub fn refusal(&self, wanted: Lsn) -> SnapshotError {
        let view = self.name();
        match &*self.state.lock() {
            ViewState::Stalled { reason } => SnapshotError::Stalled { view, reason: reason.clone() },
            ViewState::Dropped => SnapshotError::Dropped { view },
            ViewState::Elsewhere => SnapshotError::Unreadable { view, cause: ELSEWHERE.to_owned() },
            ViewState::Closed => SnapshotError::Unreadable {
                view,
                cause: "the view is closed, because it was altered or the server is stopping; try again".to_owned(),
            },
            state => SnapshotError::NotYet { view, wanted, lsn: *self.lsn.borrow(), state: state.to_string() },
        }
    }

    pub fn gone(&self, wanted: Lsn, gone: HistoryGap) -> SnapshotError {
        let view = self.name();
        match gone {
            HistoryGap::Before { oldest } => SnapshotError::TooOld { view, wanted, oldest },
            HistoryGap::Skipped { before, after } => SnapshotError::Skipped { view, wanted, before, after },
        }
    }

    /// Whether the view refuses all reads.
    pub fn is_stopped(&self) -> bool {
        matches!(
            *self.state.lock(),
            ViewState::Stalled { .. } | ViewState::Dropped | ViewState::Closed | ViewState::Elsewhere
        )
    }

    /// Also wakes the view, because the read may have found damage.
    pub fn unreadable(&self, cause: impl ToString) -> SnapshotError {
        self.interest.wake(Lsn(0));
        SnapshotError::Unreadable { view: self.name(), cause: cause.to_string() }
    }

    /// The links give the id, because another definition can have taken the name since the view last advanced.
    pub fn owner_verdict(&self) -> OwnerVerdict {
        self.links().id.map_or(OwnerVerdict::Unknown, |id| self.owner_check.verdict(id, &self.shard))
    }
}
