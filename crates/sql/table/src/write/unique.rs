//! Keeps two concurrent transactions from writing the same value into a unique index.
//!
//! A statement looks up each new value among the stored rows, but it cannot see the rows of other open transactions. So
//! a row *claims* a value when it is written with it. The commit decodes the records after its snapshot, and fails if
//! one of them has a claimed value. The claims also show a statement the values that its own transaction has written.
//!
//! `CREATE UNIQUE INDEX` has a similar problem. It collects the values of all rows at its snapshot in
//! [`ExistingValues`], and its commit adds the later rows to that set.
//!
//! Invariant: if a row of the transaction has claimed a value and still has it, that row is the last one that claimed
//! it.
//!
//! This file extends `Writes` (`writes.rs`), which buffers the records of one open SQL transaction until its commit.
//! Each entry of its `topics` has the hashes of the written `keys`, and the `UniqueValues` of that topic.
//! `replaced_claims` lists the claims that another row has overwritten, so that a rollback to a savepoint can restore
//! them. *Apply* executes the commit in the log, and compares only hashes.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::Offset;
use parking_lot::Mutex;

use crate::UNCOMMITTED_OFFSET;
use crate::write::error::conflict;
use crate::write::key_map::KeyMap;
use crate::write::{Encoded, KeyHash, WritableTable, Writes};

/// The indexed values of a unique index.
pub trait UniqueKey: Debug + Send + Sync {
    /// Identifies the index. It is the same for all sessions and members, and differs for indexes with other parts.
    fn id(&self) -> &[u8];

    /// For each row, a hash of the id and the values. `None` if a value is NULL.
    fn hashes(&self, rows: &RecordBatch) -> Result<Vec<Option<KeyHash>>, SqlError>;
}

/// The values that the rows of a table have in a new unique index, each with the key of its row.
#[derive(Debug, Default)]
pub struct ExistingValues(KeyMap<KeyHash>);

/// What a transaction has claimed in the unique indexes of one topic.
#[derive(Debug, Default)]
pub(crate) struct UniqueValues {
    indexes: Vec<TrackedIndex>,
    /// For each value, the key of the last row that has claimed it.
    pub claimed: KeyMap<Bytes>,
}

#[derive(Debug)]
struct TrackedIndex {
    table: Arc<WritableTable>,
    key: Arc<dyn UniqueKey>,
    /// Set if the transaction creates the index. The commit adds the rows that were written since the snapshot.
    existing: Option<Mutex<ExistingValues>>,
}

impl Writes {
    /// Records that `records` have these `values` in the unique index `key`. Call it after the `records` were pushed. A
    /// record that the transaction has not written claims nothing.
    pub fn claim(
        &mut self,
        table: &Arc<WritableTable>,
        key: Arc<dyn UniqueKey>,
        values: &[Option<KeyHash>],
        records: &Encoded,
    ) {
        let Some(at) = self.topics.iter().rposition(|writes| writes.topic.name.as_str() == table.definition.topic)
        else {
            return;
        };
        let writes = &mut self.topics[at];

        let is_tracked =
            |known: &TrackedIndex| known.key.id() == key.id() && known.table.definition == table.definition;
        if !writes.unique.indexes.iter().any(is_tracked) {
            writes.unique.indexes.push(TrackedIndex { table: Arc::clone(table), key, existing: None });
        }

        for ((value, key), hash) in values.iter().zip(records.keys()).zip(&records.hashes) {
            let Some(value) = value.filter(|_| writes.keys.get(hash).is_some()) else { continue };
            let earlier = writes.unique.claimed.get(&value).filter(|earlier| **earlier != key);
            self.replaced_claims.extend(earlier.map(|earlier| (at, value, earlier.clone())));
            writes.unique.claimed.insert(value, key);
        }
    }

    /// The key of the last row that has claimed `value`. That row can have another value now.
    pub fn claimant(&self, topic: &str, value: &KeyHash) -> Option<Bytes> {
        self.of_topic(topic)?.unique.claimed.get(value).cloned()
    }

    pub fn has_written(&self, topic: &str, key: &KeyHash) -> bool {
        self.of_topic(topic).is_some_and(|writes| writes.keys.get(key).is_some())
    }

    /// Registers a unique index that the transaction creates. The commit then fails if a row after the snapshot repeats
    /// a value.
    pub fn require_unique(
        &mut self,
        table: &Arc<WritableTable>,
        key: Arc<dyn UniqueKey>,
        existing: ExistingValues,
    ) -> Result<(), SqlError> {
        let writes = self.open(table)?;
        // This makes the commit read the records that other writers have appended since the snapshot.
        writes.is_contested = true;
        writes.unique.indexes.push(TrackedIndex { table: Arc::clone(table), key, existing: Some(existing.into()) });
        Ok(())
    }

    /// Undoes all but the first `kept` replacements of claims. Any other claim may remain, because callers verify it.
    pub(crate) fn restore_claims(&mut self, kept: usize) {
        for (at, value, key) in self.replaced_claims.drain(kept..).rev() {
            if let Some(writes) = self.topics.get_mut(at) {
                writes.unique.claimed.insert(value, key);
            }
        }
    }
}

impl ExistingValues {
    /// Records that the row with `key` has `value`. Returns false if a row with another key has the value.
    pub fn insert(&mut self, value: KeyHash, key: KeyHash) -> bool {
        let is_free = self.0.get(&value).is_none_or(|known| *known == key);
        if is_free {
            self.0.insert(value, key);
        }
        is_free
    }
}

impl UniqueValues {
    /// Whether the transaction creates a unique index. Its commit must then have seen all records, because apply cannot
    /// compare later records with the existing values.
    pub fn creates_index(&self) -> bool {
        self.indexes.iter().any(|index| index.existing.is_some())
    }

    /// Fails with SQLSTATE 40001 if one of these records of other writers has a value that the transaction relies on.
    pub fn check(&self, records: &[Record]) -> Result<(), SqlError> {
        if self.indexes.is_empty() || records.is_empty() {
            return Ok(());
        }

        let numbered = |(record, at): (&Record, i64)| Record { offset: Offset(at), ..record.clone() };
        let records = Vec::from_iter(records.iter().zip(UNCOMMITTED_OFFSET.0..).map(numbered));
        for TrackedIndex { table, key, existing } in &self.indexes {
            let rows = table.decode(&records)?.rows;
            // If the expression of the index fails for a row, that row was written before the index existed. The next
            // attempt reports the error, if the row still exists.
            let values = key.hashes(&rows).map_err(|_| conflict())?;

            // A deletion has only a key, so `deletions` serves here to compute the hashes of the keys.
            for (value, key) in values.into_iter().zip(table.deletions(&rows)?.hashes) {
                let Some(value) = value else { continue };
                let is_repeated = existing.as_ref().is_some_and(|existing| !existing.lock().insert(value, key));
                if is_repeated || self.claimed.get(&value).is_some() {
                    return Err(conflict());
                }
            }
        }
        Ok(())
    }
}
