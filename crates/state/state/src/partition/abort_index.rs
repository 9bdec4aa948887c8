//! The list of the aborted transactions of a partition.
//!
//! An abort removes no records: it only appends a marker. A `read_committed` consumer must therefore be told which
//! ranges of offsets to skip, and SQL skips them too. This list answers that for any range. A transaction stays in it
//! for as long as its records exist.

use std::collections::VecDeque;
use std::ops::Range;

use daybook_types::codec::Codec;
use daybook_types::{Offset, ProducerId};

const FORMAT_VERSION: u8 = 1;

/// An aborted transaction in one partition. The producer's records within this offset range are aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct AbortedTransaction {
    pub producer: ProducerId,
    pub first_offset: Offset,
    /// Offset of the marker.
    pub last_offset: Offset,
    /// The last stable offset after it: every transaction that ended later began there or after it.
    pub(crate) stable: Offset,
}

/// Aborted transactions in the order of their markers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedIndex {
    list: VecDeque<AbortedTransaction>,
}

impl AbortedIndex {
    /// Restores the index from a checkpoint. `list` must be in the order of the markers.
    pub fn restore(list: impl IntoIterator<Item = AbortedTransaction>) -> Self {
        Self { list: list.into_iter().collect() }
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &AbortedTransaction> {
        self.list.iter()
    }

    /// The transactions with records or a marker in `offsets`. A reader of that range needs exactly these, since a
    /// producer's later records belong to another transaction.
    pub fn overlapping(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let mut found = Vec::new();
        for aborted in self.list.range(self.ending_at(offsets.start)..) {
            if aborted.first_offset < offsets.end {
                found.push(*aborted);
            }
            if aborted.stable >= offsets.end {
                break;
            }
        }
        found
    }

    /// The transaction that a record at `offset` by `producer` was part of, if it was aborted. The record must be of a transaction.
    pub fn of_record(&self, producer: ProducerId, offset: Offset) -> Option<&AbortedTransaction> {
        for aborted in self.list.range(self.ending_at(offset)..) {
            if aborted.producer == producer && aborted.first_offset <= offset {
                return Some(aborted);
            }
            // Transactions that ended later began after this offset.
            if aborted.stable > offset {
                return None;
            }
        }
        None
    }

    pub(crate) fn push(&mut self, aborted: AbortedTransaction) {
        self.list.push_back(aborted);
    }

    /// Removes the transactions that ended before `start`, and returns their marker offsets.
    pub(crate) fn forget_below(&mut self, start: Offset) -> Vec<Offset> {
        let gone = self.ending_at(start);
        self.list.drain(..gone).map(|aborted| aborted.last_offset).collect()
    }

    fn ending_at(&self, offset: Offset) -> usize {
        self.list.partition_point(|aborted| aborted.last_offset < offset)
    }
}
