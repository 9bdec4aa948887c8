//! The command that appends one record batch to one partition, as for a Kafka Produce request outside a transaction.
//! Apply answers with the assigned offsets or with a refusal. Larger commands, such as the commit of a SQL transaction,
//! contain it too.
//!
//! *Apply* is the step in which every member executes the commands of a committed entry of the log.

use bytes::Bytes;
use daybook_types::codec::{Codec, DecodeError, Layout, Reader, Rest, Shared, Writer};
use daybook_types::{Offset, PartitionId, TimestampMs, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;
use crate::{ActualVersion, ExpectedVersion, TransactionRefusal};

/// Appends a record batch (v2) to a partition. The protocol layer has checked its CRC, size and record count.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AppendBatch {
    pub partition: PartitionId,
    /// The whole batch as the client sent it; base offset and leader epoch are assigned in apply.
    #[codec(with = Rest)]
    pub batch: Bytes,
}

/// The offsets assigned to the batch. A retry by an idempotent producer gets the original answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appended {
    pub base_offset: Offset,
    /// Offset after the batch's last record.
    pub next_offset: Offset,
    /// The log append time, if the topic uses it; otherwise `TimestampMs::NONE`.
    pub log_append_time: TimestampMs,
    /// The partition's first offset at that moment.
    pub start_offset: Offset,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendRefusal {
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error("topic {name} is internal and read-only; write to another topic")]
    InternalTopic { name: TopicName },
    #[error("the batch is damaged")]
    DamagedBatch,
    #[error("the producer's epoch {epoch} is older than the current one, {current}")]
    ProducerFenced { epoch: i16, current: i16 },
    #[error("sequence {sequence} does not follow {last}, the last one of this producer")]
    OutOfOrderSequence { sequence: i32, last: i32 },
    #[error("stream {stream}: record {record} expects {expected}, but {actual}")]
    WrongVersion { record: i32, stream: String, expected: ExpectedVersion, actual: ActualVersion },
    #[error("the stream index of topic {topic} is being built; a condition can't be checked yet")]
    Indexing { topic: TopicId },
    #[error("the producer has an open transaction on this partition, so its batch must be transactional")]
    NotTransactional,
    #[error("a key has {bytes} bytes, but the keys of an event topic can have at most {max}; use a shorter key")]
    KeyTooLong { bytes: usize, max: usize },
    #[error(transparent)]
    Transaction(#[from] TransactionRefusal),
    #[error(transparent)]
    ReadOnly(#[from] crate::ReadOnlyTopic),
    #[error("a transaction of this producer ended while the batch was being stored; send it again")]
    Late,
}

impl EstimatedSize for AppendBatch {
    fn bytes(&self) -> usize {
        self.batch.len()
    }
}

/// A batch with its length, so that other fields can follow it.
pub(crate) struct SizedBatch;

impl Layout<AppendBatch> for SizedBatch {
    fn write(append: &AppendBatch, out: &mut Writer) {
        out.put(&append.partition);
        Shared::write(&append.batch, out);
    }

    fn read(from: &mut Reader) -> Result<AppendBatch, DecodeError> {
        Ok(AppendBatch { partition: from.get()?, batch: Shared::read(from)? })
    }
}
