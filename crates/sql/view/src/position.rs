//! How far a view has read its inputs.
//!
//! Mostly that is a cut of the log at one LSN. While a view reads much at once, it is in between: then each partition has a cut of its
//! own, up to the record that was read last, and the whole is the log at no LSN. Both go on in the same way: what is visible at the
//! next cut and wasn't yet.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_shards::{Cut, PartitionCut};
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// The last LSN at which the position was one of the log.
    pub lsn: Lsn,
    pub time: TimestampMs,
    pub partitions: BTreeMap<PartitionId, PartitionCut>,
}

impl Position {
    pub fn partition(&self, id: PartitionId) -> PartitionCut {
        self.partitions.get(&id).cloned().unwrap_or_default()
    }

    /// Records of `partition` up to and not including `next` have been read, of those visible at `to`.
    pub fn read_up_to(&mut self, partition: PartitionId, next: Offset, to: &PartitionCut) {
        let open = to.open.iter().filter(|(_, first)| *first < next).copied().collect();
        self.partitions.insert(partition, PartitionCut { end: next, open });
    }

    pub fn topics(&self) -> impl Iterator<Item = TopicId> + '_ {
        self.partitions.keys().map(|partition| partition.topic)
    }

    pub fn to_cut(&self) -> Cut {
        Cut::new(self.lsn, self.time, self.partitions.clone())
    }

    pub fn of_cut(cut: &Cut) -> Self {
        let partitions = cut.partitions().map(|(id, cut)| (id, cut.clone())).collect();
        Self { lsn: cut.lsn, time: cut.time, partitions }
    }

    pub fn encode(&self) -> Bytes {
        self.to_cut().encode()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        Cut::decode(bytes).map(|cut| Self::of_cut(&cut))
    }
}
