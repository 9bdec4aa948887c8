//! The rows of a materialized view or a stored table, each with the number of its copies (its *multiplicity*).
//!
//! Rows are encoded as bytes, and stored under a *storage key*. That is the encoded key of the relation, or the whole
//! row if it has no key (see `RowCodec`). Each step adds its weights to the multiplicities.
//!
//! The entries that have changed since the last checkpoint are *dirty*, and are only in memory. Other rows stay in
//! memory while they fit, and are otherwise read from the key-value store on demand.
//!
//! Invariant: no row has a negative multiplicity.

use std::borrow::Cow;
use std::sync::Arc;

use daybook_dataflow::{InlineKey, KeyReader};
use daybook_kv::{KvTable, TablesBatch, TablesError};
use daybook_table::{RowFormat, put_varint, take_varint};
use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;
use indexmap::map::raw_entry_v1::{RawEntryApiV1 as _, RawEntryMut};
use smallvec::SmallVec;

use crate::store::row_codec::{EncodedRows, RowCodec};
use crate::types::run_error::{RunError, broken_invariant, state_failed};

/// The approximate memory overhead per entry.
const ENTRY_OVERHEAD_BYTES: usize = 96;
/// See [`ResultRows::is_scanned_in_memory`].
const COPIED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A larger result is not loaded when it opens, so that the time of a restart does not grow with it.
const LOADED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The bits of the number before a stored row. The higher ones are its length.
const EQUALS_KEY: u64 = 1;
const HAS_COUNT: u64 = 2;
const FLAG_BITS: u32 = 2;

/// The rows under one storage key, each with a nonzero multiplicity.
pub(crate) type Rows = SmallVec<[(Box<[u8]>, i64); 1]>;
type StoredEntry<T> = Result<(bytes::Bytes, T), TablesError>;

pub(crate) struct ResultRows {
    entries: IndexMap<InlineKey, Entry, DefaultHashBuilder>,
    /// Whether all rows are in memory, so that the table need not be read.
    is_complete: bool,
    table: KvTable,
    /// Set while stored rows can still have the values of dropped columns, which each read then removes. See
    /// [`RowCodec::dropping_format`]. No row in memory has such a value.
    dropping_format: Option<Arc<RowFormat>>,
    /// The number of rows, including duplicates.
    count: i64,
    /// The size of the entries in memory.
    bytes: usize,
    /// The size that all entries would have in memory.
    total_bytes: u64,
    /// The indexes of the dirty entries, so that a checkpoint needs no lookups.
    dirty: Vec<usize>,
    dirty_bytes: usize,
}

struct Entry {
    rows: Rows,
    is_dirty: bool,
}

impl ResultRows {
    /// Opens the committed result of `count` rows in `table`. Loads it into memory if it is small, and needs at most
    /// half of `bytes_max`.
    pub fn open(
        table: KvTable,
        codec: &RowCodec,
        count: i64,
        stored_bytes: u64,
        bytes_max: usize,
    ) -> Result<Self, TablesError> {
        let mut result = Self {
            entries: IndexMap::default(),
            is_complete: true,
            table,
            dropping_format: codec.dropping_format().cloned(),
            count,
            bytes: 0,
            total_bytes: stored_bytes,
            dirty: Vec::new(),
            dirty_bytes: 0,
        };
        if stored_bytes > LOADED_BYTES_MAX.min(bytes_max / 2) as u64 {
            result.is_complete = false;
            return Ok(result);
        }
        for entry in result.table.scan(&[]) {
            let (storage_key, value) = entry?;
            let rows = decode_present_rows(&storage_key, &value, codec.dropping_format());
            result.bytes += bytes_of(&storage_key, &rows);
            result.entries.insert(InlineKey::from_slice(&storage_key), Entry { rows, is_dirty: false });
        }
        Ok(result)
    }

    /// The same rows for a later run, whose store has no values of dropped columns.
    pub fn continued(self) -> Self {
        Self { dropping_format: None, ..self }
    }

    /// A copy for reads, which later changes and commits do not affect.
    pub fn frozen(&self) -> Self {
        let copy = |(storage_key, rows): (&[u8], &Rows)| {
            (InlineKey::from_slice(storage_key), Entry { rows: rows.clone(), is_dirty: true })
        };
        Self {
            entries: self.changed().map(copy).collect(),
            is_complete: false,
            table: self.table.snapshot(),
            dropping_format: self.dropping_format.clone(),
            dirty: (0..self.dirty.len()).collect(),
            ..*self
        }
    }

    pub fn count(&self) -> u64 {
        self.count.unsigned_abs()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size that all entries would have in memory.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    pub fn dirty_count(&self) -> usize {
        self.dirty.len()
    }

    pub fn dirty_bytes(&self) -> usize {
        self.dirty_bytes
    }

    /// Adds `weights` of rows. If a row appears twice, both weights must have the same sign. After an error, the result
    /// must not be read or stored.
    pub fn apply(&mut self, rows: &EncodedRows, weights: &[i64]) -> Result<(), RunError> {
        let mut reader = KeyReader::default();
        for (index, weight) in weights.iter().enumerate() {
            if self.add(&rows.storage_key(index), rows.row(index), *weight, &mut reader).map_err(state_failed)? < 0 {
                return Err(broken_invariant("the result has a negative number of copies of a row"));
            }
            self.count += weight;
        }
        Ok(())
    }

    /// The rows under a storage key.
    pub fn get(&self, storage_key: &[u8]) -> Result<Cow<'_, Rows>, TablesError> {
        match self.entries.get(storage_key) {
            Some(entry) => Ok(Cow::Borrowed(&entry.rows)),
            None if self.is_complete => Ok(Cow::default()),
            None => Ok(Cow::Owned(stored(storage_key, self.table.get(storage_key)?, self.dropping_format.as_ref()))),
        }
    }

    /// Like [`Self::get`], but faster for many keys that follow each other.
    pub fn get_next(&self, storage_key: &[u8], reader: &mut KeyReader) -> Result<Cow<'_, Rows>, TablesError> {
        if self.is_complete || self.entries.contains_key(storage_key) {
            return self.get(storage_key);
        }
        Ok(Cow::Owned(stored(storage_key, reader.get(&self.table, storage_key)?, self.dropping_format.as_ref())))
    }

    /// Whether a scan copies the rows from memory. It holds the lock meanwhile, so a large result is read from the table.
    fn is_scanned_in_memory(&self) -> bool {
        self.is_complete && self.bytes <= COPIED_BYTES_MAX
    }

    /// Visits the entries that [`Self::stored_rest`] lacks, or has in an earlier state.
    pub fn for_each_in_memory(&self, mut look: impl FnMut(&[u8], &Rows)) {
        if self.is_scanned_in_memory() {
            self.entries.iter().for_each(|(storage_key, entry)| look(storage_key, &entry.rows));
        } else {
            self.changed().for_each(|(storage_key, rows)| look(storage_key, rows));
        }
    }

    /// The stored entries from the storage key `from` up to and not including `to`. Those of [`Self::changed`] are outdated.
    pub fn stored_range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(bytes::Bytes, Rows), TablesError>> + use<> {
        self.table.range(from, to).map(self.entry_decoder())
    }

    /// The entries that have changed since the last commit.
    pub fn changed(&self) -> impl Iterator<Item = (&[u8], &Rows)> {
        let entries = self.dirty.iter().filter_map(|index| self.entries.get_index(*index));
        entries.map(|(storage_key, entry)| (&storage_key[..], &entry.rows))
    }

    /// A snapshot of the stored entries, unless a scan needs only those in memory. The caller must skip keys that are
    /// also in memory.
    pub fn stored_rest(
        &self,
    ) -> Option<impl Iterator<Item = Result<(bytes::Bytes, Rows), TablesError>> + Send + use<>> {
        (!self.is_scanned_in_memory()).then(|| self.table.scan(&[]).map(self.entry_decoder()))
    }

    pub fn dropping_format(&self) -> Option<&Arc<RowFormat>> {
        self.dropping_format.as_ref()
    }

    fn entry_decoder(&self) -> impl Fn(StoredEntry<bytes::Bytes>) -> StoredEntry<Rows> + Send + use<> {
        let format = self.dropping_format.clone();
        move |entry| {
            let (storage_key, value) = entry?;
            let rows = decode_present_rows(&storage_key, &value, format.as_ref());
            Ok((storage_key, rows))
        }
    }

    /// Writes the changes since the last commit to `batch`.
    pub fn commit_into(&self, batch: &mut TablesBatch) -> Result<(), TablesError> {
        for (storage_key, entry) in self.dirty.iter().filter_map(|index| self.entries.get_index(*index)) {
            if entry.rows.is_empty() {
                batch.remove(&self.table, storage_key)?;
            } else {
                batch.put(&self.table, storage_key, encode_rows(storage_key, &entry.rows))?;
            }
        }
        Ok(())
    }

    /// Call after the batch from `commit_into` is committed. Frees memory that is no longer needed.
    pub fn committed(&mut self) {
        self.dirty_bytes = 0;

        // A removal moves the last entry, so the highest index comes first.
        self.dirty.sort_unstable();
        for index in std::mem::take(&mut self.dirty).into_iter().rev() {
            let Some((storage_key, entry)) = self.entries.get_index_mut(index) else { continue };
            entry.is_dirty = false;
            if entry.rows.is_empty() && self.is_complete {
                self.bytes -= bytes_of(storage_key, &entry.rows);
                self.entries.swap_remove_index(index);
            }
        }
    }

    /// Frees the rows that are also in the table.
    pub fn evict(&mut self) {
        self.entries.retain(|_, entry| entry.is_dirty);
        self.entries.shrink_to_fit();
        self.dirty = (0..self.entries.len()).collect();
        self.bytes = self.entries.iter().map(|(storage_key, entry)| bytes_of(storage_key, &entry.rows)).sum();
        self.is_complete = false;
    }

    /// Returns the new multiplicity.
    fn add(&mut self, storage_key: &[u8], row: &[u8], weight: i64, reader: &mut KeyReader) -> Result<i64, TablesError> {
        let found = self.entries.raw_entry_mut_v1().from_key(storage_key);
        let index = found.index();
        let entry = match found {
            RawEntryMut::Occupied(entry) => entry.into_mut(),
            RawEntryMut::Vacant(entry) => {
                let rows = if self.is_complete {
                    Rows::new()
                } else {
                    stored(storage_key, reader.get(&self.table, storage_key)?, self.dropping_format.as_ref())
                };
                self.bytes += bytes_of(storage_key, &rows);
                entry.insert(InlineKey::from_slice(storage_key), Entry { rows, is_dirty: false }).1
            }
        };
        let before = bytes_of(storage_key, &entry.rows);
        let was_empty = entry.rows.is_empty();
        let copies = match entry.rows.iter().position(|(known, _)| **known == *row) {
            Some(at) => {
                let copies = entry.rows[at].1 + weight;
                entry.rows[at].1 = copies;
                if copies == 0 {
                    entry.rows.swap_remove(at);
                }
                copies
            }
            None => {
                entry.rows.push((row.into(), weight));
                weight
            }
        };
        let after = bytes_of(storage_key, &entry.rows);
        self.bytes = self.bytes + after - before;
        let gone = if was_empty { 0 } else { before };
        let come = if entry.rows.is_empty() { 0 } else { after };
        self.total_bytes = (self.total_bytes + come as u64).saturating_sub(gone as u64);
        if !entry.is_dirty {
            entry.is_dirty = true;
            self.dirty.push(index);
            self.dirty_bytes += after;
        }
        Ok(copies)
    }
}

fn stored(storage_key: &[u8], value: Option<bytes::Bytes>, format: Option<&Arc<RowFormat>>) -> Rows {
    value.map(|value| decode_present_rows(storage_key, &value, format)).unwrap_or_default()
}

fn bytes_of(storage_key: &[u8], rows: &Rows) -> usize {
    ENTRY_OVERHEAD_BYTES + storage_key.len() + rows.iter().map(|(row, _)| row.len() + 24).sum::<usize>()
}

pub(crate) fn encode_rows(storage_key: &[u8], rows: &Rows) -> Vec<u8> {
    let mut out = Vec::with_capacity(rows.iter().map(|(row, _)| row.len() + 4).sum());
    for (row, count) in rows {
        let has_count = if *count == 1 { 0 } else { HAS_COUNT };
        if **row == *storage_key {
            put_varint(&mut out, EQUALS_KEY | has_count);
        } else {
            put_varint(&mut out, ((row.len() as u64) << FLAG_BITS) | has_count);
            out.extend_from_slice(row);
        }
        if *count != 1 {
            put_varint(&mut out, count.unsigned_abs());
        }
    }
    out
}

/// The rows of a stored entry, without the values that `dropping_format` removes. Rows that differed only in these become
/// copies of one row.
pub(crate) fn decode_present_rows(storage_key: &[u8], value: &[u8], dropping_format: Option<&Arc<RowFormat>>) -> Rows {
    let stored = decode_rows(storage_key, value);
    let Some(format) = dropping_format else { return stored };

    let mut rows = Rows::with_capacity(stored.len());
    for (row, count) in stored {
        let row = Box::<[u8]>::from(format.without_dropped(&row));
        match rows.iter_mut().find(|(known, _)| *known == row) {
            Some((_, known_count)) => *known_count += count,
            None => rows.push((row, count)),
        }
    }
    rows
}

/// The rows of a stored entry as they were written, so they can have the values of dropped columns. Omits undecodable
/// data; the store itself verifies its bytes.
pub(crate) fn decode_rows(storage_key: &[u8], mut value: &[u8]) -> Rows {
    let mut take_row = || {
        let head = take_varint(&mut value)?;
        let row = if head & EQUALS_KEY == 0 { value.split_off(..(head >> FLAG_BITS) as usize)? } else { storage_key };
        let count = if head & HAS_COUNT == 0 { 1 } else { take_varint(&mut value)? };
        Some((Box::<[u8]>::from(row), count as i64))
    };

    let mut rows = Rows::new();
    while let Some(row) = take_row() {
        rows.push(row);
    }
    rows
}
