//! Applies the log of a *data shard*, a Raft group that stores the records of some partitions.
//!
//! A data shard assigns no offsets. The *main shard*, the Raft group of all members, does that for all partitions, but
//! sees only the headers of the batches. So a write takes three steps:
//!
//! 1. `StageBatch` *stages* a producer's batch here: it is kept under the number 41, for example, without offsets.
//! 2. The leader *orders* it: it sends the header to the main shard ([`DerivedState::next_order`]). That answers with a
//!    numbered *decision*, such as "append at offset 100". Its `Stamp` has this offset, the leader epoch and the time.
//! 3. `PlaceDecisions` *places* the decision here: the oldest staged batch, 41, is appended at offset 100.
//!
//! Other decisions discard the oldest staged batch, or repeat a change of the main shard, such as a trim.
//! `counters.placed` is the number of the next one. The data shard never refuses a decision. One that does not fit
//! means that the two logs have different histories, and stops the state machine.
//!
//! Both kinds of shards run the same state machine, `ShardState`. `DerivedState` is its part that other threads read.

use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::ApplyError;
use daybook_command::{
    AlterConfigs, ConfigResource, Decision, DeleteTopic, OrderBatches, PlaceDecisions, ResourceKind, StageBatch,
    StagedHeader, Stamp,
};
use daybook_record::{BatchHeader, HEADER_BYTES};
use daybook_types::{BatchNumber, DecisionNumber, ENTRY_BYTES_MAX, Lsn, PartitionId, ShardId};
use tokio::sync::watch;

use crate::apply::sql_commit::create_or_rename;
use crate::apply::{DerivedState, ShardState};
use crate::partition::{NumberedQueue, Partition, show};

/// The progress of a data shard. Both ends are exclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StageProgress {
    pub staged: BatchNumber,
    pub placed: DecisionNumber,
    /// The size of the batches that are staged and not yet placed.
    pub staged_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Staged {
    pub batches: NumberedQueue<StageBatch>,
    /// The last complete entry, and the progress after it.
    published: (Lsn, StageProgress),
}

impl Default for Staged {
    fn default() -> Self {
        Self { batches: NumberedQueue::starting_at(0), published: Default::default() }
    }
}

impl DerivedState {
    /// Watches the progress of this data shard.
    pub fn stage_progress(&self) -> watch::Receiver<StageProgress> {
        self.stage_progress.subscribe()
    }

    /// The command that orders up to `max` batches of this data shard. It begins after `from` if that is already placed.
    pub fn next_order(&self, shard: ShardId, from: BatchNumber, max: usize) -> OrderBatches {
        let staged = self.staged.lock();
        let (at, progress) = staged.published;
        let from = from.max(BatchNumber(staged.batches.numbers().start));

        // Transactional ids can be long.
        let mut bytes = 0;
        let has_room = |header: &StagedHeader| {
            let before = bytes;
            bytes += header.bytes();
            before < ENTRY_BYTES_MAX
        };
        let headers = staged.batches.range(from.0..progress.staged.0).take(max).map(|(_, batch)| header_of(batch));
        OrderBatches { shard, from, headers: headers.take_while(has_room).collect(), at, placed: progress.placed }
    }
}

impl ShardState {
    /// Whether this is the state of a data shard. Until its first decision, that makes no difference.
    pub(crate) fn is_replica(&self) -> bool {
        self.counters.placed > DecisionNumber(0)
    }

    pub(crate) fn stage_batch(&mut self, stage: &StageBatch) -> BatchNumber {
        BatchNumber(self.derived.staged.lock().batches.push(stage.clone()))
    }

    pub(crate) fn place_decisions(&mut self, lsn: Lsn, command: &PlaceDecisions) -> Result<DecisionNumber, ApplyError> {
        // A command that begins after the next decision has no effect, and the answer says where to continue. One that
        // begins earlier repeats some decisions, which are skipped.
        let Some(repeated) = self.counters.placed.0.checked_sub(command.from.0) else {
            return Ok(self.counters.placed);
        };

        for decision in command.decisions.iter().skip(repeated as usize) {
            self.place(lsn, decision).ok_or(ApplyError::Diverged { decision: self.counters.placed })?;
            self.counters.placed = self.counters.placed.next();
        }
        Ok(self.counters.placed)
    }

    /// Shows readers the progress after the entry that was just applied, and wakes them if it has changed.
    pub(crate) fn publish_staged(&self) {
        let mut staged = self.derived.staged.lock();
        let now = StageProgress {
            staged: BatchNumber(staged.batches.numbers().end),
            placed: self.counters.placed,
            staged_bytes: staged.batches.bytes(),
        };
        let (_, before) = std::mem::replace(&mut staged.published, (self.applied, now));
        drop(staged);

        if now != before {
            self.derived.stage_progress.send_replace(now);
        }
    }

    /// `None` if the decision does not fit the state.
    pub(super) fn place(&mut self, lsn: Lsn, decision: &Decision) -> Option<()> {
        match *decision {
            Decision::Append(stamp) => {
                let staged = self.derived.staged.lock().batches.pop()?;
                self.place_batch(staged.partition, &staged.batch, stamp)?;
            }
            Decision::Discard => drop(self.derived.staged.lock().batches.pop()?),
            Decision::Inline { ref append, stamp } => self.place_batch(append.partition, &append.batch, stamp)?,
            Decision::Marker { partition, producer, epoch, commits, stamp } => {
                let partition = self.partition_to_extend(partition, stamp)?;
                show(&[partition.end_transaction(producer, epoch, commits, stamp.into())]);
                partition.log().wake();
            }
            Decision::Topic(ref topic) => {
                self.change_catalog(|catalog| create_or_rename(catalog, topic)).ok()?;
            }
            Decision::Defaults(ref defaults) => self.place_defaults(defaults)?,
            Decision::Open { partition: id, from } => {
                self.derived.catalog.read().topic_by_id(id.topic)?.partition(id.index.0)?;
                let partition = self.partitions.try_insert(id, Box::new(Partition::starting_at(id, from))).ok()?;
                self.derived.logs.write().insert(id, Arc::clone(partition.log()));
                self.changed.append(id);
            }
            Decision::Trim { partition, to } => _ = self.advance_start(lsn, partition, Some(to)).ok()?,
            Decision::Compact { ref compacted, time, grace_ms } => {
                self.advance_compaction(lsn, time, compacted, grace_ms).ok()?;
            }
            Decision::Delete(id) => {
                let topic = self.change_catalog(|catalog| catalog.delete(DeleteTopic { id })).ok()?;
                self.delete_partitions(&topic);
            }
            // A recovery is carried out on a closed replica (`recover.rs`), and never through its log.
            Decision::Recover { .. } => return None,
            Decision::Fill { partition: id, stamp } => {
                let partition = self.partitions.get_mut(&id)?;
                partition.fill_to(stamp.offset, stamp.time, stamp.into());
                partition.log().wake();
                self.changed.append(id);
            }
        }
        Some(())
    }

    fn place_batch(&mut self, id: PartitionId, batch: &Bytes, stamp: Stamp) -> Option<()> {
        let partition = self.partition_to_extend(id, stamp)?;
        partition.place(batch, stamp.into())?;
        partition.log().wake();
        Some(())
    }

    /// Returns the partition if it ends exactly at `stamp.offset`, and lists it as changed for the next checkpoint.
    fn partition_to_extend(&mut self, id: PartitionId, stamp: Stamp) -> Option<&mut Partition> {
        let partition = self.partitions.get_mut(&id).filter(|partition| partition.stored().end == stamp.offset)?;
        self.changed.append(id);
        Some(partition)
    }

    fn place_defaults(&mut self, defaults: &[(String, String)]) -> Option<()> {
        let removed = self.derived.catalog().topic_defaults().into_iter().map(|(name, _)| (name, None));
        let changes = removed.chain(defaults.iter().cloned().map(|(name, value)| (name, Some(value)))).collect();

        let resource = ConfigResource { kind: ResourceKind::Broker, name: String::new() };
        self.alter_configs(&AlterConfigs { resource, changes }).ok()
    }
}

/// The header is copied, so that the log of the main shard does not keep the batch in memory.
fn header_of(StageBatch { partition, transaction, batch }: &StageBatch) -> StagedHeader {
    let is_whole = BatchHeader::read(batch).is_ok_and(|header| header.batch_bytes == batch.len());
    let header = if is_whole { Bytes::copy_from_slice(&batch[..HEADER_BYTES]) } else { Bytes::new() };
    StagedHeader { partition: *partition, transaction: transaction.clone(), header }
}
