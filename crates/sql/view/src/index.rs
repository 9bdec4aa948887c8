//! The indexes of a view or a table. They change with the result and are stored in the same batch, so they are never behind it.
//!
//! An entry has the indexed values of a row, and a copy of that row or its storage key. Writing it is idempotent, so an
//! index is filled from a snapshot while the view advances. The entries are in the order of the values.
//!
//! Invariant: unless an index is being removed, the result has the row of each of its entries.

pub(crate) mod builder;
mod entry;
mod key;
mod range;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use daybook_kv::{Table, Tables, TablesBatch};
use daybook_sql_catalog::{CatalogItem, IndexDefinition, IndexPart};

pub use self::key::{IndexKey, KeyPart, comparable_form};
pub use self::range::{FirstRows, KeyRange};
use crate::difference::hash_of;
use crate::result::{ResultRows, Rows};
use crate::row_codec::{EncodedRows, RowCodec, storage_key_of};
use crate::run_error::{RunError, cannot_encode, state_failed};

const LIST: &str = "ordered indexes";
const ENTRIES: &str = "ordered index entries";
/// The most rows that a lookup returns, because it holds the lock of the view. For more rows, the query scans instead.
pub const LOOKUP_ROWS_MAX: usize = 16 * 1024;
const LOOKUP_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The entries of a dropped index that are removed between two steps.
const REMOVED_MAX: usize = 16 * 1024;
/// The number of entries from which the size of an index is estimated.
const SAMPLED_MAX: usize = 64;
/// The approximate memory overhead per entry.
const ENTRY_OVERHEAD_BYTES: usize = 96;
/// The first byte of a value in the list of indexes.
const INCOMPLETE: u8 = 0;
const COMPLETE: u8 = 1;
const REMOVING: u8 = 2;

/// Why an index of `relation` cannot be used since a migration of its captured table. `None` if it can be used.
pub fn index_error(relation: &CatalogItem, index: &IndexDefinition) -> Option<String> {
    let rows = relation.is_stored_table().then(|| relation.relation())?.ok()?;
    IndexKey::of_index(rows.schema(), index).err().map(|error| error.message)
}

pub(crate) struct Indexes {
    list: Table,
    entries: Table,
    /// By the start of the keys of their entries.
    by_prefix: BTreeMap<Vec<u8>, Index>,
    /// The entries that changed since the last checkpoint. `None` removes one.
    changed: BTreeMap<Vec<u8>, Option<Bytes>>,
    pub dirty_bytes: usize,
}

#[derive(Clone)]
struct Index {
    /// `None` if it was dropped, or if its expressions can no longer be planned. It is then only removed.
    key: Option<Arc<IndexKey>>,
    is_complete: bool,
}

impl Indexes {
    pub fn open(tables: &Tables, codec: &RowCodec) -> Result<Self, RunError> {
        let list = tables.table(LIST).map_err(state_failed)?;
        let entries = tables.table(ENTRIES).map_err(state_failed)?;
        let mut by_prefix = BTreeMap::new();

        for entry in list.scan(&[]) {
            let (prefix, value) = entry.map_err(state_failed)?;
            let key = stored_key(codec.schema(), &prefix, value.get(1..).unwrap_or_default());
            let key = key.filter(|_| !value.starts_with(&[REMOVING]));
            let is_complete = key.is_some() && value.starts_with(&[COMPLETE]);
            by_prefix.insert(prefix.to_vec(), Index { key, is_complete });
        }
        Ok(Self { list, entries, by_prefix, changed: BTreeMap::new(), dirty_bytes: 0 })
    }

    /// A copy for reads, which later changes and commits do not affect.
    pub fn frozen(&self) -> Self {
        Self {
            list: self.list.snapshot(),
            entries: self.entries.snapshot(),
            by_prefix: self.by_prefix.clone(),
            changed: self.changed.clone(),
            ..*self
        }
    }

    /// For the index on the stored bytes of these columns.
    pub fn is_complete(&self, columns: &[usize]) -> bool {
        self.of_columns(columns).is_some()
    }

    pub fn has(&self, key: &IndexKey) -> bool {
        self.by_prefix.get(&key.prefix).is_some_and(|index| index.is_complete)
    }

    /// The average size of the first entries of a complete index, before compression.
    pub fn entry_bytes(&self, key: &IndexKey) -> Option<u64> {
        let prefix = self.has(key).then_some(&key.prefix)?;
        let stored = self.entries.scan(prefix).map_while(Result::ok).map(|(key, value)| key.len() + value.len());
        let changed = self.changed.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(prefix));
        let changed = changed.filter_map(|(key, value)| Some(key.len() + value.as_ref()?.len()));

        let sizes = Vec::from_iter(stored.chain(changed).take(SAMPLED_MAX));
        Some((sizes.iter().sum::<usize>() / sizes.len().max(1)) as u64)
    }

    /// Makes the entries for these rows agree with `result`, in the index with the prefix `only` or in all.
    pub fn update(
        &mut self,
        result: &ResultRows,
        batch: &RecordBatch,
        rows: &EncodedRows,
        only: Option<&[u8]>,
    ) -> Result<(), RunError> {
        let keys = self.by_prefix.values().filter_map(|index| index.key.as_ref());
        for index in keys.filter(|key| batch.num_rows() > 0 && only.is_none_or(|only| only == key.prefix)) {
            let values = index.stored_values(batch).map_err(|error| RunError::Blocked(error.message))?;
            let values = index.encode(&values).map_err(cannot_encode)?;
            for at in 0..batch.num_rows() {
                let row = rows.row(at);
                let storage_key = rows.storage_key(at);
                let found = result.get(&storage_key).map_err(state_failed)?;
                let weight = found.iter().find(|(found, _)| **found == *row).map(|(_, weight)| *weight);
                let value = weight.map(|weight| entry::value(row, weight, &storage_key));

                let key = [&index.prefix[..], &storage_key_of(values.row(at).data()), &hash_of(row)].concat();
                self.dirty_bytes += ENTRY_OVERHEAD_BYTES + value.as_ref().map_or(0, Bytes::len);
                self.changed.insert(key, value);
            }
        }
        Ok(())
    }

    /// The current rows whose `columns` have the encoded `values`. `None` without a complete index, or if they are too many.
    pub fn rows(&self, result: &ResultRows, columns: &[usize], values: &[u8]) -> Result<Option<Rows>, RunError> {
        let Some(index) = self.of_columns(columns) else { return Ok(None) };
        let prefix = [&index.prefix[..], values].concat();

        let changed = self.changed.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        let changed = changed.filter_map(|(key, value)| Some(Ok((Bytes::copy_from_slice(key), value.clone()?))));
        let stored = self.entries.scan(&prefix);
        let stored = stored.filter(|entry| !entry.as_ref().is_ok_and(|(key, _)| self.changed.contains_key(&key[..])));

        let mut rows = Rows::new();
        let mut bytes = 0;
        for entry in stored.chain(changed) {
            let (key, value) = entry.map_err(state_failed)?;
            let Some(row) = entry::row(&key, &value, result).map_err(state_failed)? else { continue };

            bytes += row.0.len();
            if rows.len() == LOOKUP_ROWS_MAX || bytes > LOOKUP_BYTES_MAX && !rows.is_empty() {
                return Ok(None);
            }
            rows.push(row);
        }
        Ok(Some(rows))
    }

    pub fn commit_into(&self, batch: &mut TablesBatch) -> Result<(), RunError> {
        for (prefix, Index { key, is_complete }) in &self.by_prefix {
            let mut value = vec![match (key, is_complete) {
                (None, _) => REMOVING,
                (Some(_), false) => INCOMPLETE,
                (Some(_), true) => COMPLETE,
            }];
            if let Some(key) = key.as_ref().filter(|key| key.is_computed()) {
                let parts = Vec::from_iter(key.parts.iter().map(|part| &part.numbered));
                value.extend(serde_json::to_vec(&parts).expect("plain values become JSON"));
            }
            batch.put(&self.list, prefix, value).map_err(state_failed)?;
        }

        let write = |(key, value): (&Vec<u8>, &Option<Bytes>)| match value {
            Some(value) => batch.put(&self.entries, key, value.to_vec()),
            None => batch.remove(&self.entries, key),
        };
        self.changed.iter().try_for_each(write).map_err(state_failed)
    }

    pub fn committed(&mut self) {
        self.changed.clear();
        self.dirty_bytes = 0;
    }

    /// The complete index on the stored bytes of these columns.
    fn of_columns(&self, columns: &[usize]) -> Option<&IndexKey> {
        let complete = self.by_prefix.values().filter(|index| index.is_complete);
        complete.filter_map(|index| index.key.as_deref()).find(|key| key.has_columns(columns))
    }

    /// Removes some entries of a dropped index, and with the last of them the index. This is valid for any checkpoint.
    fn remove_part(&mut self, prefix: &[u8], tables: &Tables) -> Result<(), daybook_kv::TablesError> {
        self.by_prefix.insert(prefix.to_vec(), Index { key: None, is_complete: false });
        self.changed.retain(|key, _| !key.starts_with(prefix));

        let mut batch = TablesBatch::default();
        for entry in self.entries.scan(prefix).take(REMOVED_MAX) {
            batch.remove(&self.entries, &entry?.0)?;
        }

        if batch.len() < REMOVED_MAX {
            batch.remove(&self.list, prefix)?;
            self.by_prefix.remove(prefix);
        } else {
            batch.put(&self.list, prefix, [REMOVING])?;
        }
        tables.commit(batch, false)
    }
}

/// The key of a stored index. `parts` is empty if the prefix has only the numbers of columns.
fn stored_key(schema: &SchemaRef, prefix: &[u8], parts: &[u8]) -> Option<Arc<IndexKey>> {
    let key = if parts.is_empty() {
        let numbers = prefix.as_chunks().0.iter().skip(1).map(|number| usize::from(u16::from_be_bytes(*number)));
        let columns = numbers.map(|column| Some(column).filter(|column| *column < schema.fields().len()));
        IndexKey::of_columns(schema, &columns.collect::<Option<Vec<_>>>()?)?
    } else {
        let name_at = |position: &str| Some(schema.fields().get(position.parse::<usize>().ok()?)?.name().clone());
        let numbered: Vec<IndexPart> = serde_json::from_slice(parts).ok()?;
        let parts = Vec::from_iter(numbered.iter().map(|part| part.renamed(&name_at)));
        Arc::new(IndexKey::new(schema, &parts).ok()?)
    };
    Some(key).filter(|key| key.prefix == prefix)
}
