//! Transactions: begin, add to, write in, end.
//!
//! Every command carries the identity that the producer claims. Apply checks whether it is still current.
//!
//! Without KIP-890, all transactions of a producer have the same identity. So that a delayed request cannot act on a later
//! transaction, a command can carry `seen`: an entry that was applied before the client sent the request (decision 149).

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{GroupId, Lsn, PartitionId, ProducerEpoch, ProducerId, TimestampMs, TransactionalId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::CommitOffsets;
use crate::declare::Body;

/// The identity that a transactional producer claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionalProducer {
    pub transactional_id: TransactionalId,
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// Appends a record batch that read-committed readers see only after its transaction commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendToTransaction {
    pub transactional_id: TransactionalId,
    pub partition: PartitionId,
    /// Adds the partition to the transaction, which begins if none is open (KIP-890). Else it must have been added before.
    pub joins: bool,
    /// The whole batch as the client sent it. It names the producer's id and epoch.
    pub batch: Bytes,
}

/// Assigns a transactional id to a new producer, fencing the previous one and aborting its open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitProducer {
    pub transactional_id: TransactionalId,
    pub timeout_ms: i32,
    /// The producer's previous id and epoch, when it recovers from an error (KIP-360).
    pub expected: Option<(ProducerId, ProducerEpoch)>,
}

/// Adds partitions and groups to a transaction, which begins if none is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddToTransaction {
    pub producer: TransactionalProducer,
    pub partitions: Vec<PartitionId>,
    pub groups: Vec<GroupId>,
    /// If set, the command is refused if the producer has ended a transaction after this entry.
    pub seen: Option<Lsn>,
}

/// Stores group offsets that take effect when the transaction commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitOffsetsInTransaction {
    pub producer: TransactionalProducer,
    /// Adds the group to the transaction, which begins if none is open. Else it must have been added before.
    pub joins: bool,
    pub commit: CommitOffsets,
    /// If set, the command is refused if the producer has sent offsets after this entry.
    pub seen: Option<Lsn>,
}

/// Ends a transaction: all of it becomes visible, or nothing ever does.
#[derive(Clone, Debug, PartialEq, Eq)]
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SweepTransaction {
    /// Aborts a transaction that took longer than its producer allowed; the producer is fenced.
    TimedOut { producer: TransactionalProducer, started: TimestampMs },
    /// Removes a transactional id that was unused for this long.
    Unused { transactional_id: TransactionalId, unused_ms: i64 },
    /// An administrator aborts a producer's open records in a partition. If they belong to a known transaction, the
    /// whole transaction is aborted and the producer fenced.
    Hanging { partition: PartitionId, producer: ProducerId, epoch: ProducerEpoch },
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
    fn write(&self, out: &mut Writer) {
        out.text(self.transactional_id.as_str());
        out.i64(self.id.0);
        out.i32(self.epoch.0.into());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            transactional_id: TransactionalId::new(&from.text()?),
            id: ProducerId(from.i64()?),
            epoch: epoch(from)?,
        })
    }

    fn bytes(&self) -> usize {
        self.transactional_id.as_str().len() + 16
    }
}

impl Body for AppendToTransaction {
    fn write(&self, out: &mut Writer) {
        out.text(self.transactional_id.as_str());
        out.partition(self.partition);
        out.u8(self.joins.into());
        out.rest(self.batch.clone());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            transactional_id: TransactionalId::new(&from.text()?),
            partition: from.partition()?,
            joins: flag(from)?,
            batch: from.rest(),
        })
    }

    fn bytes(&self) -> usize {
        self.transactional_id.as_str().len() + 25 + self.batch.len()
    }
}

impl Body for InitProducer {
    fn write(&self, out: &mut Writer) {
        out.text(self.transactional_id.as_str());
        out.i32(self.timeout_ms);
        out.u8(self.expected.is_some().into());
        if let Some((id, epoch)) = self.expected {
            out.i64(id.0);
            out.i32(epoch.0.into());
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            transactional_id: TransactionalId::new(&from.text()?),
            timeout_ms: from.i32()?,
            expected: if flag(from)? { Some((ProducerId(from.i64()?), epoch(from)?)) } else { None },
        })
    }

    fn bytes(&self) -> usize {
        self.transactional_id.as_str().len() + 24
    }
}

impl Body for AddToTransaction {
    fn write(&self, out: &mut Writer) {
        self.producer.write(out);
        out.count(self.partitions.len());
        self.partitions.iter().for_each(|partition| out.partition(*partition));
        out.count(self.groups.len());
        self.groups.iter().for_each(|group| out.text(group.as_str()));
        write_seen(self.seen, out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            producer: TransactionalProducer::read(from)?,
            partitions: from.list(Reader::partition)?,
            groups: from.list(|from| Ok(GroupId::new(&from.text()?)))?,
            seen: read_seen(from)?,
        })
    }

    fn bytes(&self) -> usize {
        let groups: usize = self.groups.iter().map(|group| group.as_str().len() + 4).sum();
        self.producer.bytes() + self.partitions.len() * 20 + groups + 9
    }
}

impl Body for CommitOffsetsInTransaction {
    fn write(&self, out: &mut Writer) {
        self.producer.write(out);
        out.u8(self.joins.into());
        self.commit.write(out);
        write_seen(self.seen, out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            producer: TransactionalProducer::read(from)?,
            joins: flag(from)?,
            commit: CommitOffsets::read(from)?,
            seen: read_seen(from)?,
        })
    }

    fn bytes(&self) -> usize {
        self.producer.bytes() + self.commit.bytes() + 9
    }
}

impl Body for EndTransaction {
    fn write(&self, out: &mut Writer) {
        self.producer.write(out);
        out.u8(self.commits.into());
        out.u8(self.bumps_epoch.into());
        write_seen(self.seen, out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            producer: TransactionalProducer::read(from)?,
            commits: flag(from)?,
            bumps_epoch: flag(from)?,
            seen: read_seen(from)?,
        })
    }

    fn bytes(&self) -> usize {
        self.producer.bytes() + 11
    }
}

impl Body for SweepTransaction {
    fn write(&self, out: &mut Writer) {
        match self {
            Self::TimedOut { producer, started } => {
                out.u8(0);
                producer.write(out);
                out.i64(started.0);
            }
            Self::Unused { transactional_id, unused_ms } => {
                out.u8(1);
                out.text(transactional_id.as_str());
                out.i64(*unused_ms);
            }
            Self::Hanging { partition, producer, epoch } => {
                out.u8(2);
                out.partition(*partition);
                out.i64(producer.0);
                out.i32(epoch.0.into());
            }
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        match from.u8()? {
            0 => Ok(Self::TimedOut { producer: TransactionalProducer::read(from)?, started: TimestampMs(from.i64()?) }),
            1 => Ok(Self::Unused { transactional_id: TransactionalId::new(&from.text()?), unused_ms: from.i64()? }),
            2 => Ok(Self::Hanging {
                partition: from.partition()?,
                producer: ProducerId(from.i64()?),
                epoch: epoch(from)?,
            }),
            _ => Err(DecodeError::Malformed),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::TimedOut { producer, .. } => producer.bytes() + 9,
            Self::Unused { transactional_id, .. } => transactional_id.as_str().len() + 13,
            Self::Hanging { .. } => 33,
        }
    }
}

fn write_seen(seen: Option<Lsn>, out: &mut Writer) {
    out.u8(seen.is_some().into());
    if let Some(lsn) = seen {
        out.u64(lsn.0);
    }
}

fn read_seen(from: &mut Reader) -> Result<Option<Lsn>, DecodeError> {
    Ok(if flag(from)? { Some(Lsn(from.u64()?)) } else { None })
}

fn epoch(from: &mut Reader) -> Result<ProducerEpoch, DecodeError> {
    Ok(ProducerEpoch(i16::try_from(from.i32()?).map_err(|_| DecodeError::Malformed)?))
}

fn flag(from: &mut Reader) -> Result<bool, DecodeError> {
    match from.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Malformed),
    }
}
