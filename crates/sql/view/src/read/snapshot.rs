//! `Snapshot`: one table or view at one LSN. It returns all rows (`rows`), those of some keys (`get`), those of a range
//! (`index_range.rs`), or the parts of a parallel scan (`scan.rs`).
//!
//! A relation stores only its latest rows, and a `window` of its recent changes. But a query needs all its relations at
//! the same LSN, and some have advanced further. So a read first adds up the changes after its LSN for each row
//! (`weights_after`). It subtracts them from the latest rows, and finally adds the rows that were deleted since. For
//! example, if the latest rows are `a, c` and the later changes are `-b, +c`, the result is `a, b`. A *pin* (`pins.rs`)
//! keeps those changes between two reads.
//!
//! A snapshot holds the lock of the state, so it lives only for one read. `SnapshotRows` copies the rows that are in
//! memory, and takes a snapshot of the key-value store for the rest, so it needs no lock. In both places, a row is under
//! its *storage key*, which is its encoded key, or the whole row if the relation has no key.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::error::ArrowError;
use datafusion::scalar::ScalarValue;
use daybook_kv::TablesError;
use daybook_types::Lsn;
use hashbrown::{HashMap, HashSet};

use crate::history::Piece;
use crate::relation::states::StateGuard;
use crate::relation::{Stop, StoredRelation};
use crate::state::State;
use crate::state::result::Rows;
use crate::store::row_codec::{BATCH_BYTES, BATCH_ROWS, RowCodec};
use crate::types::error::SnapshotError;
use crate::types::run_error::RunError;

pub(super) const CHANGED_DURING_SCAN: &str = "it was altered or erased during the scan; try again";

pub(crate) struct Snapshot<'a> {
    pub(super) relation: &'a Arc<StoredRelation>,
    /// It has the rows of `lsn`, or of a later one.
    pub(super) state: StateGuard<'a>,
    pub(super) lsn: Lsn,
}

/// The rows of a relation at one LSN, as unordered batches. Blocks while reading from disk.
pub struct SnapshotRows {
    view: Arc<StoredRelation>,
    codec: Arc<RowCodec>,
    pub lsn: Lsn,
    rows: PendingRows,
}

/// The remaining rows, first from memory and then from the table.
struct PendingRows {
    /// Concatenated rows from memory, with their multiplicities.
    bytes: Vec<u8>,
    ends: Vec<(usize, i64)>,
    next: usize,
    /// The stored entries, and the storage keys to skip because they are in memory.
    rest: Option<(Entries, HashSet<Box<[u8]>>)>,
    /// Each row's change in multiplicity after the requested LSN.
    later: HashMap<Box<[u8]>, i64>,
    /// The columns to decode. `None` means all.
    columns: Option<Vec<usize>>,
}

/// Storage keys with their rows.
pub(crate) type Entries = Box<dyn Iterator<Item = Result<(bytes::Bytes, Rows), TablesError>> + Send>;

impl<'a> Snapshot<'a> {
    /// For a query. It reads a frozen state instead of waiting for a large step.
    pub fn at(relation: &'a Arc<StoredRelation>, lsn: Lsn) -> Result<Self, SnapshotError> {
        Ok(Self::new(relation, relation.state_to_read(lsn)?, lsn))
    }

    /// Reads only the current state, at `lsn`.
    pub fn of_current_state(relation: &'a Arc<StoredRelation>, lsn: Lsn) -> Result<Self, SnapshotError> {
        let state = relation.states.read().ok_or_else(|| relation.refusal(lsn))?;
        relation.readable(Some(&state), lsn)?;
        Ok(Self::new(relation, state, lsn))
    }

    /// At the LSN that the relation has reached, which must not be before `lsn_min`.
    pub fn latest(relation: &'a Arc<StoredRelation>, lsn_min: Lsn) -> Result<Self, SnapshotError> {
        let earliest = Self::of_current_state(relation, lsn_min)?;
        Ok(Self { lsn: earliest.state.lsn, ..earliest })
    }

    fn new(relation: &'a Arc<StoredRelation>, state: StateGuard<'a>, lsn: Lsn) -> Self {
        assert!(state.is_exact && lsn <= state.lsn, "a reader sees all changes of a step or none");
        Self { relation, state, lsn }
    }

    pub fn rows(&self) -> Result<SnapshotRows, SnapshotError> {
        Ok(SnapshotRows::of_state(self.relation, &self.state, self.lsn, self.weights_after(&|_| true)?))
    }

    pub fn count(&self) -> Result<u64, SnapshotError> {
        let grown: i64 = self.weights_after(&|_| true)?.values().sum();
        Ok(self.state.result.count().saturating_sub_signed(grown))
    }

    /// Like [`Self::rows`], at an LSN before the window from which a reader holds the changes. Only other views may read
    /// there. The held changes of a table can lack the values of a column, so they cannot be undone.
    pub fn held_rows(&self) -> Option<SnapshotRows> {
        let State { window, codec, held, .. } = &*self.state;
        let later = Vec::from_iter(window.pieces_after(self.lsn).ok().filter(|_| !self.relation.is_table)?);
        let weights = window.weights_of(later.iter(), (codec, held), &|_| true).ok()?;
        Some(SnapshotRows::of_state(self.relation, &self.state, self.lsn, weights))
    }

    /// The rows with this key. `None` if the relation has no key with that number of columns.
    pub fn get(&self, key: &[ScalarValue]) -> Result<Option<Vec<RecordBatch>>, SnapshotError> {
        let State { codec, result, .. } = &*self.state;
        let Some(storage_key) = self.storage_key(key)? else { return Ok(None) };
        let mut pending =
            PendingRows { later: self.weights_after(&|other| other == storage_key)?, ..PendingRows::new() };
        let rows = result.get(&storage_key).map_err(|error| self.unreadable(error))?;

        // This is a shortcut for the usual case: one row that has not changed since the LSN.
        if let ([(row, 1)], true) = (&rows[..], pending.later.is_empty()) {
            return Ok(Some(vec![codec.decode([&**row]).map_err(|error| self.unreadable(error))?]));
        }
        rows.iter().for_each(|(row, weight)| pending.push(row, *weight));
        pending.batches(codec).collect::<Result<_, _>>().map(Some).map_err(|error| self.unreadable(error))
    }

    /// Like [`Self::get`] for many keys, with one array for each column of the key.
    pub fn get_all(&self, keys: &[ArrayRef]) -> Result<Vec<RecordBatch>, SnapshotError> {
        let State { codec, result, .. } = &*self.state;
        let storage_keys = codec.storage_keys_of(keys).ok_or_else(|| self.unreadable("it has no key"))?;
        let storage_keys = BTreeSet::from_iter(storage_keys.map_err(|error| self.unreadable(error))?);

        let later = self.weights_after(&|storage_key| storage_keys.contains(storage_key))?;
        let mut pending = PendingRows { later, ..PendingRows::new() };
        for storage_key in &storage_keys {
            let rows = result.get(storage_key).map_err(|error| self.unreadable(error))?;
            rows.iter().for_each(|(row, weight)| pending.push(row, *weight));
        }
        pending.batches(codec).collect::<Result<_, _>>().map_err(|error| self.unreadable(error))
    }

    /// Each row's change in multiplicity after the LSN, for the storage keys that `is_wanted` accepts.
    pub(super) fn weights_after(
        &self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<HashMap<Box<[u8]>, i64>, SnapshotError> {
        let State { window, codec, held, .. } = &*self.state;
        window.weights_of(self.later_changes()?, (codec, held), is_wanted).map_err(|error| self.unreadable(error))
    }

    pub(super) fn later_changes(&self) -> Result<impl Iterator<Item = &Piece>, SnapshotError> {
        self.state.window.after(self.lsn).map_err(|gap| self.relation.history_gap_error(self.lsn, gap))
    }

    pub(super) fn unreadable(&self, cause: impl ToString) -> SnapshotError {
        self.relation.unreadable(cause)
    }

    fn storage_key(&self, key: &[ScalarValue]) -> Result<Option<Vec<u8>>, SnapshotError> {
        let codec = &self.state.codec;
        let Some(columns) = codec.key_columns().filter(|columns| columns.len() == key.len()) else { return Ok(None) };
        let values = columns.iter().zip(key).map(|(column, value)| {
            let wanted = codec.schema().field(*column).data_type();
            if value.data_type() == *wanted { value.to_array() } else { value.cast_to(wanted)?.to_array() }
        });
        let values = values.collect::<Result<Vec<ArrayRef>, _>>().map_err(|error| self.unreadable(error))?;

        let storage_keys = codec.storage_keys_of(&values).transpose().map_err(|error| self.unreadable(error))?;
        Ok(storage_keys.and_then(|mut storage_keys| storage_keys.pop()))
    }
}

/// Fails if a table was erased or written again since a scan at `at` began with `codec`. A migration only closes the job
/// that maintains the table (`Stop::Close`), and the scan continues with its snapshot of the store.
pub(super) fn check_scan_is_valid(
    relation: &StoredRelation,
    codec: &Arc<RowCodec>,
    at: Lsn,
) -> Result<(), SnapshotError> {
    relation.registration.note_scan();
    if !relation.is_table || relation.states.recent().is_some_and(|published| published.allows_scan(codec)) {
        return Ok(());
    }

    let erasures = relation.shard.erasures();
    let is_erased = relation.status.details().names.keys().any(|topic| erasures.last_of(*topic) > at);
    if relation.requests.stop() == Stop::Close && !is_erased {
        Ok(())
    } else {
        Err(relation.unreadable(CHANGED_DURING_SCAN))
    }
}

/// The rows of `entries` without the `later` changes.
pub(crate) fn stored_rows(
    entries: Entries,
    later: HashMap<Box<[u8]>, i64>,
    codec: &RowCodec,
) -> impl Iterator<Item = Result<RecordBatch, RunError>> {
    let rows = PendingRows { rest: Some((entries, HashSet::new())), later, ..PendingRows::new() };
    rows.batches(codec).map(|rows| rows.map_err(|error| RunError::Blocked(error.to_string())))
}

impl SnapshotRows {
    /// The rows of `state` without the `later` changes.
    pub(crate) fn of_state(
        view: &Arc<StoredRelation>,
        state: &State,
        lsn: Lsn,
        later: HashMap<Box<[u8]>, i64>,
    ) -> Self {
        let mut pending = PendingRows { later, ..PendingRows::new() };
        let mut in_memory = HashSet::new();
        let rest = state.result.stored_rest();
        state.result.for_each_in_memory(|storage_key, rows| {
            rows.iter().for_each(|(row, weight)| pending.push(row, *weight));
            if rest.is_some() {
                in_memory.insert(storage_key.into());
            }
        });

        pending.rest = rest.map(|rest| (Box::new(rest) as Entries, in_memory));
        Self { view: Arc::clone(view), codec: Arc::clone(&state.codec), lsn, rows: pending }
    }

    /// The rows of `entries` without the `later` changes.
    pub(super) fn of_entries(snapshot: &Snapshot<'_>, entries: Entries, later: HashMap<Box<[u8]>, i64>) -> Self {
        let rows = PendingRows { rest: Some((entries, HashSet::new())), later, ..PendingRows::new() };
        Self { view: Arc::clone(snapshot.relation), codec: Arc::clone(&snapshot.state.codec), lsn: snapshot.lsn, rows }
    }

    /// The same rows with only these columns.
    pub(crate) fn project(mut self, columns: Vec<usize>) -> impl Iterator<Item = Result<RecordBatch, SnapshotError>> {
        self.rows.columns = Some(columns);
        self
    }

    /// The columns of each batch.
    pub fn schema(&self) -> SchemaRef {
        Arc::clone(self.codec.schema())
    }
}

impl Iterator for SnapshotRows {
    type Item = Result<RecordBatch, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rows.rest.is_some()
            && let Err(error) = check_scan_is_valid(&self.view, &self.codec, self.lsn)
        {
            self.rows = PendingRows::new();
            return Some(Err(error));
        }

        let batch = self.rows.next_batch(&self.codec)?;
        Some(batch.map_err(|error| self.view.unreadable(error)))
    }
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Table(#[from] TablesError),
    #[error(transparent)]
    Arrow(#[from] ArrowError),
}

impl PendingRows {
    fn new() -> Self {
        Self { bytes: Vec::new(), ends: Vec::new(), next: 0, rest: None, later: HashMap::new(), columns: None }
    }

    fn push(&mut self, row: &[u8], weight: i64) {
        self.bytes.extend_from_slice(row);
        self.ends.push((self.bytes.len(), weight));
    }

    fn batches(mut self, codec: &RowCodec) -> impl Iterator<Item = Result<RecordBatch, ReadError>> {
        std::iter::from_fn(move || self.next_batch(codec))
    }

    fn next_batch(&mut self, codec: &RowCodec) -> Option<Result<RecordBatch, ReadError>> {
        loop {
            let rows = self.take_rows();
            if !rows.is_empty() {
                let rows: Vec<&[u8]> = rows.into_iter().map(|(start, end)| &self.bytes[start..end]).collect();
                let batch = match &self.columns {
                    Some(columns) => codec.decode_columns(rows, columns),
                    None => codec.decode(rows),
                };
                return Some(batch.map_err(ReadError::from));
            }
            // Reading fills the cache of blocks, which all users share, so that memory is not attributed to this query.
            match daybook_account::for_all_users(|| self.refill()) {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }

    /// Ranges in `bytes`, repeated according to each row's multiplicity.
    fn take_rows(&mut self) -> Vec<(usize, usize)> {
        let mut taken = Vec::new();
        while taken.len() < BATCH_ROWS && self.next < self.ends.len() {
            let start = if self.next == 0 { 0 } else { self.ends[self.next - 1].0 };
            let (end, weight) = self.ends[self.next];
            let grown = if self.later.is_empty() { 0 } else { self.later.remove(&self.bytes[start..end]).unwrap_or(0) };
            let count = usize::try_from(weight - grown).unwrap_or(0);
            // Copies of a row that exceed this batch are left for later batches.
            let fits = count.min(BATCH_ROWS - taken.len());
            taken.extend(std::iter::repeat_n((start, end), fits));
            if fits < count {
                self.ends[self.next].1 = (count - fits) as i64;
                break;
            }
            self.next += 1;
        }
        taken
    }

    /// Loads more rows: first from the table, then rows that have since been deleted. Returns false at the end.
    fn refill(&mut self) -> Result<bool, ReadError> {
        self.next = 0;
        self.bytes = Vec::new();
        self.ends = Vec::new();
        if let Some((mut rest, in_memory)) = self.rest.take() {
            while let Some(found) = rest.next() {
                let (storage_key, rows) = found?;
                if !in_memory.contains(&storage_key[..]) {
                    rows.iter().for_each(|(row, weight)| self.push(row, *weight));
                }
                if self.ends.len() >= BATCH_ROWS || self.bytes.len() >= BATCH_BYTES {
                    self.rest = Some((rest, in_memory));
                    return Ok(true);
                }
            }
        }
        // The remaining changes are deleted rows, but only after all rows in memory and in the table have been visited.
        if !self.ends.is_empty() {
            return Ok(true);
        }
        for (row, grown) in std::mem::take(&mut self.later) {
            self.push(&row, -grown);
        }
        Ok(!self.ends.is_empty())
    }
}
