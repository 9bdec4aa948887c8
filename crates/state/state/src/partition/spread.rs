//! The main shard's side of a *spread* partition, whose records are stored in a data shard.
//!
//! Such a partition exists twice. The copy in the main shard assigns the offsets and tracks producers and transactions,
//! but keeps no bytes. For each change, it queues a *decision*. The copy in the data shard repeats these decisions with
//! the bytes.
//!
//! A *data shard* is a Raft group of a few members, and the *main shard* is the group of all. `Partition` (`decide.rs`)
//! is the side of a partition that only the state machine changes. Its `log` is shared with readers, and has the
//! `Tail`: the start, end and last stable offsets, and the batches that are not in a file yet. `changed` says what the
//! next checkpoint must store. Its `spread` has the placement, and the `DecisionQueue` of that data shard, whose `term`
//! is that of its leader. A batch is *staged* if the data shard has stored it, but it has no offsets yet. A `Stamp` has
//! the offset, the leader epoch and the time that it then gets. A shard is *abandoned* when an operator gives up its
//! data.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{AppendRefusal, Decision, Stamp};
use daybook_record::BatchHeader;
use daybook_types::codec::Codec;
use daybook_types::{LeaderEpoch, Offset, PartitionId, ShardId, Term, TimestampMs};

use crate::partition::{AbortedIndex, AppendContext, Compaction, DecisionQueue, Partition, StoredPartition};

const FORMAT_VERSION: u8 = 1;

/// Where the records of a spread partition are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct Placement {
    pub shard: ShardId,
    /// Earlier records are in the main shard.
    pub from: Offset,
    /// Above every leader epoch that the partition had before.
    pub epoch_base: LeaderEpoch,
}

/// A batch that is to be appended.
#[derive(Clone, Copy, Debug)]
pub enum Offered<'a> {
    Whole(&'a Bytes),
    /// The header of a batch that the partition's data shard has staged.
    Staged(&'a Bytes),
}

impl Placement {
    /// The partition's leader epoch in a term of its data shard.
    pub fn epoch(&self, term: Term) -> LeaderEpoch {
        LeaderEpoch(self.epoch_base.0.saturating_add(i32::try_from(term.0).unwrap_or(i32::MAX)))
    }
}

impl Offered<'_> {
    pub fn header(self) -> Result<BatchHeader, AppendRefusal> {
        let (Self::Whole(bytes) | Self::Staged(bytes)) = self;
        BatchHeader::read(bytes).map_err(|_| AppendRefusal::DamagedBatch)
    }
}

impl<'a> From<&'a Bytes> for Offered<'a> {
    fn from(batch: &'a Bytes) -> Self {
        Self::Whole(batch)
    }
}

impl From<Stamp> for AppendContext {
    fn from(stamp: Stamp) -> Self {
        Self { leader_epoch: stamp.epoch, time: stamp.time, log_append_time: stamp.log_append_time }
    }
}

impl Partition {
    /// A new, empty partition whose first record gets the offset `from`.
    pub fn starting_at(id: PartitionId, from: Offset) -> Self {
        let stored = StoredPartition { start: from, end: from, contents: 0, max_timestamp: None };
        let mut partition = Self::restore(id, stored, BTreeMap::new(), Compaction::default(), AbortedIndex::default());
        partition.changed.partition = true;
        partition
    }

    /// Where the records of this partition are stored. `None` unless this is the main shard's copy of a spread
    /// partition.
    pub fn placement(&self) -> Option<Placement> {
        self.spread.as_ref().map(|(placement, _)| *placement)
    }

    /// Stores all later records in `shard`. `main_epoch` is its leader epoch in the main shard. No transaction may be
    /// open, and no compacted records may remain.
    ///
    /// If the partition leaves an abandoned shard and has earlier records in the main shard, these stay. The offsets
    /// after them become a gap in `shard`.
    pub fn spread_to(&mut self, shard: ShardId, queue: Arc<DecisionQueue>, main_epoch: LeaderEpoch) {
        let epoch = self.spread_epoch().unwrap_or(main_epoch);
        let stored = self.stored();
        let from = self.placement().filter(|_| self.has_unspread_records()).map_or(stored.end, |before| before.from);
        let placement = Placement { shard, from, epoch_base: LeaderEpoch(epoch.0.saturating_add(1)) };

        queue.push(Decision::Open { partition: self.log.id, from });
        if from < stored.end {
            let time = stored.max_timestamp.map_or(TimestampMs::NONE, |(latest, _)| latest);
            let epoch = placement.epoch(queue.lock().term);
            let stamp = Stamp { offset: stored.end, epoch, time, log_append_time: false };
            queue.push(Decision::Fill { partition: self.log.id, stamp });
        }
        self.set_placement(placement, queue);

        // Both copies must derive the same bounds from later compactions.
        self.changed.compaction |= !std::mem::take(&mut self.compaction).is_none();
        self.log.show_compaction(self.compaction.bounds);

        self.changed.partition = true;
        self.changed.placement = true;
        self.log.wake();
    }

    /// The present leader epoch, if the partition is in a data shard.
    pub fn spread_epoch(&self) -> Option<LeaderEpoch> {
        self.spread.as_ref().map(|(placement, queue)| placement.epoch(queue.lock().term))
    }

    /// Restores the placement from a checkpoint.
    pub fn set_placement(&mut self, placement: Placement, queue: Arc<DecisionQueue>) {
        let mut tail = self.log.hold();
        tail.placement = Some(placement);
        tail.memory_start = tail.memory_start.min(placement.from);
        self.spread = Some((placement, queue));
    }

    /// Whether the main shard still has records from before the partition was spread.
    pub fn has_unspread_records(&self) -> bool {
        self.placement().is_some_and(|placement| self.stored().start < placement.from)
    }

    /// Appends a batch that the main shard has accepted; `None` if it is damaged. The caller must then call
    /// `PartitionLog::wake`.
    pub fn place(&mut self, batch: &Bytes, at: AppendContext) -> Option<()> {
        let header = BatchHeader::read(batch).ok().filter(|header| header.batch_bytes == batch.len())?;
        self.accept(batch.into(), &header, at);
        Some(())
    }

    /// Tells the data shard, if there is one, about a change.
    pub(crate) fn decide(&self, decision: Decision) {
        if let Some((_, queue)) = &self.spread {
            queue.push(decision);
        }
    }

    /// Tells the data shard, if there is one, about the next batch. Returns `at` with the partition's leader epoch.
    pub(crate) fn decide_batch(&self, at: AppendContext, decision: impl FnOnce(Stamp) -> Decision) -> AppendContext {
        let Some((placement, queue)) = &self.spread else { return at };
        let offset = self.log.look(|tail| tail.end);

        let mut queue = queue.lock();
        let stamp =
            Stamp { offset, epoch: placement.epoch(queue.term), time: at.time, log_append_time: at.log_append_time };
        queue.decisions.push(decision(stamp));
        stamp.into()
    }
}
