//! The indexes of a view or a table. They change with the result and are stored in the same batch, so they are never behind it.
//!
//! An entry points from the indexed values and a row to that row's storage key. Writing it is idempotent, so an index is
//! filled from a snapshot while the view advances. The entries are in the order of the values.

mod range;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::scalar::ScalarValue;
use daybook_kv::{Table, Tables, TablesBatch};
use daybook_types::Lsn;

pub use self::range::{FirstRows, KeyRange};
use crate::difference::hash_of;
use crate::error::SnapshotError;
use crate::result::{ResultRows, Rows};
use crate::row_codec::{EncodedRows, RowCodec};
use crate::runner::RunError;
use crate::shared::{Published, Shared};
use crate::snapshot::Snapshot;
use crate::step::{cannot_encode, state_failed};

const LIST: &str = "ordered indexes";
const ENTRIES: &str = "ordered index entries";
/// The tables of release 0.1, whose entries are in the order of their hashes.
const HASHED: [&str; 2] = ["indexes", "index entries"];
/// A lookup holds the view's lock. If it would return more rows or bytes than this, the query scans instead.
const LOOKUP_ROWS_MAX: usize = 16 * 1024;
const LOOKUP_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The entries of a dropped index that are removed between two steps.
const REMOVED_MAX: usize = 16 * 1024;
/// The approximate memory overhead per entry.
const ENTRY_OVERHEAD_BYTES: usize = 96;

pub(crate) struct Indexes {
    list: Table,
    entries: Table,
    by_columns: BTreeMap<Vec<usize>, Index>,
    /// The entries that changed since the last checkpoint. `None` removes one.
    changed: BTreeMap<Vec<u8>, Option<Bytes>>,
    pub dirty_bytes: usize,
}

struct Index {
    /// The start of the keys of its entries.
    prefix: Vec<u8>,
    /// Its storage keys are the indexed values.
    codec: RowCodec,
    is_complete: bool,
}

/// Creates and drops the indexes of one relation, a part at a time.
#[derive(Default)]
pub(crate) struct IndexBuilder {
    /// The columns of the index that is being filled, and the rows that it may still lack.
    index_build: Option<(Vec<usize>, Snapshot)>,
    has_completed: bool,
}

impl Indexes {
    pub fn open(tables: &Tables, codec: &RowCodec) -> Result<Self, RunError> {
        remove_hashed(tables).map_err(state_failed)?;

        let (list, entries) = (tables.table(LIST).map_err(state_failed)?, tables.table(ENTRIES).map_err(state_failed)?);
        let mut by_columns = BTreeMap::new();

        for entry in list.scan(&[]) {
            let (prefix, value) = entry.map_err(state_failed)?;
            let numbers = prefix.as_chunks().0.iter().map(|number| usize::from(u16::from_be_bytes(*number)));
            let columns: Vec<usize> = numbers.skip(1).collect();
            let index = Index { is_complete: value[..] == [1], ..Index::new(&columns, codec)? };
            by_columns.insert(columns, index);
        }
        Ok(Self { list, entries, by_columns, changed: BTreeMap::new(), dirty_bytes: 0 })
    }

    pub fn is_complete(&self, columns: &[usize]) -> bool {
        self.by_columns.get(columns).is_some_and(|index| index.is_complete)
    }

    /// Makes the entries for these rows agree with `result`, in the index on `only` or in all.
    pub fn update(
        &mut self,
        result: &ResultRows,
        batch: &RecordBatch,
        rows: &EncodedRows,
        only: Option<&[usize]>,
    ) -> Result<(), RunError> {
        for (_, index) in self.by_columns.iter().filter(|(columns, _)| only.is_none_or(|only| only == *columns)) {
            let values = index.codec.encode(batch).map_err(cannot_encode)?;
            for at in 0..batch.num_rows() {
                let (row, place) = (rows.row(at), rows.place(at));
                let exists = result.get(&place).map_err(state_failed)?.iter().any(|(found, _)| **found == *row);

                let key = [&index.prefix[..], &values.place(at), &hash_of(row)].concat();
                self.dirty_bytes += ENTRY_OVERHEAD_BYTES + place.len();
                self.changed.insert(key, exists.then(|| Bytes::copy_from_slice(&place)));
            }
        }
        Ok(())
    }

    /// The current rows whose `columns` have the encoded `values`. `None` without a complete index, or if they are too many.
    pub fn rows(&self, result: &ResultRows, columns: &[usize], values: &[u8]) -> Result<Option<Rows>, RunError> {
        let Some(index) = self.by_columns.get(columns).filter(|index| index.is_complete) else { return Ok(None) };
        let prefix = [&index.prefix[..], values].concat();

        let changed = self.changed.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        let changed = changed.filter_map(|(key, place)| Some(Ok((Bytes::copy_from_slice(key), place.clone()?))));
        let stored = self.entries.scan(&prefix);
        let stored = stored.filter(|entry| !entry.as_ref().is_ok_and(|(key, _)| self.changed.contains_key(&key[..])));

        let (mut rows, mut bytes) = (Rows::new(), 0);
        for entry in stored.chain(changed) {
            let (key, place) = entry.map_err(state_failed)?;
            let found = result.get(&place).map_err(state_failed)?;
            let Some(row) = found.iter().find(|(row, _)| key.ends_with(&hash_of(row))) else { continue };

            bytes += row.0.len();
            if rows.len() == LOOKUP_ROWS_MAX || bytes > LOOKUP_BYTES_MAX && !rows.is_empty() {
                return Ok(None);
            }
            rows.push(row.clone());
        }
        Ok(Some(rows))
    }

    pub fn commit_into(&self, batch: &mut TablesBatch) -> Result<(), RunError> {
        for index in self.by_columns.values() {
            batch.put(&self.list, &index.prefix, [u8::from(index.is_complete)]).map_err(state_failed)?;
        }

        let write = |(key, place): (&Vec<u8>, &Option<Bytes>)| match place {
            Some(place) => batch.put(&self.entries, key, place.to_vec()),
            None => batch.remove(&self.entries, key),
        };
        self.changed.iter().try_for_each(write).map_err(state_failed)
    }

    pub fn committed(&mut self) {
        (self.changed, self.dirty_bytes) = Default::default();
    }

    /// Removes some entries of a dropped index, and with the last of them the index. This is valid for any checkpoint.
    fn remove_part(&mut self, columns: &[usize], tables: &Tables) -> Result<(), daybook_kv::TablesError> {
        let Some(index) = self.by_columns.get_mut(columns) else { return Ok(()) };
        index.is_complete = false;
        self.changed.retain(|key, _| !key.starts_with(&index.prefix));

        let mut batch = TablesBatch::default();
        for entry in self.entries.scan(&index.prefix).take(REMOVED_MAX) {
            batch.remove(&self.entries, &entry?.0)?;
        }

        if batch.len() < REMOVED_MAX {
            batch.remove(&self.list, &index.prefix)?;
            self.by_columns.remove(columns);
        } else {
            batch.put(&self.list, &index.prefix, [0])?;
        }
        tables.commit(batch, false)
    }
}

/// These indexes are then filled again like new ones.
fn remove_hashed(tables: &Tables) -> Result<(), daybook_kv::TablesError> {
    for name in HASHED.into_iter().filter(|name| tables.has_table(name)) {
        let table = tables.table(name)?;
        let mut entries = table.scan(&[]).peekable();
        while entries.peek().is_some() {
            let mut batch = TablesBatch::default();
            entries.by_ref().take(REMOVED_MAX).try_for_each(|entry| batch.remove(&table, &entry?.0))?;
            tables.commit(batch, false)?;
        }
    }
    Ok(())
}

impl Index {
    fn new(columns: &[usize], result: &RowCodec) -> Result<Self, RunError> {
        let numbers = [columns.len()].into_iter().chain(columns.iter().copied());
        let prefix = numbers.flat_map(|number| (number as u16).to_be_bytes()).collect();

        let codec = RowCodec::new(Arc::clone(result.schema()), Some(columns.to_vec())).map_err(cannot_encode)?;
        Ok(Self { prefix, codec, is_complete: false })
    }
}

impl IndexBuilder {
    /// Whether an index was completed since the last call.
    pub fn take_completed(&mut self) -> bool {
        std::mem::take(&mut self.has_completed)
    }

    /// Does a part of the work to create and drop indexes. Returns false if there is none.
    pub fn maintain(&mut self, shared: &Shared, wanted: &BTreeSet<Vec<usize>>) -> Result<bool, RunError> {
        self.index_build.take_if(|(columns, _)| !wanted.contains(columns));
        let next = self.index_build.as_mut().map(|(columns, rows)| (columns.clone(), rows.next()));

        let mut guard = shared.kept.write();
        let Published { indexes, result, codec, tables, .. } =
            guard.as_mut().expect("the view is open while it is followed");
        match next {
            Some((columns, Some(batch))) => {
                let batch = batch.map_err(|error| RunError::Blocked(error.to_string()))?;
                indexes.update(result, &batch, &codec.encode(&batch).map_err(cannot_encode)?, Some(&columns))?;
                return Ok(true);
            }
            Some((columns, None)) => {
                indexes.by_columns.entry(columns).and_modify(|index| index.is_complete = true);
                (self.index_build, self.has_completed) = (None, true);
            }
            None => {}
        }

        if let Some(dropped) = indexes.by_columns.keys().find(|columns| !wanted.contains(*columns)).cloned() {
            return indexes.remove_part(&dropped, tables).map(|()| true).map_err(state_failed);
        }

        let Some(columns) = wanted.iter().find(|columns| !indexes.is_complete(columns)) else { return Ok(false) };
        indexes.by_columns.insert(columns.clone(), Index::new(columns, codec)?);
        drop(guard);

        self.index_build = shared.snapshot(None).ok().map(|rows| (columns.clone(), rows));
        Ok(self.index_build.is_some())
    }
}

impl Shared {
    /// The rows at `at` whose `columns` have these values. `None` if the caller has to scan.
    pub fn lookup_in_index(
        &self,
        at: Lsn,
        columns: &[usize],
        values: &[ScalarValue],
    ) -> Result<Option<Vec<RecordBatch>>, SnapshotError> {
        let kept = self.kept.read();
        let kept = self.readable(kept.as_ref(), at)?;
        self.check_failure(at)?;

        let Some(Index { codec, .. }) = kept.indexes.by_columns.get(columns) else { return Ok(None) };
        let Some(values) = self.place(codec, values)? else { return Ok(None) };
        let current = kept.indexes.rows(&kept.result, columns, &values).map_err(|error| self.unreadable(error))?;
        let Some(mut rows) = current.map(BTreeMap::from_iter) else { return Ok(None) };

        for piece in kept.window.after(at).map_err(|gone| self.gone(at, gone))? {
            let change = self.retained(kept, piece)?;
            let later = codec.encode(&change.batch.rows).map_err(|error| self.unreadable(error))?;
            for (index, weight) in change.batch.weights.iter().enumerate() {
                if later.place(index) == values {
                    *rows.entry(later.row(index).into()).or_default() -= weight;
                }
            }
        }

        let copies = rows.iter().flat_map(|(row, count)| (0..*count).map(|_| &row[..]));
        let copies: Vec<&[u8]> = copies.take(LOOKUP_ROWS_MAX + 1).collect();
        if copies.len() > LOOKUP_ROWS_MAX || copies.iter().map(|row| row.len()).sum::<usize>() > LOOKUP_BYTES_MAX {
            return Ok(None);
        }
        Ok(Some(vec![codec.decode(copies).map_err(|error| self.unreadable(error))?]))
    }
}
