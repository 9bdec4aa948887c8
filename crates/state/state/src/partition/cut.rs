//! The *cut* of one partition: what a reader needs to see it as of one LSN.
//!
//! The end offset alone is not enough. A record below it can belong to a transaction that was still open at that LSN,
//! and must stay invisible even if the transaction has committed since. So a cut also lists the open transactions.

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
