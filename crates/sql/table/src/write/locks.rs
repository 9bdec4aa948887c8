//! Remembers the rows that a transaction has read with `FOR UPDATE` or `FOR SHARE`.
//!
//! Such a lock makes no other transaction wait, and writes no record. Instead, the later of two conflicting commits
//! fails with SQLSTATE 40001. The commit compares the locked keys with the records after its snapshot, as it does for
//! written keys. It also sends their hashes to the log, where apply compares them with the locks of other transactions.
//!
//! *Apply* is the code that executes the entries of the log in order, on every member.
//!
//! This file extends `Writes` (`writes.rs`), which buffers the records of one open SQL transaction until its commit.
//! Statements append to its list `locks`, which a rollback to a savepoint shortens. The commit groups that list into
//! `locked`. Each group is a `TopicWrites`, the type that has the written keys of a topic, so that the same code can
//! compare both with concurrent records.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, RecordBatch};
use daybook_catalog::Topic;
use daybook_text::{SqlError, sqlstate};
use daybook_types::TopicId;

use crate::write::writes::{Start, TopicWrites, check_writable, topic_of};
use crate::write::{KeyHash, WritableTable, Writes};

/// The most rows that one transaction can lock. The entry of its commit has four bytes for each.
const LOCKED_ROWS_MAX: usize = 1_000_000;

/// Some rows that one statement has locked.
#[derive(Debug)]
pub(crate) struct Lock {
    topic: Arc<Topic>,
    table: Arc<WritableTable>,
    keys: Vec<Bytes>,
    is_exclusive: bool,
    /// The number of rows in this lock and in all earlier ones of the transaction.
    total_rows: usize,
}

/// All rows of one topic that are locked in one mode.
#[derive(Debug)]
pub(crate) struct LockedKeys {
    /// It has keys, but no records.
    pub rows: TopicWrites,
    pub is_exclusive: bool,
}

impl Writes {
    /// Locks rows of `table`. `key` has one array for each column of the table's key, without NULL.
    pub fn lock_rows(
        &mut self,
        table: &Arc<WritableTable>,
        key: &[ArrayRef],
        is_exclusive: bool,
    ) -> Result<(), SqlError> {
        self.lock_keys(table, table.keys(key)?.keys(), is_exclusive)
    }

    /// Locks exclusively those of `rows` that the transaction has not written. They have all columns of `table`.
    pub fn lock_unwritten_rows(&mut self, table: &Arc<WritableTable>, rows: &RecordBatch) -> Result<(), SqlError> {
        let mut keys = table.deletions(rows)?.keys();
        keys.retain(|key| !self.has_written(&table.definition.topic, &KeyHash::of(key)));
        self.lock_keys(table, keys, true)
    }

    fn lock_keys(&mut self, table: &Arc<WritableTable>, keys: Vec<Bytes>, is_exclusive: bool) -> Result<(), SqlError> {
        // No other transaction can see a table that this one has created.
        if self.stored_topic(table)?.is_none() {
            return Ok(());
        }
        let topic = topic_of(table)?;
        check_writable(&topic, table)?;

        let total_rows = self.locks.last().map_or(0, |last| last.total_rows) + keys.len();
        if total_rows > LOCKED_ROWS_MAX {
            let message = format!("a transaction can lock at most {LOCKED_ROWS_MAX} rows");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
        }
        if !keys.is_empty() {
            self.locks.push(Lock { topic, table: Arc::clone(table), keys, is_exclusive, total_rows });
        }
        Ok(())
    }

    /// Locks a key of `topic` exclusively. It need not have a record.
    pub(crate) fn lock_key(&mut self, topic: Arc<Topic>, table: &Arc<WritableTable>, key: Bytes) {
        let total_rows = self.locks.last().map_or(0, |last| last.total_rows) + 1;
        self.locks.push(Lock { topic, table: Arc::clone(table), keys: vec![key], is_exclusive: true, total_rows });
    }

    /// Releases the locks if the transaction has written nothing. The session calls it for an implicit transaction,
    /// whose client has had no time to act on its locks.
    pub fn release_locks_if_unwritten(&mut self) {
        if self.topics.is_empty() {
            self.locks.clear();
        }
    }

    /// Prepares the locks for the commit, which deletes the topics `deleted`. A written row needs no lock, because its
    /// record conflicts with everything that a lock conflicts with.
    pub(crate) fn combine_locks(&mut self, deleted: &[TopicId]) -> Result<(), SqlError> {
        for Lock { topic, table, mut keys, is_exclusive, .. } in std::mem::take(&mut self.locks) {
            keys.retain(|key| !self.has_written(topic.name.as_str(), &KeyHash::of(key)));
            if keys.is_empty() || deleted.contains(&topic.id) {
                continue;
            }

            let is_same = |known: &LockedKeys| known.rows.topic.id == topic.id && known.is_exclusive == is_exclusive;
            let at = self.locked.iter().position(is_same).unwrap_or(self.locked.len());
            if at == self.locked.len() {
                self.locked.push(LockedKeys { rows: TopicWrites::new(topic, Start::Existing), is_exclusive });
            }

            let rows = &mut self.locked[at].rows;
            // The value would be the position of the key's record, but a lock has none. `identities` also finds the
            // records of producers that spell the key in another way.
            rows.keys.extend(keys.iter().map(|key| (KeyHash::of(key), (0, 0))));
            rows.identities.add(&table, keys.into_iter())?;
        }
        Ok(())
    }
}
