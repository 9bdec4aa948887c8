//! The secondary indexes of a materialized view or a stored table. Queries, subscriptions and sinks use them to find
//! rows by other columns than the key.
//!
//! The key of an *entry* begins with the number of its index and the indexed values of a row, so the entries are in the
//! order of those values. Its value has a copy of the row, or the *storage key* under which the relation stores that
//! row.
//!
//! Entries change together with the rows, and are stored in the same checkpoint, so an index is never behind. Writing
//! an entry is idempotent. A new index can therefore be filled from a snapshot while the relation advances.
//!
//! Invariant: unless an index is being removed, the relation has the row of each of its entries.

pub(crate) mod entry;
mod key;
mod list;
mod planned;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::KeyReader;
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_sql_catalog::{CatalogItem, IndexDefinition};

pub(crate) use self::entry::entry_without_dropped;
pub use self::key::{IndexKey, KeyPart};
use self::list::LIST;
pub(crate) use self::list::migrate_indexes;
pub use self::planned::PlannedIndex;
use crate::state::result::{ResultRows, Rows};
use crate::store::row_codec::{EncodedRows, RowCodec};
use crate::types::run_error::{RunError, cannot_encode, state_failed};

pub(crate) const ENTRIES: &str = "ordered index entries";
/// The most rows that a lookup returns, because it holds the lock of the view. For more rows, the query scans instead.
pub const LOOKUP_ROWS_MAX: usize = 16 * 1024;
pub(crate) const LOOKUP_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The entries of a dropped index that are removed between two steps.
const REMOVED_MAX: usize = 16 * 1024;
/// The number of entries from which the size of an index is estimated.
const SAMPLED_MAX: usize = 64;
/// The approximate memory overhead per entry.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// Why an index of `relation` cannot be used since a migration of its captured table. `None` if it can be used.
pub fn index_error(relation: &CatalogItem, index: &IndexDefinition) -> Option<String> {
    let rows = relation.is_stored_table().then(|| relation.relation())?.ok()?;
    PlannedIndex::of_index(rows.schema(), index).err().map(|error| error.message)
}

/// The key of an entry, and its new value. `None` removes it.
type EntryChange = (Vec<u8>, Option<Bytes>);

pub(crate) struct Indexes {
    list: KvTable,
    pub entries: KvTable,
    /// By the start of the keys of their entries, which is the number of the index.
    pub by_prefix: BTreeMap<Vec<u8>, Index>,
    /// The entries that changed since the last checkpoint. `None` removes one.
    pub changed: BTreeMap<Vec<u8>, Option<Bytes>>,
    pub dirty_bytes: usize,
}

#[derive(Clone)]
pub(crate) struct Index {
    /// `None` if it was dropped, or if its expressions can no longer be planned. It is then only removed.
    pub key: Option<Arc<IndexKey>>,
    pub is_complete: bool,
}

impl Indexes {
    pub fn open(tables: &Tables, codec: &RowCodec) -> Result<Self, RunError> {
        let list = tables.table(LIST).map_err(state_failed)?;
        let entries = tables.table(ENTRIES).map_err(state_failed)?;
        let mut by_prefix = BTreeMap::new();

        for entry in list.scan(&[]) {
            let (prefix, value) = entry.map_err(state_failed)?;
            by_prefix.insert(prefix.to_vec(), Index::decode(value, codec.schema()));
        }
        Ok(Self { list, entries, by_prefix, changed: BTreeMap::new(), dirty_bytes: 0 })
    }

    /// For a frozen copy whose rows have got other types. Lookups then scan the rows.
    pub fn forget_all(&mut self) {
        self.by_prefix.clear();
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
        self.prefix_where(|key| key.has_columns(columns)).is_some()
    }

    /// Whether the entries of a dropped index are still being removed.
    pub fn has_dropped(&self) -> bool {
        self.by_prefix.values().any(|index| index.key.is_none())
    }

    pub fn has(&self, key: &IndexKey) -> bool {
        self.prefix_of(key).is_some()
    }

    /// The average size of the first entries of a complete index, before compression.
    pub fn entry_bytes(&self, key: &IndexKey) -> Option<u64> {
        let prefix = self.prefix_of(key)?;
        let stored = self.entries.scan(prefix).map_while(Result::ok).map(|(key, value)| key.len() + value.len());
        let changed = self.changed.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(prefix));
        let changed = changed.filter_map(|(key, value)| Some(key.len() + value.as_ref()?.len()));

        let sizes = Vec::from_iter(stored.chain(changed).take(SAMPLED_MAX));
        Some((sizes.iter().sum::<usize>() / sizes.len().max(1)) as u64)
    }

    /// Makes the entries for these rows agree with `result`, in the index with the prefix `only` or in all.
    pub fn update(
        &mut self,
        (result, codec): (&ResultRows, &RowCodec),
        batch: &RecordBatch,
        rows: &EncodedRows,
        only: Option<&[u8]>,
    ) -> Result<(), RunError> {
        for (prefix, index) in &self.by_prefix {
            let is_chosen = batch.num_rows() > 0 && only.is_none_or(|only| only == &prefix[..]);
            let Some(key) = index.key.as_ref().filter(|_| is_chosen) else { continue };
            for (key, value) in entries_of(prefix, key, (result, codec), batch, rows)? {
                self.dirty_bytes += ENTRY_OVERHEAD_BYTES + value.as_ref().map_or(0, Bytes::len);
                self.changed.insert(key, value);
            }
        }
        Ok(())
    }

    /// The current rows whose `columns` have the encoded `values`. `None` without a complete index, or if they are too many.
    pub fn rows(&self, result: &ResultRows, columns: &[usize], values: &[u8]) -> Result<Option<Rows>, RunError> {
        let Some(prefix) = self.prefix_where(|key| key.has_columns(columns)) else { return Ok(None) };
        let prefix = [&prefix[..], values].concat();

        let changed = self.changed.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        let changed = changed.filter_map(|(key, value)| Some(Ok((Bytes::copy_from_slice(key), value.clone()?))));
        let stored = self.entries.scan(&prefix);
        let stored = stored.filter(|entry| !entry.as_ref().is_ok_and(|(key, _)| self.changed.contains_key(&key[..])));

        let mut rows = Rows::new();
        let mut bytes = 0;
        for entry in stored.chain(changed) {
            let (_, value) = entry.map_err(state_failed)?;
            for row in entry::rows(&value, result).map_err(state_failed)? {
                bytes += row.0.len();
                if rows.len() == LOOKUP_ROWS_MAX || bytes > LOOKUP_BYTES_MAX && !rows.is_empty() {
                    return Ok(None);
                }
                rows.push(row);
            }
        }
        Ok(Some(rows))
    }

    pub fn commit_into(&self, batch: &mut TablesBatch) -> Result<(), RunError> {
        for (prefix, index) in &self.by_prefix {
            batch.put(&self.list, prefix, index.encode()).map_err(state_failed)?;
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

    /// `None` unless the index is complete.
    pub fn prefix_of(&self, key: &IndexKey) -> Option<&Vec<u8>> {
        self.prefix_where(|other| other.signature == key.signature)
    }

    fn prefix_where(&self, is_wanted: impl Fn(&IndexKey) -> bool) -> Option<&Vec<u8>> {
        let mut complete = self.by_prefix.iter().filter(|(_, index)| index.is_complete);
        complete.find(|(_, index)| index.key.as_deref().is_some_and(&is_wanted)).map(|(prefix, _)| prefix)
    }

    /// Adds an incomplete index, unless it exists. Returns its prefix.
    pub fn add(&mut self, key: &Arc<IndexKey>) -> Vec<u8> {
        if let Some((prefix, _)) = self.by_prefix.iter().find(|(_, index)| index.has_key(key)) {
            return prefix.clone();
        }

        let mut prefixes = (0..=u16::MAX).map(|number| number.to_be_bytes().to_vec());
        let prefix = prefixes.find(|prefix| !self.by_prefix.contains_key(prefix)).expect("a relation has few indexes");
        self.by_prefix.insert(prefix.clone(), Index { key: Some(Arc::clone(key)), is_complete: false });
        prefix
    }

    /// Removes some entries of a dropped index, and with the last of them the index. This is valid for any checkpoint.
    pub fn remove_part(&mut self, prefix: &[u8], tables: &Tables) -> Result<(), daybook_kv::TablesError> {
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
            batch.put(&self.list, prefix, self.by_prefix[prefix].encode())?;
        }
        tables.commit(batch, false)
    }
}

impl Index {
    fn has_key(&self, key: &IndexKey) -> bool {
        self.key.as_ref().is_some_and(|own| own.signature == key.signature)
    }
}

/// The changes that make the entries of these rows agree with `result`. A later change replaces an earlier one.
fn entries_of(
    prefix: &[u8],
    index: &IndexKey,
    (result, codec): (&ResultRows, &RowCodec),
    batch: &RecordBatch,
    rows: &EncodedRows,
) -> Result<Vec<EntryChange>, RunError> {
    let values_of = |batch: &RecordBatch| {
        let values = index.stored_values(batch).map_err(|error| RunError::Blocked(error.message))?;
        index.encode(&values).map_err(cannot_encode)
    };

    let values = values_of(batch)?;
    let mut changes = Vec::new();
    let mut only_rows = Vec::new();
    // The storage keys that can have other rows than those of the batch.
    let mut others = BTreeSet::new();
    let mut reader = KeyReader::default();
    for at in 0..batch.num_rows() {
        let storage_key = rows.storage_key(at);
        let key = entry::key(prefix, values.row(at).data(), &storage_key);
        let found = result.get_next(&storage_key, &mut reader).map_err(state_failed)?;
        if matches!(&found[..], [(only, _)] if **only == *rows.row(at)) {
            only_rows.push((at, key, entry::of_only_row(&found, &storage_key, result.total_bytes())));
        } else {
            changes.push((key, None));
            others.extend((!found.is_empty()).then_some(storage_key));
        }
    }

    for (at, key, value) in only_rows {
        others.remove(&rows.storage_key(at));
        changes.push((key, Some(value)));
    }

    // Another row of the same storage key can share the entry of a row that has come or gone.
    for storage_key in others {
        let found = result.get(&storage_key).map_err(state_failed)?;
        let values = values_of(&codec.decode(found.iter().map(|(row, _)| &row[..])).map_err(cannot_encode)?)?;
        let mut by_key = BTreeMap::<Vec<u8>, Rows>::new();
        for (row, values) in found.iter().zip(values.iter()) {
            by_key.entry(entry::key(prefix, values.data(), &storage_key)).or_default().push(row.clone());
        }
        changes.extend(by_key.into_iter().map(|(key, rows)| (key, Some(entry::of_copies(&rows)))));
    }
    Ok(changes)
}
