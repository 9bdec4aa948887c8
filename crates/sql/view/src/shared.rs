//! What a view's runner shows to those who read the view.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use datafusion::arrow::datatypes::SchemaRef;
use daybook_dataflow::OperatorStatus;
use daybook_shards::ShardHandle;
use daybook_types::{Lsn, PartitionId, TimestampMs, TopicId};
use daybook_world::Clock;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::change_history::{Gone, Window};
use crate::error::SnapshotError;
use crate::rejected::RejectedRecords;
use crate::result::ResultRows;
use crate::row_codec::RowCodec;
use crate::status::ViewState;

/// One view, between its runner, which writes, and any number of readers.
pub(crate) struct Shared {
    pub name: String,
    pub schema: SchemaRef,
    pub key: Option<Vec<usize>>,
    /// The topic its changes are written to.
    pub topic: Option<String>,
    /// `None` until the runner has opened what was kept.
    pub kept: RwLock<Option<Kept>>,
    pub rejected: Mutex<RejectedRecords>,
    pub about: Mutex<About>,
    pub state: Mutex<ViewState>,
    /// As of which the view can be read. Whoever waits is also woken when the state changes.
    pub lsn: watch::Sender<Lsn>,
    pub stop: watch::Sender<Stop>,
    /// Whether somebody waits for a checkpoint.
    pub wants_checkpoint: AtomicBool,
    /// Checkpoints made. Nobody waits for more once the view has ended.
    pub checkpoints: watch::Sender<u64>,
    pub shard: ShardHandle,
    pub clock: Arc<dyn Clock>,
}

/// What the runner is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Go on.
    Not,
    /// Keep everything and end.
    Close,
    /// End as if the power went.
    Abandon,
    /// End and remove what was kept.
    Drop,
}

/// The result and its past. Changed under the lock by whole steps.
pub(crate) struct Kept {
    pub codec: Arc<RowCodec>,
    pub result: ResultRows,
    pub window: Window,
    /// The result is as of this LSN; not the case while `is_exact` doesn't hold.
    pub lsn: Lsn,
    /// Whether the result is as of one LSN, and not somewhere between two.
    pub is_exact: bool,
}

/// For the status.
#[derive(Debug, Default)]
pub(crate) struct About {
    pub topics: Vec<TopicId>,
    /// Names of topics that were read, for when they are gone.
    pub names: BTreeMap<TopicId, String>,
    /// How far its inputs have been read, by partition: the offset after the last one.
    pub ends: BTreeMap<PartitionId, i64>,
    pub state_bytes: u64,
    pub checkpoint: Option<(Lsn, TimestampMs)>,
    pub operators: Vec<OperatorStatus>,
}

impl Shared {
    pub fn set_state(&self, state: ViewState) {
        *self.state.lock() = state;
        // Wakes who waits for an LSN that may never come now.
        self.lsn.send_modify(|_| {});
    }

    /// Why the view can't be read as of `wanted`, which it can't. `kept` is what it has.
    pub fn refusal(&self, wanted: Lsn) -> SnapshotError {
        let view = self.name.clone();
        match &*self.state.lock() {
            ViewState::Stalled { reason } => SnapshotError::Stalled { view, reason: reason.clone() },
            ViewState::Dropped => SnapshotError::Dropped { view },
            ViewState::Closed => SnapshotError::Unreadable {
                view,
                cause: "the view is closed because the server is stopping".to_owned(),
            },
            state => SnapshotError::NotYet { view, wanted, lsn: *self.lsn.borrow(), state: state.to_string() },
        }
    }

    pub fn gone(&self, wanted: Lsn, gone: Gone) -> SnapshotError {
        let view = self.name.clone();
        match gone {
            Gone::Before { oldest } => SnapshotError::TooOld { view, wanted, oldest },
            Gone::Leapt { before, after } => SnapshotError::Leapt { view, wanted, before, after },
        }
    }

    /// Whether the view answers nothing, whatever it has.
    pub fn is_stopped(&self) -> bool {
        matches!(*self.state.lock(), ViewState::Stalled { .. } | ViewState::Dropped | ViewState::Closed)
    }

    pub fn unreadable(&self, cause: impl ToString) -> SnapshotError {
        SnapshotError::Unreadable { view: self.name.clone(), cause: cause.to_string() }
    }
}
