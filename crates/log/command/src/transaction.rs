//! The commands of Kafka's transactions: start a producer, add partitions, write records and offsets, and commit or
//! abort. SQL and sources also use them for writes that are too large for one entry.
//!
//! Every command carries the identity that the producer claims. Apply checks whether it is still current.
//!
//! Without KIP-890, all transactions of a producer have the same identity. So that a delayed request cannot act on a later
//! transaction, a command can carry `seen`: an entry that was applied before the client sent the request.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use bytes::Bytes;
use daybook_types::codec::{Codec, DecodeError, Layout, Reader, Rest, Writer};
use daybook_types::{GroupId, Lsn, PartitionId, ProducerEpoch, ProducerId, TimestampMs, TransactionalId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::CommitOffsets;
use crate::declare::EstimatedSize;

/// The identity that a transactional producer claims.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct TransactionalProducer {
    pub transactional_id: TransactionalId,
    pub id: ProducerId,
    #[codec(with = WideEpoch)]
    pub epoch: ProducerEpoch,
}

/// Appends a record batch that read-committed readers see only after its transaction commits.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AppendToTransaction {
    pub transactional_id: TransactionalId,
    pub partition: PartitionId,
    /// Adds the partition to the transaction, which begins if none is open (KIP-890). Else it must have been added before.
    pub joins: bool,
    /// The whole batch as the client sent it. It names the producer's id and epoch.
    #[codec(with = Rest)]
    pub batch: Bytes,
}

/// Assigns a transactional id to a new producer, fencing the previous one and aborting its open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct InitProducer {
    pub transactional_id: TransactionalId,
    pub timeout_ms: i32,
    /// The producer's previous id and epoch, when it recovers from an error (KIP-360).
    #[codec(with = WideEpoch)]
    pub expected: Option<(ProducerId, ProducerEpoch)>,
}

/// Adds partitions and groups to a transaction, which begins if none is open.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AddToTransaction {
    pub producer: TransactionalProducer,
    pub partitions: Vec<PartitionId>,
    pub groups: Vec<GroupId>,
    /// If set, the command is refused if the producer has ended a transaction after this entry.
    pub seen: Option<Lsn>,
}

/// Stores group offsets that take effect when the transaction commits.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct CommitOffsetsInTransaction {
    pub producer: TransactionalProducer,
    /// Adds the group to the transaction, which begins if none is open. Else it must have been added before.
    pub joins: bool,
    pub commit: CommitOffsets,
    /// If set, the command is refused if the producer has sent offsets after this entry.
    pub seen: Option<Lsn>,
}

/// Ends a transaction: all of it becomes visible, or nothing ever does.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct EndTransaction {
    pub producer: TransactionalProducer,
    pub commits: bool,
    /// The producer gets a new epoch for every transaction (KIP-890), so that a delayed request cannot join the next
    /// one.
    pub bumps_epoch: bool,
    /// If set, the command is refused if the producer has ended a transaction after this entry.
    pub seen: Option<Lsn>,
}

/// Operations on a transaction that its producer did not request.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(closed)]
pub enum SweepTransaction {
    /// Aborts a transaction that took longer than its producer allowed; the producer is fenced.
    #[codec(tag = 0)]
    TimedOut { producer: TransactionalProducer, started: TimestampMs },
    /// Removes a transactional id that was unused for this long.
    #[codec(tag = 1)]
    Unused { transactional_id: TransactionalId, unused_ms: i64 },
    /// An administrator aborts a producer's open records in a partition. If they belong to a known transaction, the
    /// whole transaction is aborted and the producer fenced.
    #[codec(tag = 2)]
    Hanging {
        partition: PartitionId,
        producer: ProducerId,
        #[codec(with = WideEpoch)]
        epoch: ProducerEpoch,
    },
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionRefusal {
    #[error("transactional id {transactional_id} is unknown or has expired; initialize the producer")]
    UnknownId { transactional_id: TransactionalId },
    #[error("transactional id {transactional_id} belongs to producer {current} now, not to {producer}")]
    OtherProducer { transactional_id: TransactionalId, producer: ProducerId, current: ProducerId },
    #[error("the producer was fenced: its epoch is {epoch}, the current one {current}")]
    Fenced { epoch: ProducerEpoch, current: ProducerEpoch },
    #[error("the transaction is {state}, so it can't be {wish}")]
    InvalidState {
        #[serde(deserialize_with = "daybook_types::intern")]
        state: daybook_types::ConstantText,
        #[serde(deserialize_with = "daybook_types::intern")]
        wish: daybook_types::ConstantText,
    },
    #[error("partition {partition} was not added to an open transaction")]
    PartitionNotAdded { partition: PartitionId },
    #[error("group {group} was not added to an open transaction")]
    GroupNotAdded { group: GroupId },
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error(
        "partition {partition} belongs to an event topic, which does not support transactions; append to several \
         streams at once instead"
    )]
    EventTopic { partition: PartitionId },
    #[error("partition {partition} belongs to an internal topic, which is read-only")]
    InternalTopic { partition: PartitionId },
    #[error("a transactional batch needs a transactional id in its request")]
    NoTransactionalId,
    #[error("the limit of {max} transactional ids is reached; unused ids expire after transaction.id_expiration_ms")]
    TooManyIds { max: usize },
    #[error("a transaction can commit offsets for at most {max} groups")]
    TooManyGroups { max: usize },
    #[error("the producer has continued on another connection, so this request may be outdated; send it again")]
    Overtaken,
    #[error(transparent)]
    ReadOnly(#[from] crate::ReadOnlyTopic),
}

impl TransactionalProducer {
    fn bytes(&self) -> usize {
        self.transactional_id.as_str().len() + 16
    }
}

impl EstimatedSize for AppendToTransaction {
    fn bytes(&self) -> usize {
        self.transactional_id.as_str().len() + 25 + self.batch.len()
    }
}

impl EstimatedSize for InitProducer {
    fn bytes(&self) -> usize {
        self.transactional_id.as_str().len() + 24
    }
}

impl EstimatedSize for AddToTransaction {
    fn bytes(&self) -> usize {
        let groups: usize = self.groups.iter().map(|group| group.as_str().len() + 4).sum();
        self.producer.bytes() + self.partitions.len() * 20 + groups + 9
    }
}

impl EstimatedSize for CommitOffsetsInTransaction {
    fn bytes(&self) -> usize {
        self.producer.bytes() + self.commit.bytes() + 9
    }
}

impl EstimatedSize for EndTransaction {
    fn bytes(&self) -> usize {
        self.producer.bytes() + 11
    }
}

impl EstimatedSize for SweepTransaction {
    fn bytes(&self) -> usize {
        match self {
            Self::TimedOut { producer, .. } => producer.bytes() + 9,
            Self::Unused { transactional_id, .. } => transactional_id.as_str().len() + 13,
            Self::Hanging { .. } => 33,
        }
    }
}

/// An epoch as an `i32`.
struct WideEpoch;

impl Layout<ProducerEpoch> for WideEpoch {
    fn write(epoch: &ProducerEpoch, out: &mut Writer) {
        out.i32(epoch.0.into());
    }

    fn read(from: &mut Reader) -> Result<ProducerEpoch, DecodeError> {
        i16::try_from(from.i32()?).map(ProducerEpoch).map_err(|_| DecodeError::Malformed)
    }
}

impl Layout<Option<(ProducerId, ProducerEpoch)>> for WideEpoch {
    fn write(producer: &Option<(ProducerId, ProducerEpoch)>, out: &mut Writer) {
        out.put(&producer.map(|(id, epoch)| (id, i32::from(epoch.0))));
    }

    fn read(from: &mut Reader) -> Result<Option<(ProducerId, ProducerEpoch)>, DecodeError> {
        if !from.bool()? {
            return Ok(None);
        }
        Ok(Some((from.get()?, <Self as Layout<ProducerEpoch>>::read(from)?)))
    }
}
