//! The commands with which a source writes the changes that it has captured from a database.
//!
//! If the records and the position in the database were stored separately, a crash between the two would lose or repeat
//! changes. So one command, a *step*, has both. Steps are numbered, and apply accepts only the next one. A source that
//! was replaced, or that repeats a step, therefore writes nothing twice.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use bytes::Bytes;
use daybook_types::codec::{Codec, Each, Framed};
use daybook_types::{PartitionId, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::append::SizedBatch;
use crate::declare::EstimatedSize;
use crate::{AppendBatch, AppendEvents, EndTransaction, EventsAppended, EventsRefusal, TransactionRefusal};

/// Followed by the name of a source, this is the transactional id under which it writes large transactions. Apply
/// recognizes the source by it, so clients cannot use such an id.
pub const SOURCE_TRANSACTION_PREFIX: &str = "daybook.source.";

/// Stores one step of a source: its records and events, together with its new progress. The step is atomic, except that
/// streams can refuse individual events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct AdvanceSource {
    /// Name of the source's definition.
    pub source: String,
    /// One more than the last accepted step; the first is 1. A late or repeated step has no effect.
    pub step: u64,
    /// The source's progress, interpreted only by its engine.
    pub progress: Bytes,
    /// Ends a transaction that contains the records of earlier commands.
    pub end: Option<EndTransaction>,
    #[codec(with = Each<SizedBatch>)]
    pub batches: Vec<AppendBatch>,
    /// Each is accepted or refused separately.
    #[codec(with = Each<Framed>)]
    pub events: Vec<AppendEvents>,
}

/// A step at which the copy of a table begins or ends.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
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

/// Why a writer cannot change a topic that belongs to another one.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadOnlyTopic {
    #[error("topic {topic} is a read-only mirror; write to the original, or run ALTER SOURCE {source_name} PROMOTE")]
    Mirrored { topic: TopicName, source_name: String },
    #[error(
        "topic {topic} is read-only, because source {source_name} captures a table into it; change the table in its \
         database, or use another topic"
    )]
    Captured { topic: TopicName, source_name: String },
    #[error(
        "only SQL can write to topic {topic}, because it belongs to a table with a unique index or to a materialized view; \
         for a table, use INSERT or COPY, or drop the index"
    )]
    SqlOnly { topic: TopicName },
}

impl EstimatedSize for AdvanceSource {
    fn bytes(&self) -> usize {
        const BATCH_HEAD_BYTES: usize = 24;
        let batches: usize = self.batches.iter().map(|append| append.batch.len() + BATCH_HEAD_BYTES).sum();
        let events: usize = self.events.iter().map(AppendEvents::bytes).sum();
        let end = self.end.as_ref().map_or(0, EndTransaction::bytes);
        self.source.len() + self.progress.len() + end + batches + events
    }
}

impl EstimatedSize for AdvanceCopies {
    fn bytes(&self) -> usize {
        self.complete.iter().chain(&self.copying).map(String::len).sum::<usize>() + self.step.bytes()
    }
}
