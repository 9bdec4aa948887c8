//! Reads a partition wherever its batches are. A *spread* partition stores them in a data shard, of which this member
//! may or may not have a replica. So a read goes to the main shard, to a local replica or to another member, and the
//! caller sees no difference.
//!
//! A replica can be behind the main shard of the reader, or ahead of it. Invariants:
//! - a replica answers only when it has all requested offsets, and the ends of their transactions that the reader knows;
//! - aborted transactions and compaction bounds come from the replica that supplies the batches;
//! - a trim, deletion or compaction is reported only when the main shard of the reader has applied it;
//! - every other result is `Unavailable`, and never an empty read.
//!
//! These reads can block for seconds, so do not call them on a runtime thread unless [`ShardHandle::is_hot`].
//!
//! The *main shard* is the Raft group of all members, which assigns all offsets. A *data shard* is a further group on
//! three of them. The methods extend the `ShardHandle` (`handle.rs`) of the main shard. Its `_here` methods read only
//! that shard, and fail with `Unavailable` for records in a data shard. `look_at` locks the `Tail` of a partition,
//! which has its ends and its `placement`: the data shard, and the offset `from` which the records are there.
//! `block_until` waits up to two seconds for a condition. A *statistic* is a read of sizes for monitoring, which never
//! waits.

mod answer;
mod message;

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_state::partition::Tail;
use daybook_types::{NodeId, Offset, PartitionId, ShardId, TimestampMs};

pub(crate) use self::message::{ReadKind, ReadValue};
pub use self::message::{ReplicaAnswer, ReplicaRead};
use crate::{BatchRange, Fetched, Piece, ReadError, ShardHandle, is_new_error};

/// For this long after a failure, a replica is asked last, and is not asked for statistics.
const AVOID_FOR: Duration = Duration::from_secs(10);

/// Reaches the replicas on other members.
pub trait RemoteReplicas: Debug + Send + Sync {
    /// Blocks until `node` has run [`ShardHandle::answer_read`] on its replica, or until a timeout.
    fn read(&self, node: NodeId, shard: ShardId, read: &ReplicaRead) -> io::Result<ReplicaAnswer>;

    /// The size that a replica last reported. Does not block.
    fn partition_bytes(&self, id: PartitionId) -> Option<u64>;
}

impl ShardHandle {
    /// Whole batches from the one that holds `from` on, about `bytes_max` bytes. With `at_least_one` the first batch comes
    /// even if it alone is larger. May end early, for example where files end: ask again from `next_offset`.
    pub fn read(
        &self,
        id: PartitionId,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Fetched, ReadError> {
        let offsets = from..Offset(i64::MAX);
        let range = match self.read_here(id, offsets.clone(), bytes_max, at_least_one) {
            Err(ReadError::Unavailable { shard }) => self.spread_batches(shard, id, offsets, bytes_max)?,
            result => return result,
        };

        let empty = self.look_at(id, |tail| Fetched::empty(tail, from))?;
        let bytes = range.batches.len();
        if bytes == 0 || (bytes > bytes_max && !at_least_one) {
            return Ok(empty);
        }
        Ok(Fetched { pieces: vec![Piece::Memory(range.batches)], bytes, next_offset: range.next_offset, ..empty })
    }

    /// The first record whose timestamp is `at` or later.
    pub fn offset_for_timestamp(
        &self,
        id: PartitionId,
        at: TimestampMs,
    ) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        match self.offset_for_timestamp_here(id, at)? {
            None => self.spread_time(id, ReadKind::AtTime(at)),
            found => Ok(found),
        }
    }

    /// The record with the largest timestamp, the first one if several have it.
    pub fn max_timestamp(&self, id: PartitionId) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        let here = self.max_timestamp_here(id)?;
        let spread = self.spread_time(id, ReadKind::MaxTime)?;
        Ok(spread.filter(|spread| here.is_none_or(|here| spread.1 > here.1)).or(here))
    }

    /// The first batches that have records in `offsets`, at least one.
    pub fn read_batches(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<BatchRange, ReadError> {
        match self.batches_here(id, offsets.clone(), bytes_max) {
            Err(ReadError::Unavailable { shard }) => self.spread_batches(shard, id, offsets, bytes_max),
            result => result,
        }
    }

    fn spread_batches(
        &self,
        shard: ShardId,
        id: PartitionId,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<BatchRange, ReadError> {
        let (placement, end) = self.look_at(id, |tail| (tail.placement, tail.end))?;
        // The read starts no earlier than the first offset in the data shard. But an operator may have given that shard
        // up since the caller looked, and the partition then has another placement. The lost offsets must fail as out
        // of range, and must not be skipped.
        let from =
            placement.filter(|placement| placement.shard == shard).map_or(offsets.start, |placement| placement.from);
        let offsets = offsets.start.max(from)..offsets.end.min(end);

        match self.ask_replicas(shard, id, ReadKind::Batches { offsets, bytes_max })? {
            ReadValue::Batches(range) => Ok(range),
            _ => Err(ReadError::Unavailable { shard }),
        }
    }

    fn spread_time(&self, id: PartitionId, kind: ReadKind) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        let with_records = |tail: &Tail| tail.placement.filter(|placement| placement.from.max(tail.start) < tail.end);
        let Some(shard) = self.look_at(id, with_records)?.map(|placement| placement.shard) else { return Ok(None) };

        match self.ask_replicas(shard, id, kind)? {
            ReadValue::Time(found) => Ok(found),
            _ => Err(ReadError::Unavailable { shard }),
        }
    }

    /// Asks one replica after the other, until one has the answer.
    pub(crate) fn ask_replicas(&self, shard: ShardId, id: PartitionId, kind: ReadKind) -> Result<ReadValue, ReadError> {
        let decided = self.order_progress(shard).map(|progress| progress.borrow().decided).unwrap_or_default();
        // `decided` counts the changes that the main shard has ordered for the data shard. With it and the range of the
        // partition, the replica can tell whether it is behind this reader.
        let read = ReplicaRead { partition: id, decided, held: self.look_at(id, |tail| tail.start..tail.end)?, kind };

        for node in self.nodes_to_ask(shard, &read) {
            match self.ask(node, shard, &read) {
                // For a statistic, this answer only means that the replica lacks the newest batches, or has them in the
                // bucket. It has not failed, so it is not avoided.
                Ok(ReadValue::Unavailable | ReadValue::Removed) if read.kind.is_statistic() => break,
                // The replica is ahead. Wait until this member has applied the trim or the deletion too.
                Ok(ReadValue::Removed) => _ = self.block_until(|| self.check_exists(&read).is_err()),
                Ok(ReadValue::Unavailable) => {}
                Ok(value) if self.block_until(|| self.has_applied(id, &value)) => {
                    self.log.data_shards.failures.lock().remove(&(shard, node));
                    return Ok(value);
                }
                Ok(_) => break,
                Err(error) if is_new_error(&format!("{shard:?} {node:?} {error}")) => {
                    tracing::warn!(shard = shard.0, node = node.0, %error, "cannot read from a replica");
                }
                Err(_) => {}
            }

            self.check_exists(&read)?;
            self.log.data_shards.failures.lock().insert((shard, node), Instant::now());
        }
        Err(ReadError::Unavailable { shard })
    }

    /// This member, the leader, and then the other members of the shard. Those in this member's region are first.
    fn nodes_to_ask(&self, shard: ShardId, read: &ReplicaRead) -> Vec<NodeId> {
        let own = self.node();
        let map = Arc::clone(&self.shard_map().borrow());
        let Some(info) = map.shards.get(&shard) else { return Vec::new() };
        let leader = info.report.as_ref().map(|report| report.leader.node);
        let is_in_sync = |node| info.report.as_ref().is_some_and(|report| report.in_sync.contains(&node));

        let local = self.replica_handle(shard);
        let members = info.all_replicas().map(|member| member.node);
        let mut nodes: Vec<_> = members.filter(|node| *node != own).chain(local.as_ref().map(|_| own)).collect();
        let ready = local.filter(|replica| replica.can_answer(read)).map(|_| own);

        let mut failures = self.log.data_shards.failures.lock();
        failures.retain(|_, at| at.elapsed() < AVOID_FOR);
        let has_failed = |node| Some(node) != ready && failures.contains_key(&(shard, node));
        nodes.retain(|node| !(read.kind.is_statistic() && has_failed(*node)));

        let roles = self.member_roles();
        nodes.sort_by_key(|&node| {
            let is_far = roles.region(node) != roles.region(own);
            (Some(node) != ready, has_failed(node), is_far, !is_in_sync(node), node != own, Some(node) != leader)
        });
        nodes
    }

    fn ask(&self, node: NodeId, shard: ShardId, read: &ReplicaRead) -> io::Result<ReadValue> {
        let answer = if node == self.node() {
            self.replica_handle(shard).map(|replica| replica.answer_read(read))
        } else {
            let remote = self.log.data_shards.remote.read().clone();
            remote.map(|remote| remote.read(node, shard, read)).transpose()?
        };
        answer.map_or(Ok(ReadValue::Unavailable), |answer| answer.0.map_err(io::Error::other))
    }

    fn check_exists(&self, read: &ReplicaRead) -> Result<(), ReadError> {
        self.look_at(read.partition, |tail| match &read.kind {
            ReadKind::Batches { offsets, .. } => crate::records::check_range(tail, offsets.start),
            _ => Ok(()),
        })?
    }

    /// Whether this shard has applied the entries whose effects `value` shows.
    fn has_applied(&self, id: PartitionId, value: &ReadValue) -> bool {
        let has_applied = |tail: &Tail| match value {
            ReadValue::Batches(BatchRange { compaction, .. }) => {
                tail.compaction.to >= compaction.to && tail.compaction.tombstones_below >= compaction.tombstones_below
            }
            ReadValue::Time(Some((offset, _))) => tail.end > *offset,
            _ => true,
        };
        self.look_at(id, has_applied).unwrap_or(true)
    }
}
