//! Where the partitions ended when the restore of a backup, or a failover to another region, lost the latest entries,
//! and so began a new *timeline*. Kafka's consumers notice the loss by this (KIP-320).
//!
//! Suppose that a consumer has read up to offset 30 in leader epoch 4, and that a restore keeps only 10 records. New
//! records then get the offsets from 10 on, in a much higher epoch. When the consumer sees that epoch, it asks where
//! epoch 4 has ended. The answer 10 makes it return there, instead of skipping 20 new records.

use std::collections::BTreeMap;

use daybook_types::codec::Codec;
use daybook_types::{LeaderEpoch, Offset, PartitionId};

const FORMAT_VERSION: u8 = 1;
/// A consumer that has missed more timelines gets the ends of the oldest one that is remembered.
const TIMELINES_MAX: usize = 16;

/// The beginnings of the latest timelines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct LostEpochs {
    /// Oldest first.
    timelines: Vec<TimelineStart>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Codec)]
pub(crate) struct TimelineStart {
    /// The first epoch of the main shard.
    pub epoch: LeaderEpoch,
    /// The first epoch and the first offset of each partition that existed.
    pub partitions: BTreeMap<PartitionId, (LeaderEpoch, Offset)>,
}

impl LostEpochs {
    /// The offset from which the records of `epoch` were lost. `None` if that is an epoch of the current timeline.
    pub fn end_of(&self, partition: PartitionId, epoch: LeaderEpoch) -> Option<Offset> {
        // A topic that only the lost history had can have been created again. Clients ask for it by its name.
        let start_in =
            |start: &TimelineStart| start.partitions.get(&partition).copied().unwrap_or((start.epoch, Offset(0)));
        self.timelines.iter().map(start_in).find(|(first, _)| epoch < *first).map(|(_, offset)| offset)
    }

    pub(crate) fn push(&mut self, start: TimelineStart) {
        self.timelines.push(start);
        self.timelines.drain(..self.timelines.len().saturating_sub(TIMELINES_MAX));
    }
}
