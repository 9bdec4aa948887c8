//! Tracks the rows that a transaction removes from a table without a key.
//!
//! In such a table, `DELETE` writes a record with the whole old row, which removes one equal row. `UPDATE` writes such
//! a record and the new row. A row is therefore identified by the hash of all its values. [`OwnChanges`] uses these
//! hashes to hide the removed rows from the transaction's later queries. [`RemovedRows`] uses them to find conflicts at
//! the commit.
//!
//! Invariant: of two concurrent transactions that remove equal rows, at most one commits. So each committed removal
//! finds a row.
//!
//! This file extends `Writes` (`writes.rs`), which buffers the records of one open SQL transaction until its commit.
//! `open` returns its entry for the topic of a table. If that entry `is_contested`, the commit compares it with the
//! records that others have written since the snapshot. `WritableTable` converts between rows and records, and
//! `Uncommitted` gives a query the buffered records.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{BooleanArray, RecordBatch};
use datafusion::arrow::compute::filter_record_batch;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::{Offset, TimestampMs};

use crate::write::error::{RowError, check_interruption, conflict, internal};
use crate::write::key_map::KeyMap;
use crate::write::{Encoded, KeyHash, WritableTable, Writes};
use crate::{UNCOMMITTED_OFFSET, Uncommitted, is_removal};

/// What the commit compares with the removals of other transactions. A rollback to a savepoint leaves it as it is.
#[derive(Debug, Default)]
pub(crate) struct RemovedRows {
    /// The versions of the table whose rows `hashes` has.
    tables: Vec<Arc<WritableTable>>,
    pub hashes: KeyMap<()>,
}

/// Applies the records of a transaction to the committed rows of a table.
#[derive(Debug)]
pub struct OwnChanges {
    table: Arc<WritableTable>,
    records: Arc<dyn Uncommitted>,
    /// For each removed row, how many equal rows must still be omitted.
    removed: HashMap<KeyHash, usize>,
    next_batch: usize,
}

impl Writes {
    /// Appends `records`, which [`WritableTable::removals`] has made from `rows`.
    pub fn remove(
        &mut self,
        table: &Arc<WritableTable>,
        (rows, records): (&RecordBatch, &Encoded),
        time: TimestampMs,
    ) -> Result<(), RowError> {
        let writes = self.open(table)?;
        // The rows can be in a partition that was added after the first write of the transaction.
        if let Some(current) = table.shard.catalog().topic_by_id(writes.topic.id) {
            writes.topic = Arc::clone(current);
        }

        writes.is_contested = true;
        if !writes.removed.tables.iter().any(|known| known.definition == table.definition) {
            writes.removed.tables.push(Arc::clone(table));
        }
        writes.removed.hashes.extend(table.row_hashes(rows)?.into_iter().map(|hash| (hash, ())));
        self.push(table, records, &Vec::from_iter(0..rows.num_rows()), Vec::new(), time)
    }
}

impl RemovedRows {
    /// Fails with SQLSTATE 40001 if one of these records of other writers removes one of the rows.
    pub fn check(&self, records: &[Record]) -> Result<(), SqlError> {
        for table in &self.tables {
            let removed = table.row_hashes(&rows_of(table, records, true)?)?;
            if removed.iter().any(|hash| self.hashes.get(hash).is_some()) {
                return Err(conflict());
            }
        }
        Ok(())
    }
}

impl OwnChanges {
    /// Reads all `records` once. Blocks.
    pub fn read(table: Arc<WritableTable>, records: Arc<dyn Uncommitted>) -> Result<Self, SqlError> {
        let mut removed = HashMap::new();
        for batch in (0..).map_while(|number| records.batch(number)) {
            check_interruption()?;
            for hash in table.row_hashes(&rows_of(&table, &batch?.1, true)?)? {
                *removed.entry(hash).or_default() += 1;
            }
        }
        Ok(Self { table, records, removed, next_batch: 0 })
    }

    /// The next of the committed rows, without those that the transaction has removed.
    pub fn remaining(&mut self, rows: RecordBatch) -> Result<RecordBatch, SqlError> {
        if self.removed.is_empty() {
            return Ok(rows);
        }

        let mut is_kept = Vec::with_capacity(rows.num_rows());
        for hash in self.table.row_hashes(&rows)? {
            let count = self.removed.remove(&hash).unwrap_or_default();
            if count > 1 {
                self.removed.insert(hash, count - 1);
            }
            is_kept.push(count == 0);
        }
        filter_record_batch(&rows, &BooleanArray::from(is_kept)).map_err(internal)
    }

    /// The next of the rows that the transaction has added, and not removed again. `None` after the last one. Blocks.
    pub fn next_added(&mut self) -> Option<Result<RecordBatch, SqlError>> {
        let batch = self.records.batch(self.next_batch)?;
        self.next_batch += 1;
        let added = batch.and_then(|(_, records)| rows_of(&self.table, &records, false));
        Some(added.and_then(|rows| self.remaining(rows)))
    }
}

/// The rows that `records` remove, or else those that they add.
fn rows_of(table: &WritableTable, records: &[Record], are_removed: bool) -> Result<RecordBatch, SqlError> {
    let wanted = records.iter().filter(|record| is_removal(record) == are_removed);
    // A header marks a record as a removal. Without its headers, the record decodes like one that adds the row.
    let added = |(record, at): (&Record, i64)| Record { offset: Offset(at), headers: Vec::new(), ..record.clone() };
    let records = Vec::from_iter(wanted.zip(UNCOMMITTED_OFFSET.0..).map(added));
    if records.is_empty() {
        return Ok(RecordBatch::new_empty(Arc::clone(table.relation.schema())));
    }
    Ok(table.decode(&records)?.rows)
}
