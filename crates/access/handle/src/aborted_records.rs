//! Hides the records of open and aborted transactions from readers of committed data (`read_committed`).
//!
//! Aborted records stay in the log. A Kafka fetch stops at the last stable offset and returns the list from [`ShardHandle::aborted`],
//! which the client uses to skip them. For SQL, `visible.rs` skips them.
//!
//! A `Tail` is the in-memory state of a partition's end, and `tail.stable` is its last stable offset: the first offset
//! of the oldest open transaction, or else the end.

use std::ops::Range;

use daybook_state::partition::{AbortedTransaction, Tail};
use daybook_types::{Offset, PartitionId};

use crate::handle::ShardHandle;

/// Which records a reader is given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All.
    #[default]
    Uncommitted,
    /// Those before the last stable offset; of them it leaves out what `ShardHandle::aborted` lists.
    Committed,
}

/// The end of the batches readable at this isolation level.
pub(crate) fn until(tail: &Tail, isolation: Isolation) -> Offset {
    match isolation {
        Isolation::Uncommitted => Offset(i64::MAX),
        Isolation::Committed => tail.stable,
    }
}

impl ShardHandle {
    /// Transactions that were aborted and have records or a marker in `offsets`, by the order of their markers.
    pub fn aborted(&self, id: PartitionId, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        self.derived.log(id).map(|log| log.aborted(offsets)).unwrap_or_default()
    }
}
