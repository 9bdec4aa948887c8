//! A source's next step. Its data and progress are in one command, so they are stored atomically.

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{PartitionId, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;
use crate::{AppendBatch, AppendEvents, EndTransaction, EventsAppended, EventsRefusal, TransactionRefusal};

/// Followed by the name of a source, this is the transactional id under which it writes large transactions. Apply
/// recognizes the source by it, so clients cannot use such an id.
pub const SOURCE_TRANSACTION_PREFIX: &str = "daybook.source.";

/// Applied atomically, except that streams can refuse individual events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdvanceSource {
    /// Name of the source's definition.
    pub source: String,
    /// One more than the last accepted step; the first is 1. A late or repeated step has no effect.
    pub step: u64,
    /// The source's progress, interpreted only by its engine.
    pub progress: Bytes,
    /// Ends a transaction that contains the records of earlier commands.
    pub end: Option<EndTransaction>,
    pub batches: Vec<AppendBatch>,
    /// Each is accepted or refused separately.
    pub events: Vec<AppendEvents>,
}

/// A step at which the copy of a table begins or ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvanceCopies {
    /// The topics that have all rows of their tables from this step on.
    pub complete: Vec<String>,
    /// The topics of its other tables. Only this source can write to these and to the complete ones.
    pub copying: Vec<String>,
    pub step: AdvanceSource,
}

/// The outcomes of a step's events, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advanced {
    pub events: Vec<Result<EventsAppended, EventsRefusal>>,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdvanceRefusal {
    #[error("source \"{source_name}\" does not exist")]
    UnknownSource { source_name: String },
    #[error("step {step} does not follow {last}, the last one of the source")]
    OutOfStep { step: u64, last: u64 },
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error("the stream index of topic {topic} is being built")]
    Indexing { topic: TopicId },
    #[error("topic {topic} has no stream index")]
    NotEventTopic { topic: TopicId },
    #[error(transparent)]
    Transaction(#[from] TransactionRefusal),
    #[error(transparent)]
    ReadOnly(#[from] crate::ReadOnlyTopic),
}

/// Why a writer other than its source cannot change a topic.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadOnlyTopic {
    #[error("topic {topic} is a read-only mirror; write to the original, or run ALTER SOURCE {source_name} PROMOTE")]
    Mirrored { topic: TopicName, source_name: String },
    #[error(
        "topic {topic} is read-only, because source {source_name} captures a table into it; change the table in its \
         database, or use another topic"
    )]
    Captured { topic: TopicName, source_name: String },
}

impl Body for AdvanceSource {
    fn write(&self, out: &mut Writer) {
        out.text(&self.source);
        out.u64(self.step);
        out.bytes(&self.progress);
        out.u8(self.end.is_some().into());
        if let Some(end) = &self.end {
            end.write(out);
        }
        out.count(self.batches.len());
        for append in &self.batches {
            out.partition(append.partition);
            out.count(append.batch.len());
            out.rest(append.batch.clone());
        }
        out.count(self.events.len());
        self.events.iter().for_each(|events| out.sized(|out| events.write(out)));
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let (source, step, progress) = (from.text()?, from.u64()?, from.slice()?);
        let end = match from.u8()? {
            0 => None,
            1 => Some(EndTransaction::read(from)?),
            _ => return Err(DecodeError::Malformed),
        };
        let batches = from.list(|from| Ok(AppendBatch { partition: from.partition()?, batch: from.slice()? }))?;
        let events = from.list(|from| {
            let inner = &mut Reader::new(from.slice()?);
            let events = AppendEvents::read(inner)?;
            if inner.is_at_end() { Ok(events) } else { Err(DecodeError::Malformed) }
        })?;
        Ok(Self { source, step, progress, end, batches, events })
    }

    fn bytes(&self) -> usize {
        const BATCH_HEAD_BYTES: usize = 24;
        let batches: usize = self.batches.iter().map(|append| append.batch.len() + BATCH_HEAD_BYTES).sum();
        let events: usize = self.events.iter().map(AppendEvents::bytes).sum();
        let end = self.end.as_ref().map_or(0, EndTransaction::bytes);
        self.source.len() + self.progress.len() + end + batches + events
    }
}

impl Body for AdvanceCopies {
    fn write(&self, out: &mut Writer) {
        for topics in [&self.complete, &self.copying] {
            out.count(topics.len());
            topics.iter().for_each(|topic| out.text(topic));
        }
        self.step.write(out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            complete: from.list(Reader::text)?,
            copying: from.list(Reader::text)?,
            step: AdvanceSource::read(from)?,
        })
    }

    fn bytes(&self) -> usize {
        self.complete.iter().chain(&self.copying).map(String::len).sum::<usize>() + self.step.bytes()
    }
}
