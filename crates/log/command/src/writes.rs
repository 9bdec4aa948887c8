//! The commit of a SQL transaction: its definitions, topics and records in one step (decision 85).

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{Lsn, Offset, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;
use crate::{
    AppendBatch, AppendRefusal, ChangeDefinitions, CreateTopic, DefinitionRefusal, EndTransaction, NoteDerivation,
    TopicRefusal, TransactionRefusal,
};

/// Applied completely or not at all, in the order of its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommitWrites {
    pub conditions: Vec<KeysUnchanged>,
    /// Ends a transaction that contains the records of earlier commands.
    pub end: Option<EndTransaction>,
    pub delete_topics: Vec<TopicId>,
    /// If the id exists, that topic keeps its records and takes the name.
    pub create_topics: Vec<CreateTopic>,
    /// Loses the records from before this transaction.
    pub truncate_topics: Vec<TopicId>,
    /// Without producer ids.
    pub batches: Vec<AppendBatch>,
    pub definitions: Option<ChangeDefinitions>,
    /// The topics from which the records were computed, each with an entry that was applied before it was read. After a
    /// later erasure in one of them, the command is refused.
    pub reads: Vec<(TopicId, Lsn)>,
    pub derivations: Vec<NoteDerivation>,
}

/// Requires that no record after `checked_to` has one of the keys that the transaction writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysUnchanged {
    pub topic: TopicId,
    /// For each partition, the offset up to which the proposer has compared the keys.
    pub checked_to: Vec<Offset>,
    /// The hashes of all those keys. If empty, any later record is a conflict.
    pub hashes: Vec<u32>,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitRefusal {
    #[error("the latest records of topic {topic} can conflict with the transaction")]
    Unchecked { topic: TopicId },
    #[error("topic {topic} is internal, is an event topic, or cannot be trimmed")]
    NotWritable { topic: TopicId },
    #[error("an erasure has changed topic {topic} since the transaction read it")]
    Erased { topic: TopicId },
    #[error(transparent)]
    Topic(#[from] TopicRefusal),
    #[error(transparent)]
    Append(#[from] AppendRefusal),
    #[error(transparent)]
    Definition(#[from] DefinitionRefusal),
    #[error(transparent)]
    Transaction(#[from] TransactionRefusal),
}

impl Body for CommitWrites {
    fn write(&self, out: &mut Writer) {
        out.count(self.conditions.len());
        self.conditions.iter().for_each(|condition| condition.write(out));
        out.bool(self.end.is_some());
        self.end.iter().for_each(|end| end.write(out));

        out.count(self.delete_topics.len());
        self.delete_topics.iter().for_each(|topic| out.topic(*topic));
        out.count(self.create_topics.len());
        self.create_topics.iter().for_each(|create| create.write(out));
        out.count(self.truncate_topics.len());
        self.truncate_topics.iter().for_each(|topic| out.topic(*topic));

        out.count(self.batches.len());
        for append in &self.batches {
            out.partition(append.partition);
            out.count(append.batch.len());
            out.rest(append.batch.clone());
        }

        out.bool(self.definitions.is_some());
        self.definitions.iter().for_each(|definitions| definitions.write(out));

        out.count(self.reads.len());
        for (topic, read_at) in &self.reads {
            out.topic(*topic);
            out.u64(read_at.0);
        }
        out.count(self.derivations.len());
        self.derivations.iter().for_each(|derivation| derivation.write(out));
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            conditions: from.list(KeysUnchanged::read)?,
            end: from.bool()?.then(|| EndTransaction::read(from)).transpose()?,
            delete_topics: from.list(Reader::topic)?,
            create_topics: from.list(CreateTopic::read)?,
            truncate_topics: from.list(Reader::topic)?,
            batches: from.list(|from| Ok(AppendBatch { partition: from.partition()?, batch: from.slice()? }))?,
            definitions: from.bool()?.then(|| ChangeDefinitions::read(from)).transpose()?,
            reads: from.list(|from| Ok((from.topic()?, Lsn(from.u64()?))))?,
            derivations: from.list(NoteDerivation::read)?,
        })
    }

    fn bytes(&self) -> usize {
        fn of<'a, T: Body + 'a>(parts: impl IntoIterator<Item = &'a T>) -> usize {
            const HEAD_BYTES: usize = 24;
            parts.into_iter().map(|part| HEAD_BYTES + part.bytes()).sum()
        }

        let topics = of(&self.create_topics) + 16 * (self.delete_topics.len() + self.truncate_topics.len());
        let reads = 24 * self.reads.len() + of(&self.derivations);
        of(&self.conditions) + of(&self.end) + topics + of(&self.batches) + of(&self.definitions) + reads
    }
}

impl Body for KeysUnchanged {
    fn write(&self, out: &mut Writer) {
        out.topic(self.topic);
        out.count(self.checked_to.len());
        self.checked_to.iter().for_each(|offset| out.i64(offset.0));
        out.count(self.hashes.len());
        self.hashes.iter().for_each(|hash| out.u32(*hash));
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let (topic, checked_to) = (from.topic()?, from.list(|from| from.i64().map(Offset))?);
        Ok(Self { topic, checked_to, hashes: from.list(Reader::u32)? })
    }

    fn bytes(&self) -> usize {
        8 * self.checked_to.len() + 4 * self.hashes.len()
    }
}
