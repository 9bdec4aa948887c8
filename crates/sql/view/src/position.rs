//! How far a view has read its inputs.
//!
//! Usually the position is a cut of the log at one LSN. During a large read it is intermediate: each partition has its
//! own cut, up to the last record read, and together they match no LSN. In both cases the view continues with the
//! records that are newly visible at the next cut.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_handle::{Cut, PartitionCut};
use daybook_types::codec::DecodeError;
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// The last LSN at which the position was an exact cut of the log.
    pub lsn: Lsn,
    pub time: TimestampMs,
    pub partitions: BTreeMap<PartitionId, PartitionCut>,
}

impl Position {
    pub fn partition(&self, id: PartitionId) -> PartitionCut {
        self.partitions.get(&id).cloned().unwrap_or_default()
    }

    /// Records of `partition` up to and not including `next` have been read, of those visible at `to` and not at `from`.
    pub fn read_up_to(&mut self, partition: PartitionId, next: Offset, [from, to]: [&PartitionCut; 2]) {
        let cut = if next >= from.end {
            PartitionCut { end: next, open: to.open.iter().filter(|(_, first)| *first < next).copied().collect() }
        } else {
            // Below that end, only the transactions that have ended are new. Their unread parts now begin at `next`.
            let unread =
                from.open.iter().map(|open| if to.open.contains(open) { *open } else { (open.0, open.1.max(next)) });
            let mut open = Vec::from_iter(unread);
            open.sort_by_key(|(_, first)| *first);
            PartitionCut { end: from.end, open }
        };
        self.partitions.insert(partition, cut);
    }

    /// The first offset of each partition that may not have been read.
    pub fn first_unread(&self) -> BTreeMap<PartitionId, Offset> {
        let first = |cut: &PartitionCut| cut.open.iter().map(|(_, first)| *first).fold(cut.end, Ord::min);
        self.partitions.iter().map(|(id, cut)| (*id, first(cut))).collect()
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
