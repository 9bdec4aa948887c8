//! A partition at one LSN: its end offset and its open transactions.

use daybook_types::codec::Codec;
use daybook_types::{Offset, ProducerId};
use serde::{Deserialize, Serialize};

use crate::partition::Partition;

/// A partition as of one LSN.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct PartitionCut {
    /// The offset after the last record.
    pub end: Offset,
    /// The open transactions, each with the offset at which it begins; ascending by that.
    pub open: Vec<(ProducerId, Offset)>,
}

impl Partition {
    /// The current cut.
    pub fn cut(&self) -> PartitionCut {
        PartitionCut {
            end: self.log.look(|tail| tail.end),
            open: self.open.iter().map(|(first, producer)| (*producer, *first)).collect(),
        }
    }
}

impl PartitionCut {
    /// Whether it is before every record.
    pub fn is_beginning(&self) -> bool {
        self.end == Offset(0) && self.open.is_empty()
    }

    /// Whether the transaction of `producer` that contains `offset` (below `end`) is still open.
    pub fn is_open(&self, producer: ProducerId, offset: Offset) -> bool {
        self.open.iter().any(|(open, first)| *open == producer && *first <= offset)
    }
}
