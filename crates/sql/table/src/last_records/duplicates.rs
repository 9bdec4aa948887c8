//! Finds the primary keys that several records with different keys have at the same time.
//!
//! Suppose that a producer uses mail addresses as keys, and the table declares `id` as its primary key. Nothing prevents two
//! addresses from having the same `id`, and neither record replaces the other. The table cannot know which one is right, so
//! that primary key fails its readers until only one record has it.
//!
//! Only a *stray* row can cause this: one whose primary key is not what the key of its record says. So only those are
//! counted, by the hash of their primary key. If the records `ann@a.org` and `bob@b.org` both have `id = 7`, the count
//! of 7 becomes 2. The second record is then added to the table's list of invalid records (`omitted.rejected`), and a
//! query that needs its row fails. When the count falls to 1, that entry is removed.
//!
//! The methods extend `LastRecords` (`last_records.rs`), which keeps the last record of each key of a table.
//! `replacements.rs` calls `mark_duplicates` with the rows that new records have removed and added.

use std::collections::BTreeMap;

use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::DataflowError;
use daybook_kv::{KvTable, Tables, TablesBatch, TablesError};
use daybook_types::codec::{Codec, Reader};
use sha2::{Digest, Sha256};

use super::key_records::{KeyRecords, RowPlace};
use super::marked::RecordPosition;
use super::rejected::{UnfitRow, as_duplicate};
use super::{LastRecords, RecordBatchChanges};
use crate::decode::Rejected;

const TABLE: &str = "stray rows";
const FORMAT_VERSION: u8 = 1;
/// The approximate memory of a changed entry.
const ENTRY_BYTES: usize = 96;
const REASON: &str =
    "a record with another key has the same primary key; correct one of them, or delete it with a tombstone";

type PrimaryKeyHash = [u8; 16];

/// The stray rows of each primary key.
pub(super) struct StrayRows {
    table: Option<KvTable>,
    changed: BTreeMap<PrimaryKeyHash, Strays>,
}

#[derive(Clone, Copy, Default, Codec)]
struct Strays {
    count: u64,
    /// The record that has made the primary key a duplicate, while it is one.
    duplicate: Option<RecordPosition>,
}

/// The record of a row that has come or gone.
pub(super) struct RowOrigin {
    position: RecordPosition,
    is_stray: bool,
}

impl RowOrigin {
    pub fn of(records: &KeyRecords) -> Self {
        Self { position: records.position(), is_stray: records.is_stray }
    }
}

impl LastRecords {
    /// Updates the counts of stray rows, and lists each new duplicate among the rejected records, which makes its
    /// readers fail. Call it after the new records are stored. `rows` has first the rows that have gone, and then those
    /// that have come.
    pub(super) fn mark_duplicates(
        &mut self,
        rows: &RecordBatch,
        gone: &[RowOrigin],
        come: &[RowOrigin],
    ) -> Result<(), DataflowError> {
        // `packing.counts.stray` is the number of stray rows in the whole table.
        //
        // A *captured* table is a copy from another database, which guarantees that its primary key is unique. Its rows
        // are stray only until the table has followed a migration, so they are not checked.
        let has_strays = self.packing.counts.stray > 0 || gone.iter().any(|origin| origin.is_stray);
        if !has_strays || self.stored_decoder.of_table().is_captured() {
            return Ok(());
        }
        let Some(keys) = self.primary_keys_of(rows)? else { return Ok(()) };
        assert_eq!(rows.num_rows(), gone.len() + come.len(), "each row has an origin");

        // For each primary key: the change in the number of its stray rows, and its last row.
        let mut changes = BTreeMap::new();
        for (row, origin) in gone.iter().chain(come).enumerate() {
            let weight: i64 = if row < gone.len() { -1 } else { 1 };
            let (change, last) = changes.entry(keys.row(row).data()).or_insert((0_i64, (row, origin.position)));
            *change += weight * i64::from(origin.is_stray);
            *last = (row, origin.position);
        }

        let mut new = Vec::new();
        for (key, (change, (row, position))) in changes {
            let digest = Sha256::digest(key);
            let hash: PrimaryKeyHash = std::array::from_fn(|at| digest[at]);
            let before = self.strays.get(&hash)?;
            let count = before.count.checked_add_signed(change).ok_or(DataflowError::Malformed)?;

            // One stray row is a duplicate only if a record also has this primary key as its own key.
            let is_duplicate = count > 1 || (count == 1 && self.has_own_row(key)?);
            let duplicate = is_duplicate.then(|| before.duplicate.unwrap_or(position));
            // The list of invalid records is keyed by partition and offset. `as_duplicate` sets a flag in the offset,
            // so that one record can be listed both for an invalid value and as a duplicate.
            match (before.duplicate, duplicate) {
                (None, Some(position)) => new.push((position, row)),
                (Some(position), None) => self.omitted.rejected.remove(as_duplicate(position))?,
                _ if change == 0 => continue,
                _ => {}
            }
            self.strays.changed.insert(hash, Strays { count, duplicate });
        }

        // `columns: None` marks the whole row as uncertain, so a reader of that primary key fails whichever columns it
        // reads.
        new.into_iter().try_for_each(|(position, row)| {
            self.omitted.rejected.insert(
                as_duplicate(position),
                REASON.to_owned(),
                Some(UnfitRow { rows, row, columns: None }),
            )
        })
    }

    /// The records of an applied `batch` that have made a primary key a duplicate, for the list of errors.
    pub fn duplicates_in(&self, batch: &RecordBatchChanges) -> Vec<Rejected> {
        if self.packing.counts.stray == 0 || self.omitted.rejected.count() == 0 {
            return Vec::new();
        }

        let partition = self.partition(batch.partition);
        let records = batch
            .records
            .iter()
            .filter(|record| self.omitted.rejected.contains(as_duplicate((batch.partition, record.offset))));
        records
            .map(|record| Rejected { has_row: true, ..Rejected::new(record, partition, REASON.to_owned()) })
            .collect()
    }

    /// Whether the records whose decoded key is `primary_key` make a row with that primary key.
    fn has_own_row(&self, primary_key: &[u8]) -> Result<bool, DataflowError> {
        let current = self.rows.versions(primary_key)?.pop().and_then(|version| version.row);
        let records = current.map(KeyRecords::decode).transpose()?;
        Ok(records.is_some_and(|records| records.row != RowPlace::Absent && !records.is_stray))
    }
}

impl StrayRows {
    pub fn open(tables: Option<&Tables>) -> Result<Self, DataflowError> {
        let table = tables.map(|tables| tables.table(TABLE)).transpose().map_err(DataflowError::State)?;
        Ok(Self { table, changed: BTreeMap::new() })
    }

    pub fn dirty_bytes(&self) -> usize {
        self.changed.len() * ENTRY_BYTES
    }

    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), TablesError> {
        let Some(table) = &self.table else { return Ok(()) };
        std::mem::take(&mut self.changed).into_iter().try_for_each(|(hash, strays)| match strays.count {
            0 => batch.remove(table, &hash),
            _ => batch.put(table, &hash, daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(&strays))),
        })
    }

    fn get(&self, hash: &PrimaryKeyHash) -> Result<Strays, DataflowError> {
        if let Some(strays) = self.changed.get(hash) {
            return Ok(*strays);
        }

        let stored = self.table.as_ref().map(|table| table.get(hash)).transpose().map_err(DataflowError::State)?;
        let Some(stored) = stored.flatten() else { return Ok(Strays::default()) };
        daybook_types::codec::decode(stored, FORMAT_VERSION, Reader::get::<Strays>)
            .map_err(|_| DataflowError::Malformed)
    }
}
