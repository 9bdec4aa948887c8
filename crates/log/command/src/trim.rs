//! The command that deletes the oldest records of a partition, for retention and for Kafka's `DeleteRecords`.
//!
//! It only advances the start offset, so the records disappear for readers at the same LSN on every member. The next
//! checkpoint deletes the segment files that are entirely below the start.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::codec::{Codec, DecodeError, Layout, Reader, Writer};
use daybook_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// Advances a partition's start offset. The start never moves backwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct TrimPartition {
    pub partition: PartitionId,
    /// The first offset to keep; `None` deletes all records.
    #[codec(with = OffsetOrAll)]
    pub to: Option<Offset>,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrimRefusal {
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error(
        "the topic's cleanup.policy does not allow deleting records of partition {partition}; add delete to it first"
    )]
    Policy { partition: PartitionId },
    #[error("offset {asked} is out of range: partition {partition} ends at {end}")]
    OutOfRange { partition: PartitionId, asked: Offset, end: Offset },
}

/// The encoding of `None`.
const ALL: i64 = -1;

impl EstimatedSize for TrimPartition {}

/// An offset that is not negative, or [`ALL`].
struct OffsetOrAll;

impl Layout<Option<Offset>> for OffsetOrAll {
    fn write(to: &Option<Offset>, out: &mut Writer) {
        out.i64(to.map_or(ALL, |to| to.0));
    }

    fn read(from: &mut Reader) -> Result<Option<Offset>, DecodeError> {
        match from.i64()? {
            ALL => Ok(None),
            to if to >= 0 => Ok(Some(Offset(to))),
            _ => Err(DecodeError::Malformed),
        }
    }
}
