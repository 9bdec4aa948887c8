//! The commands of the event store.
//!
//! `AppendEvents` appends events to streams if each stream is at the version that the client expects, and if no event
//! matches the client's condition on types and tags. Apply makes these checks, so concurrent writers need no lock.
//! `IndexRecords` adds records to the index of streams that were written before their topic became an event topic.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use std::fmt;

use bytes::Bytes;
use daybook_types::codec::{Codec, DecodeError, Layout, Reader, Rest, Writer};
use daybook_types::{Offset, PartitionId, Position, StreamVersion, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// Appends events to one or more streams if all checks pass. Either all events are appended, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct AppendEvents {
    /// Every stream that is written or checked, each listed once.
    pub streams: Vec<StreamCheck>,
    pub condition: Option<AppendCondition>,
    /// Uncompressed record batches in event order, keyed by stream name.
    #[codec(with = LengthsFirst)]
    pub batches: Vec<EventBatch>,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct StreamCheck {
    /// The event topic that stores the stream.
    pub topic: TopicId,
    pub name: Bytes,
    pub expected: ExpectedVersion,
}

/// The expected state of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
#[codec(closed)]
pub enum ExpectedVersion {
    #[codec(tag = 0)]
    Any,
    /// Never written, or deleted and not written since.
    #[codec(tag = 1)]
    NoStream,
    /// Written, and not deleted.
    #[codec(tag = 2)]
    Exists,
    /// Deleted and not written since.
    #[codec(tag = 3)]
    SoftDeleted,
    /// The version of its last event.
    #[codec(tag = 4)]
    Exact(StreamVersion),
    /// The first new event gets this version, which must not be used yet. After a gap, earlier events count as truncated.
    /// Ids are not compared.
    #[codec(tag = 5)]
    Imported(StreamVersion),
}

/// The state of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActualVersion {
    None,
    /// The version of its last event.
    At(StreamVersion),
    /// Deleted, after this version.
    SoftDeleted(StreamVersion),
    /// Permanently deleted.
    Tombstoned,
}

/// Refuses the append if an event after `after` matches one of `items`; with no items, any event does.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AppendCondition {
    /// `None`: before the first event.
    #[codec(with = NextPosition)]
    pub after: Option<Position>,
    pub items: Vec<TermQuery>,
}

/// One of these types (any, if there are none) and all of these tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct TermQuery {
    pub types: Vec<Bytes>,
    pub tags: Vec<Bytes>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventBatch {
    pub partition: PartitionId,
    pub batch: Bytes,
}

/// The versions and positions of the events. A repeated append gets the original answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventsAppended {
    /// One per stream of the command; `None` for streams that were only checked.
    pub spans: Vec<Option<StreamSpan>>,
    /// Position of the last event.
    pub last_position: Option<Position>,
    /// The append was a retry, and nothing was written.
    pub repeated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSpan {
    pub first_version: StreamVersion,
    pub last_version: StreamVersion,
    pub last_position: Position,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventsRefusal {
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error("topic {topic} has no stream index")]
    NotEventTopic { topic: TopicId },
    #[error("the stream index of topic {topic} is being built")]
    Indexing { topic: TopicId },
    #[error("the batch is damaged")]
    DamagedBatch,
    #[error("{} streams are not in the expected state", .0.len())]
    Conflicts(Vec<StreamConflict>),
    #[error("stream {stream} of the append was permanently deleted")]
    Tombstoned { stream: u32 },
    #[error("stream {stream} of the append already contains some of the events")]
    PartlyRepeated { stream: u32 },
    #[error("the event at position {position} matches the condition")]
    ConditionFailed { position: Position },
    #[error(transparent)]
    ReadOnly(#[from] crate::ReadOnlyTopic),
}

/// A stream that is not in the expected state, identified by its index in the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamConflict {
    pub stream: u32,
    pub actual: ActualVersion,
}

/// Adds existing records to the stream index, in offset order.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct IndexRecords {
    pub partition: PartitionId,
    /// Must equal the offset up to which the partition is indexed; otherwise the command has no effect.
    pub from: Offset,
    /// The offset up to which the partition is indexed afterwards.
    pub to: Offset,
    /// A complete batch of the partition, or empty for a gap.
    #[codec(with = Rest)]
    pub batch: Bytes,
}

impl fmt::Display for ExpectedVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("any version"),
            Self::NoStream => f.write_str("no stream"),
            Self::Exists => f.write_str("a stream"),
            Self::SoftDeleted => f.write_str("a deleted stream"),
            Self::Exact(version) => write!(f, "version {version}"),
            Self::Imported(version) => write!(f, "a version below {version}"),
        }
    }
}

impl fmt::Display for ActualVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("it does not exist"),
            Self::At(version) => write!(f, "it is at version {version}"),
            Self::SoftDeleted(version) => write!(f, "it is deleted, its last version was {version}"),
            Self::Tombstoned => f.write_str("it was permanently deleted"),
        }
    }
}

impl EstimatedSize for AppendEvents {
    fn bytes(&self) -> usize {
        const STREAM_BYTES: usize = 32;
        let streams: usize = self.streams.iter().map(|stream| stream.name.len() + STREAM_BYTES).sum();
        let terms =
            |item: &TermQuery| item.types.iter().chain(&item.tags).map(|term| term.len() + 8).sum::<usize>() + 8;
        let condition: usize = self.condition.iter().flat_map(|condition| &condition.items).map(terms).sum();
        let batches: usize = self.batches.iter().map(|batch| batch.batch.len() + STREAM_BYTES).sum();
        streams + condition + batches
    }
}

impl EstimatedSize for IndexRecords {
    fn bytes(&self) -> usize {
        self.batch.len() + 36
    }
}

/// The position plus one, or 0 for `None`.
struct NextPosition;

impl Layout<Option<Position>> for NextPosition {
    fn write(after: &Option<Position>, out: &mut Writer) {
        out.u64(after.map_or(0, |after| after.0.saturating_add(1)));
    }

    fn read(from: &mut Reader) -> Result<Option<Position>, DecodeError> {
        Ok(from.u64()?.checked_sub(1).map(Position))
    }
}

/// A list of the partitions and lengths of the batches, then their bytes.
struct LengthsFirst;

impl Layout<Vec<EventBatch>> for LengthsFirst {
    fn write(batches: &Vec<EventBatch>, out: &mut Writer) {
        out.count(batches.len());
        for batch in batches {
            out.put(&batch.partition);
            out.count(batch.batch.len());
        }
        batches.iter().for_each(|batch| out.rest(batch.batch.clone()));
    }

    fn read(from: &mut Reader) -> Result<Vec<EventBatch>, DecodeError> {
        let lengths: Vec<(PartitionId, u32)> = from.get()?;
        let mut batches = Vec::with_capacity(lengths.len());
        for (partition, length) in lengths {
            batches.push(EventBatch { partition, batch: from.take(length as usize)? });
        }
        Ok(batches)
    }
}
