//! The contract between a shard and the state that is derived from its log.
//!
//! `daybook-state` implements [`StateMachine`]; `daybook-shard` calls it, in its file `apply.rs`. The contract is in this
//! crate so that the state and its readers depend on neither the WAL nor consensus.
//!
//! A *checkpoint* stores the state as of one entry, so that a restart need not apply the whole log. Records go to the
//! files of their partitions, and all other state goes to the *index store*, an embedded key-value store. Until then,
//! the new batches of a partition are in memory, in its *tail*.
//!
//! A *shard* is one Raft group with its log. A *data shard* stores only records, and follows the numbered *decisions*
//! of the main shard about their offsets.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use daybook_kv::{KvError, Op, Store};
use daybook_segment::{Roll, StampedBatch};
use daybook_types::{DecisionNumber, Lsn, Offset, PartitionId, Term, UnsupportedRules};
use thiserror::Error;

use crate::{Entry, Outcome};

/// State derived from the log. It is called on the shard's thread only, and is a pure function of the entries.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies a committed entry and returns one outcome per command, in the order of the commands.
    /// After an error the shard applies no more entries.
    fn apply(&mut self, at: EntryId, entry: &Entry) -> Result<Vec<Outcome>, ApplyError>;
    /// Applies an entry without commands: the first entry of a new leader, or a membership change.
    fn apply_empty(&mut self, at: EntryId);
    /// Everything that changed since the last call, as of the last entry.
    fn take_checkpoint(&mut self) -> CheckpointContent;
    /// The tails of at least `bytes_min` bytes that can be written ahead of the next checkpoint.
    fn large_tails(&self, _bytes_min: usize) -> Vec<PartitionAppend> {
        Vec::new()
    }
}

/// Why this program cannot apply an entry. A refused command is not an error: the refusal is its outcome.
#[derive(Debug, Error)]
pub enum ApplyError {
    #[error(transparent)]
    Index(#[from] KvError),
    #[error(transparent)]
    Rules(#[from] UnsupportedRules),
    #[error("internal error: {message}; this is a bug in Daybook, please report it")]
    Panic { message: String },
    #[error(
        "decision {decision} of the main shard does not fit this data shard, so their logs have different histories; \
         restore a backup, or abandon the data shard"
    )]
    Diverged { decision: DecisionNumber },
}

/// Converts a panic of `work` into an error. The state that it changed must not be applied to or checkpointed afterwards.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, ApplyError> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
        ApplyError::Panic { message: text.unwrap_or("no message").to_owned() }
    })
}

/// Identifies an entry: the term of the leader that appended it, and its index in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryId {
    pub term: Term,
    pub lsn: Lsn,
}

/// Computes changes of the index store on the checkpoint's thread.
pub type DeferredOps = Box<dyn FnOnce(&Store) -> Result<Vec<Op>, KvError> + Send + Sync>;

/// What a checkpoint writes.
#[derive(Default)]
pub struct CheckpointContent {
    /// Records for partition files, in offset order.
    pub appends: Vec<PartitionAppend>,
    /// Changes of the index store.
    pub ops: Vec<Op>,
    /// Further changes, which would take too long to encode on the shard's thread.
    pub deferred_ops: Vec<DeferredOps>,
    /// Deleted partitions.
    pub removed: Vec<PartitionId>,
    /// New start offsets of trimmed partitions. Files entirely below them are removed.
    pub trims: Vec<(PartitionId, Offset)>,
    /// Called when files and index store hold all this and readers can find it there.
    pub on_published: Vec<Box<dyn FnOnce() + Send + Sync>>,
}

/// New batches of one partition.
pub struct PartitionAppend {
    pub partition: PartitionId,
    pub batches: Vec<StampedBatch>,
    pub roll: Roll,
    /// Called when readers can find the batches in the files.
    pub on_written: Box<dyn FnOnce() + Send + Sync>,
}

impl fmt::Debug for CheckpointContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckpointContent")
            .field("appends", &self.appends.len())
            .field("ops", &self.ops.len())
            .field("removed", &self.removed.len())
            .finish_non_exhaustive()
    }
}
