//! The rows of a table in which a NULL stands for a value that did not fit, so that sinks do not deliver them (decision 203).
//!
//! A sink has rows and not records, and a table may have no key. So a row is identified by a hash of all its values.
//!
//! Invariant: a row that was incomplete at an LSN is found for that LSN, or the lookup reports that the LSN is too old.

use std::collections::HashMap;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::row::{RowConverter, Rows, SortField};
use daybook_dataflow::DataflowError;
use daybook_kv::{Table, TablesBatch, TablesError};
use daybook_types::Lsn;
use sha2::{Digest, Sha256};

/// The corrected rows that are remembered for readers of earlier LSNs.
const CORRECTED_MAX: usize = 65_536;
/// The approximate memory of a changed entry.
const ENTRY_BYTES: usize = 256;
/// In place of the LSN of the step that is being applied.
const UNPUBLISHED: Lsn = Lsn(u64::MAX);

const CORRECTED_REASON: &str = "a column was NULL in place of a value that did not fit";

type RowHash = [u8; 16];

#[derive(Default)]
pub(super) struct IncompleteRows {
    table: Option<Table>,
    /// The entries that differ from the table.
    changed: HashMap<RowHash, Entry>,
    /// Those of the last batch, which a sink can need before it is committed. That is done before the next change.
    committing: HashMap<RowHash, Entry>,
    /// Rows that were removed, each with the LSN of its removal.
    corrected: HashMap<RowHash, Lsn>,
    /// Those whose LSN is [`UNPUBLISHED`].
    unpublished: Vec<RowHash>,
    /// `corrected` lacks removals up to this LSN.
    forgotten_at: Lsn,
    last_corrected_at: Lsn,
}

#[derive(Clone, Default)]
struct Entry {
    /// A table without a key can have equal rows.
    count: u64,
    reason: String,
}

/// A row of a batch that is added (weight 1) or removed (weight -1).
pub(super) struct IncompleteChange {
    pub row: usize,
    pub weight: i64,
    pub reason: String,
}

impl IncompleteRows {
    /// The other keys of `table` must not have the length of a hash. Without a table, nothing is recorded.
    pub fn open(table: Option<Table>) -> Self {
        Self { table, ..Self::default() }
    }

    pub fn apply(&mut self, rows: &RecordBatch, changes: Vec<IncompleteChange>) -> Result<(), DataflowError> {
        self.committing = HashMap::new();
        if changes.is_empty() || self.table.is_none() {
            return Ok(());
        }

        let encoded = encode(rows)?;
        for IncompleteChange { row, weight, reason } in changes {
            let hash = hash_of(&encoded, row);
            let count = self.entry(&hash)?.count.saturating_add_signed(weight);
            self.changed.insert(hash, Entry { count, reason });
            if count == 0 {
                self.note_correction(hash);
            }
        }
        Ok(())
    }

    /// Gives the changes since the last call their LSN. Returns the last LSN at which an incomplete row was removed.
    pub fn publish(&mut self, lsn: Lsn) -> Lsn {
        if self.forgotten_at == UNPUBLISHED {
            self.forgotten_at = lsn;
        }
        for hash in self.unpublished.drain(..) {
            self.corrected.insert(hash, lsn);
            self.last_corrected_at = lsn;
        }
        self.last_corrected_at
    }

    /// The indexes of the rows that were incomplete at `at` or later, with the reasons. `None` if `at` is too old.
    pub fn find(&self, at: Lsn, rows: &RecordBatch) -> Result<Option<Vec<(usize, String)>>, DataflowError> {
        if at < self.forgotten_at {
            return Ok(None);
        }

        let encoded = encode(rows)?;
        let has_null = |row: &usize| rows.columns().iter().any(|column| column.is_null(*row));
        let mut found = Vec::new();
        for row in (0..rows.num_rows()).filter(has_null) {
            let hash = hash_of(&encoded, row);
            let entry = self.entry(&hash)?;
            if entry.count > 0 {
                found.push((row, entry.reason));
            } else if self.corrected.get(&hash).is_some_and(|corrected| *corrected > at) {
                found.push((row, CORRECTED_REASON.to_owned()));
            }
        }
        Ok(Some(found))
    }

    pub fn dirty_bytes(&self) -> usize {
        self.changed.len() * ENTRY_BYTES
    }

    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), TablesError> {
        let Some(table) = &self.table else { return Ok(()) };
        self.committing = std::mem::take(&mut self.changed);
        self.committing.iter().try_for_each(|(hash, entry)| match entry.count {
            0 => batch.remove(table, hash),
            count => batch.put(table, hash, [&count.to_be_bytes(), entry.reason.as_bytes()].concat()),
        })
    }

    fn note_correction(&mut self, hash: RowHash) {
        if self.corrected.len() >= CORRECTED_MAX {
            self.corrected.clear();
            self.unpublished.clear();
            self.forgotten_at = UNPUBLISHED;
        }
        if self.corrected.insert(hash, UNPUBLISHED) != Some(UNPUBLISHED) {
            self.unpublished.push(hash);
        }
    }

    fn entry(&self, hash: &RowHash) -> Result<Entry, DataflowError> {
        if let Some(changed) = self.changed.get(hash).or_else(|| self.committing.get(hash)) {
            return Ok(changed.clone());
        }

        let stored = self.table.as_ref().map(|table| table.get(hash)).transpose().map_err(DataflowError::State)?;
        let Some(stored) = stored.flatten() else { return Ok(Entry::default()) };
        let (count, reason) = stored.split_first_chunk().ok_or(DataflowError::Malformed)?;
        Ok(Entry { count: u64::from_be_bytes(*count), reason: String::from_utf8_lossy(reason).into_owned() })
    }
}

fn encode(rows: &RecordBatch) -> Result<Rows, DataflowError> {
    let fields = rows.columns().iter().map(|column| SortField::new(column.data_type().clone()));
    Ok(RowConverter::new(fields.collect())?.convert_columns(rows.columns())?)
}

fn hash_of(rows: &Rows, row: usize) -> RowHash {
    let digest = Sha256::digest(rows.row(row).data());
    std::array::from_fn(|at| digest[at])
}
