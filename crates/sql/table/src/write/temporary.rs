//! Stores the rows of a session's temporary tables.
//!
//! A temporary table is written like any other, so its rows are records in a [`Writes`], the buffer of a transaction.
//! But that buffer is never committed to the log: it lives as long as the table. A table is found by the name of its
//! topic, which exists only here.
//!
//! Updates and deletions only append records. So when the buffer has doubled, the table is *rewritten* with only the
//! records that still determine rows.
//!
//! Invariant: a table that the open transaction has changed is not rewritten, because a rollback refers to its bytes.
//!
//! The `Writes` of a table has one entry in `topics`. Its `batches` are byte ranges of the buffer, and `keys` maps the
//! hash of each key to the numbers of its last batch and record. In a table without a key, `DELETE` appends a
//! *removal*, a record with the whole old row. `writes.reads` has the topics from which the rows were copied. If an
//! erasure, which removes the data of a person, changes one of them, the rows may no longer be read.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use daybook_catalog::Topic;
use daybook_command::DerivedFrom;
use daybook_handle::Erasures;
use daybook_record::{BatchBuilder, Compression, Record};
use daybook_text::{SqlError, sqlstate};
use daybook_types::PartitionIndex;

use crate::is_removal;
use crate::write::buffer::Buffer;
use crate::write::error::{check_interruption, internal};
use crate::write::writes::{BATCH_BYTES, keys_of};
use crate::write::{KeyHash, Reads, Savepoint, Writes};

/// A table is rewritten when it has grown to twice its last size, plus this.
const GROWTH_BYTES_MIN: usize = 256 * 1024;
/// An entry of the map of keys, or of the list of batches, with the unused capacity.
const ENTRY_BYTES: usize = 48;

/// All tables of one session.
#[derive(Debug, Default)]
pub struct TemporaryRows {
    /// The contents of the tables. `TRUNCATE` adds a new version with the same topic. The last one counts, and the
    /// others remain for a rollback.
    versions: Vec<Version>,
    /// How many of `versions` existed when the transaction began.
    committed: usize,
    /// For each change of the transaction: the index of its version, and the state before it.
    undo: Vec<(usize, Savepoint)>,
}

/// A state of the temporary tables to which a transaction can roll back. The default is the start of the transaction.
#[derive(Clone, Copy, Debug, Default)]
pub struct TemporarySavepoint {
    new_versions: usize,
    changes: usize,
}

/// A table since its creation or its last truncation.
#[derive(Debug)]
struct Version {
    topic: Arc<Topic>,
    /// Has only `topic`.
    writes: Writes,
    is_keyed: bool,
    may_have_garbage: bool,
    /// The size after the last rewrite.
    rewritten_bytes: usize,
    /// Set if a rollback has failed, or an erasure has discarded the rows.
    failure: Option<SqlError>,
}

impl TemporaryRows {
    /// Adds an empty table. The bytes of its records are part of `total_bytes` until neither the table nor a cursor
    /// needs them.
    pub fn create(&mut self, topic: Topic, is_keyed: bool, directory: PathBuf, total_bytes: Arc<AtomicUsize>) {
        self.versions.push(Version::new(Arc::new(topic), is_keyed, Buffer::counted(directory, total_bytes)));
    }

    pub fn truncate(&mut self, topic: &str) -> Result<(), SqlError> {
        let empty = self.versions[self.index(topic)?].empty();
        self.versions.push(empty);
        Ok(())
    }

    /// The records of a table, for reading. Fails if the rows can include data that was erased after they were copied.
    pub fn get(&self, topic: &str, erasures: &Erasures) -> Result<&Writes, SqlError> {
        let Version { writes, failure, .. } = &self.versions[self.index(topic)?];
        if writes.reads.check(erasures).is_err() {
            return Err(erased());
        }
        failure.clone().map_or(Ok(writes), Err)
    }

    /// Frees the rows for which [`Self::get`] fails after these erasures, and those that a rollback would restore.
    pub fn discard_erased(&mut self, erasures: &Erasures) {
        for version in self.versions.iter_mut().filter(|version| version.writes.reads.check(erasures).is_err()) {
            version.writes.buffer.lock().discard();
            let mut empty = Version { failure: Some(erased()), ..version.empty() };
            empty.writes.reads = std::mem::take(&mut version.writes.reads);
            *version = empty;
        }
    }

    /// The records of a table, for writing. What the caller appends is part of the open transaction.
    pub fn get_mut(&mut self, topic: &str) -> Result<&mut Writes, SqlError> {
        let at = self.index(topic)?;
        let version = &mut self.versions[at];
        version.failure.clone().map_or(Ok(()), Err)?;
        version.may_have_garbage |= version.is_keyed || !version.writes.topics[0].removed.hashes.is_empty();
        self.undo.push((at, version.writes.savepoint()));
        Ok(&mut version.writes)
    }

    /// Replaces the temporary tables in `from` by the topics that their rows were copied from. Returns those reads.
    pub fn trace(&self, from: &mut DerivedFrom) -> Reads {
        let mut reads = Reads::default();
        let read = Vec::from_iter(from.iter().filter_map(|(topic, ..)| self.index(topic).ok()));
        for Version { topic, writes, .. } in read.into_iter().map(|at| &self.versions[at]) {
            from.retain(|name| name != topic.name.as_str());
            if let Some(origins) = writes.reads.copied_into(topic.name.as_str()) {
                from.add_all(origins);
            }
            reads.add_topics_of(&writes.reads);
        }
        reads
    }

    pub fn savepoint(&self) -> TemporarySavepoint {
        TemporarySavepoint { new_versions: self.versions.len() - self.committed, changes: self.undo.len() }
    }

    pub fn roll_back(&mut self, to: TemporarySavepoint) {
        self.versions.truncate(self.committed + to.new_versions);

        // For each version, the first entry after the savepoint has the state to restore.
        let mut restored = BTreeSet::new();
        for (at, before) in self.undo.split_off(to.changes) {
            if let Some(version) = self.versions.get_mut(at).filter(|_| restored.insert(at)) {
                version.may_have_garbage = true;
                version.failure = version.writes.roll_back(before).err().or(version.failure.take());
            }
        }
    }

    /// Ends the transaction. Only the tables with the given `topics` remain.
    pub fn commit(&mut self, mut topics: BTreeSet<&str>) {
        // Only the last version of each table remains. After the reversal, it is the one that takes the name out of
        // `topics`.
        self.versions.reverse();
        self.versions.retain(|version| topics.remove(version.topic.name.as_str()));
        self.committed = self.versions.len();
        self.undo = Vec::new();
    }

    /// Whether [`Self::remove_garbage`] has work. If `is_full`, even a small gain counts.
    pub fn has_garbage(&self, is_full: bool) -> bool {
        (0..self.committed).any(|at| self.should_rewrite(at, is_full))
    }

    /// Frees the space of the rows that were replaced, deleted or rolled back. Blocks.
    pub fn remove_garbage(&mut self, is_full: bool) -> Result<(), SqlError> {
        for at in 0..self.committed {
            if self.should_rewrite(at, is_full) {
                let mut rewritten = self.versions[at].rewritten()?;
                rewritten.writes.reads = std::mem::take(&mut self.versions[at].writes.reads);
                self.versions[at] = rewritten;
            }
        }
        Ok(())
    }

    /// Estimates the memory of all tables: their buffered records, their keys and what a rollback needs.
    pub fn memory_bytes(&self) -> usize {
        let of_version = |Version { writes, .. }: &Version| {
            let entries: usize =
                writes.topics.iter().map(|own| own.keys.len() + own.removed.hashes.len() + own.batches.len()).sum();
            entries * ENTRY_BYTES + writes.buffer.lock().memory_bytes()
        };
        self.versions.iter().map(of_version).sum::<usize>() + self.undo.len() * ENTRY_BYTES
    }

    fn should_rewrite(&self, at: usize, is_full: bool) -> bool {
        let Version { writes, may_have_garbage, rewritten_bytes, failure, .. } = &self.versions[at];
        *may_have_garbage
            && failure.is_none()
            && (is_full || writes.buffer.lock().end() > 2 * rewritten_bytes + GROWTH_BYTES_MIN)
            && self.undo.iter().all(|(changed, _)| *changed != at)
    }

    fn index(&self, topic: &str) -> Result<usize, SqlError> {
        let found = self.versions.iter().rposition(|version| version.topic.name.as_str() == topic);
        found.ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_TABLE, "the temporary table has been dropped"))
    }
}

impl Version {
    fn new(topic: Arc<Topic>, is_keyed: bool, buffer: Buffer) -> Self {
        let mut writes = Writes::with_buffer(buffer);
        writes.create_topic(Topic::clone(&topic));
        Self { topic, writes, is_keyed, may_have_garbage: false, rewritten_bytes: 0, failure: None }
    }

    fn empty(&self) -> Self {
        Self::new(Arc::clone(&self.topic), self.is_keyed, self.writes.buffer.lock().empty())
    }

    /// A version with only the records that determine rows.
    fn rewritten(&self) -> Result<Self, SqlError> {
        let old = &self.writes.topics[0];
        let mut buffer = self.writes.buffer.lock().empty();
        let mut batches = Vec::new();
        let mut open = BatchBuilder::new(Compression::None);
        let mut pairs = self.cancelled_records()?;
        let mut is_cancelled = |record: &Record| {
            let count = pairs.get_mut(&(value_hash(record), is_removal(record))).filter(|count| **count > 0);
            count.map(|count| *count -= 1).is_some()
        };

        for ((_, range), batch) in old.batches.iter().zip(0_u32..) {
            check_interruption()?;
            let records = self.writes.buffer.lock().records(range)?;
            for (record, number) in records.iter().zip(0_u32..) {
                let is_last = |key: &[u8]| old.keys.get(&KeyHash::of(key)) == Some(&(batch, number));
                let is_kept = match &record.key {
                    Some(key) if self.is_keyed => record.value.is_some() && is_last(key),
                    _ => !is_cancelled(record),
                };
                if is_kept {
                    open.push_record(record);
                }
            }

            let is_end = batch as usize + 1 == old.batches.len();
            if !open.is_empty() && (is_end || open.bytes() >= BATCH_BYTES / 2) {
                let full = std::mem::replace(&mut open, BatchBuilder::new(Compression::None));
                batches.push((PartitionIndex(0), buffer.push(full.build().map_err(internal)?)?));
            }
        }

        let keys = if self.is_keyed { keys_of(&buffer, &batches)? } else { Default::default() };
        let rewritten_bytes = buffer.end();
        let mut new = Self { rewritten_bytes, ..Self::new(Arc::clone(&self.topic), self.is_keyed, buffer) };
        new.writes.topics[0].batches = batches;
        new.writes.topics[0].keys = keys;
        Ok(new)
    }

    /// For a table without a key: how many records add, or remove, a row that a record with the same bytes removes, or adds.
    fn cancelled_records(&self) -> Result<HashMap<(KeyHash, bool), usize>, SqlError> {
        let mut removed = HashMap::<KeyHash, usize>::new();
        let mut pairs = HashMap::new();
        for (_, range) in self.writes.topics[0].batches.iter().rev().filter(|_| !self.is_keyed) {
            check_interruption()?;
            let records = self.writes.buffer.lock().records(range)?;
            for record in records.iter().rev() {
                let hash = value_hash(record);
                if is_removal(record) {
                    *removed.entry(hash).or_default() += 1;
                } else if let Some(count) = removed.get_mut(&hash).filter(|count| **count > 0) {
                    *count -= 1;
                    *pairs.entry((hash, true)).or_default() += 1;
                    *pairs.entry((hash, false)).or_default() += 1;
                }
            }
        }
        Ok(pairs)
    }
}

fn value_hash(record: &Record) -> KeyHash {
    KeyHash::of(record.value.as_deref().unwrap_or_default())
}

pub(crate) fn erased() -> SqlError {
    let message = "a temporary table had rows from a topic that an erasure has changed since";
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("TRUNCATE or DROP the temporary table, and fill it again")
}
