//! The command that commits a SQL transaction: its records, topics and definitions become visible at one LSN, or not at
//! all. A *definition* is a stored `CREATE` statement, such as that of a table or a view.
//!
//! Transactions take no locks while they run. Instead, the command has *conditions*, such as "no record after offset 40
//! has one of the keys that I write". Apply refuses the commit if a concurrent writer has violated one. The records of
//! a large transaction are written earlier, in a Kafka transaction that this command ends.
//!
//! The keys are not compared in apply. The session compares them up to `checked_to` before it proposes the command, and
//! sends their hashes for the records that arrive meanwhile. A *reservation* gives one transaction its topics for a
//! short time, so that it can succeed against frequent writers. A *derivation* notes from which topics the written data
//! comes, so that an erasure can follow it.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::codec::{Codec, Each, ToEnd};
use daybook_types::{Lsn, Offset, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::append::SizedBatch;
use crate::declare::EstimatedSize;
use crate::{
    AppendBatch, AppendRefusal, ChangeDefinitions, CreateTopic, DefinitionRefusal, EndTransaction, NoteDerivation,
    TopicRefusal, TransactionRefusal, WatermarkId,
};

/// The transactional ids under which SQL writes large transactions begin with this. Apply recognizes SQL by it, so
/// clients cannot use such an id.
pub const SQL_TRANSACTION_PREFIX: &str = "daybook.sql.";

/// Commits a SQL transaction. It is applied completely or not at all, in the order of its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct CommitWrites {
    pub conditions: Vec<KeysUnchanged>,
    /// Ends a transaction that contains the records of earlier commands.
    pub end: Option<EndTransaction>,
    pub delete_topics: Vec<TopicId>,
    /// If the id exists, that topic keeps its records and takes the name.
    pub create_topics: Vec<CreateTopic>,
    /// The topics that lose all records from before this transaction.
    pub truncate_topics: Vec<TopicId>,
    /// The records that this command appends. Their batches have no producer ids.
    #[codec(with = Each<SizedBatch>)]
    pub batches: Vec<AppendBatch>,
    pub definitions: Option<ChangeDefinitions>,
    /// The topics from which the records were computed, each with an entry that was applied before it was read. After a
    /// later erasure in one of them, the command is refused.
    pub reads: Vec<(TopicId, Lsn)>,
    pub derivations: Vec<NoteDerivation>,
    pub locks: Vec<LockedRows>,
    pub reservation: Option<ReserveTopics>,
    /// For each table with a *watermark*, the time before which it accepts no more rows: the earliest event time of its
    /// new rows in microseconds. The command is refused if that is before the watermark.
    pub event_times: Vec<(WatermarkId, i64)>,
    /// The topics in which the transaction has already written all its records, with earlier commands and before
    /// `checked_to`. A later record of a Kafka producer follows them and replaces them anyway, so in these topics only
    /// the records of SQL transactions are a conflict.
    #[codec(with = ToEnd)]
    pub staged_topics: Vec<TopicId>,
}

/// Requires that no record after `checked_to` has one of the keys that the transaction writes.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct KeysUnchanged {
    pub topic: TopicId,
    /// For each partition, the offset up to which the proposer has compared the keys.
    pub checked_to: Vec<Offset>,
    /// The hashes of all those keys. If empty, any later record is a conflict.
    pub hashes: Vec<u32>,
    /// The snapshot of the transaction, if it changes or locks these rows. No later entry may have locked one of them.
    pub unlocked_since: Option<Lsn>,
}

/// The rows that a transaction has read with `FOR UPDATE` or `FOR SHARE`, and has not written.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct LockedRows {
    /// After `checked_to`, only the records of SQL transactions are a conflict.
    pub keys: KeysUnchanged,
    /// Otherwise the lock does not conflict with another shared lock.
    pub is_exclusive: bool,
}

/// Refuses the commits of other owners that have conditions or locks in `topics`.
///
/// A command that has only this field begins, extends or ends a reservation. The commit of the owner has it without topics.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ReserveTopics {
    /// A random number.
    pub owner: u64,
    pub topics: Vec<TopicId>,
    /// From the time of the entry on. 0 ends the reservation.
    pub duration_ms: u16,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitRefusal {
    #[error("the latest records of topic {topic} can conflict with the transaction")]
    Unchecked { topic: TopicId },
    #[error("topic {topic} is internal, is an event topic, or cannot be trimmed")]
    NotWritable { topic: TopicId },
    #[error("an erasure has changed topic {topic} since the transaction read it")]
    Erased { topic: TopicId },
    #[error("a concurrent transaction has locked rows of topic {topic}")]
    Locked { topic: TopicId },
    #[error("another statement has reserved topic {topic}")]
    Reserved { topic: TopicId },
    #[error("a row for topic {} is before its watermark", .watermark.topic)]
    Late { watermark: WatermarkId, watermark_us: i64 },
    #[error(transparent)]
    Topic(#[from] TopicRefusal),
    #[error(transparent)]
    Append(#[from] AppendRefusal),
    #[error(transparent)]
    Definition(#[from] DefinitionRefusal),
    #[error(transparent)]
    Transaction(#[from] TransactionRefusal),
}

impl EstimatedSize for CommitWrites {
    fn bytes(&self) -> usize {
        fn of<'a, T: EstimatedSize + 'a>(parts: impl IntoIterator<Item = &'a T>) -> usize {
            const HEAD_BYTES: usize = 24;
            parts.into_iter().map(|part| HEAD_BYTES + part.bytes()).sum()
        }

        let ids = self.delete_topics.len() + self.truncate_topics.len() + self.staged_topics.len();
        let topics = of(&self.create_topics) + 16 * ids;
        let reads = 24 * self.reads.len() + of(&self.derivations);
        let reserved = self.reservation.as_ref().map_or(0, |reservation| 16 * reservation.topics.len());
        let conditions = of(&self.conditions) + of(self.locks.iter().map(|locked| &locked.keys));
        let conditions = conditions + reserved + 40 * self.event_times.len();
        conditions + of(&self.end) + topics + of(&self.batches) + of(&self.definitions) + reads
    }
}

impl EstimatedSize for KeysUnchanged {
    fn bytes(&self) -> usize {
        8 * self.checked_to.len() + 4 * self.hashes.len()
    }
}
