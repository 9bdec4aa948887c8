//! Deletes a partition's oldest records, for retention and DeleteRecords.

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;

/// Advances a partition's start offset. The start never moves backwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrimPartition {
    pub partition: PartitionId,
    /// The first offset to keep; `None` deletes all records.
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

impl Body for TrimPartition {
    fn write(&self, out: &mut Writer) {
        out.partition(self.partition);
        out.i64(self.to.map_or(ALL, |to| to.0));
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let partition = from.partition()?;
        let to = match from.i64()? {
            ALL => None,
            to if to >= 0 => Some(Offset(to)),
            _ => return Err(DecodeError::Malformed),
        };
        Ok(Self { partition, to })
    }
}
