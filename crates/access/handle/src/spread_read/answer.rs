//! Answers a read of a partition from this member's replica of a data shard. The reader can be on this member or on
//! another one.
//!
//! The reader knows from the main shard where the partition ends, but this replica can be behind. An incomplete answer
//! would make a query omit rows. So the replica waits up to two seconds until it has applied all that can change the
//! answer. Otherwise it answers "unavailable", and the reader asks another replica.
//!
//! A *data shard* stores the records of some partitions, and repeats the numbered *decisions* of the main shard, such
//! as appends and trims. The request has the reader's range of the partition (`held`) and its count of decisions
//! (`decided`). The `Tail` has this replica's start, end and last stable offset.
//!
//! The methods extend the `ShardHandle` (`handle.rs`) of the replica. Those that end in `_here` read its own files and
//! memory, and `look_at` locks the `Tail` of a partition. A decision is *placed* when this replica has applied it. A
//! *statistic* is a read of sizes for monitoring, which never waits.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use daybook_state::partition::Tail;

use super::{ReadKind, ReadValue, ReplicaAnswer, ReplicaRead};
use crate::{ReadError, ShardHandle};

/// How long a read waits for one shard to catch up with another.
const LAG_WAIT_MAX: Duration = Duration::from_secs(2);
/// An answer exceeds this by at most one batch.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

struct Unpark(Thread);

impl ShardHandle {
    /// Answers a read from this replica. Blocks for files, and for up to two seconds while the replica is behind.
    pub fn answer_read(&self, read: &ReplicaRead) -> ReplicaAnswer {
        let can_answer = || self.can_answer(read);
        let is_ready = if read.kind.is_statistic() { can_answer() } else { self.block_until(can_answer) };
        if !is_ready {
            return ReplicaAnswer::unavailable();
        }

        let id = read.partition;
        let result = match read.kind.clone() {
            ReadKind::Batches { offsets, bytes_max } => {
                self.batches_here(id, offsets, bytes_max.min(ANSWER_BYTES_MAX)).map(ReadValue::Batches)
            }
            ReadKind::AtTime(at) => self.offset_for_timestamp_here(id, at).map(ReadValue::Time),
            ReadKind::MaxTime => self.max_timestamp_here(id).map(ReadValue::Time),
            ReadKind::Summaries(from) => {
                Ok(self.summaries_here(id, from).map_or(ReadValue::Unavailable, ReadValue::Summaries))
            }
            ReadKind::Layout => Ok(self.layout_here(id).map_or(ReadValue::Unavailable, ReadValue::Layout)),
        };
        ReplicaAnswer(result.or_else(|error| match error {
            ReadError::UnknownPartition { .. } | ReadError::OffsetOutOfRange { .. } => Ok(ReadValue::Removed),
            error => Err(error.to_string()),
        }))
    }

    /// Whether this replica has placed all decisions that can change the answer.
    pub(super) fn can_answer(&self, read: &ReplicaRead) -> bool {
        let placed = self.stage_progress().borrow().placed;
        let is_current = |tail: &Tail| match &read.kind {
            // Having the requested offsets is not enough, because the marker that aborts their transaction can come
            // much later. So either all their transactions have ended here, or this replica has all that the reader
            // knows.
            ReadKind::Batches { offsets, .. } => tail.stable >= offsets.end || tail.end >= read.held.end,
            ReadKind::AtTime(_) | ReadKind::MaxTime => tail.start >= read.held.start && tail.end >= read.held.end,
            ReadKind::Summaries(from) => tail.stable > *from,
            ReadKind::Layout => true,
        };

        // This replica may lack the partition. The reader has it, so it was deleted only if the replica has placed a
        // decision that the reader does not know yet. Otherwise the replica has not created it yet.
        self.look_at(read.partition, is_current).unwrap_or(placed > read.decided)
    }

    /// Checks `holds` after each applied entry. Returns false after [`LAG_WAIT_MAX`]. Needs no runtime.
    pub(super) fn block_until(&self, holds: impl Fn() -> bool) -> bool {
        let mut applied = self.watch_applied();
        // Not `wait_for`, which would call `holds` under a lock that apply needs.
        let wait = async { while !holds() && applied.changed().await.is_ok() {} };
        let mut wait = pin!(tokio::task::unconstrained(wait));

        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let deadline = Instant::now() + LAG_WAIT_MAX;
        while wait.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            let Some(left) = deadline.checked_duration_since(Instant::now()) else { return false };
            thread::park_timeout(left);
        }
        true
    }
}

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
