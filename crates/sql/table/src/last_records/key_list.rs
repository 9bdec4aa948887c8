//! A set of keys that is stored beside a table, and can be listed without reading the other keys of that table.
//!
//! A table uses it for the keys whose records have values that no column reads. After `ADD COLUMN`, only the rows of
//! these keys can change, so only they are decoded again (`migration.rs`). Changes stay in memory until `commit_into`
//! adds them to the next checkpoint.

use std::borrow::Cow;
use std::collections::HashMap;

use bytes::Bytes;
use daybook_dataflow::{DataflowError, Keys};
use daybook_kv::{KvTable, TablesBatch, TablesError};
use xxhash_rust::xxh3::xxh3_128;

/// A longer key is stored as a value, under its first bytes and its hash.
const KEY_BYTES_MAX: usize = 1024;
/// The approximate memory of a changed entry, without its key.
const ENTRY_BYTES: usize = 48;

pub(super) struct KeyList {
    table: Option<KvTable>,
    /// For each key that has changed since the last commit, whether it is in the set.
    changed: HashMap<Bytes, bool>,
    dirty_bytes: usize,
    /// False only if the set has been empty since it was opened.
    pub has_had_keys: bool,
}

impl KeyList {
    /// Without a table, the set stays empty.
    pub fn open(table: Option<KvTable>) -> Self {
        let has_had_keys = table.as_ref().is_some_and(|table| table.scan(&[]).next().is_some());
        Self { table, changed: HashMap::new(), dirty_bytes: 0, has_had_keys }
    }

    pub fn set(&mut self, key: &Bytes, is_listed: bool) {
        self.has_had_keys |= is_listed;
        if self.table.is_some() && self.changed.insert(key.clone(), is_listed).is_none() {
            self.dirty_bytes += ENTRY_BYTES + key.len();
        }
    }

    /// The keys as of this moment, each once.
    pub fn keys(&self) -> Keys {
        let changed = self.changed.clone();
        let added = changed.iter().filter(|(_, is_listed)| **is_listed);
        let added = Vec::from_iter(added.map(|(key, _)| Ok(key.clone())));

        let entries = self.table.as_ref().map(|table| table.scan(&[])).into_iter().flatten();
        let stored = entries.map(|entry| entry.map(|(key, long_key)| if long_key.is_empty() { key } else { long_key }));
        let unchanged = stored.filter(move |key| !key.as_ref().is_ok_and(|key| changed.contains_key(key)));
        Box::new(unchanged.chain(added).map(|key| key.map(|key| key[..].into()).map_err(DataflowError::State)))
    }

    pub fn dirty_bytes(&self) -> usize {
        self.dirty_bytes
    }

    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), TablesError> {
        let Some(table) = &self.table else { return Ok(()) };
        self.dirty_bytes = 0;
        for (key, is_listed) in std::mem::take(&mut self.changed) {
            let (storage_key, value): (Cow<'_, [u8]>, &[u8]) = if key.len() > KEY_BYTES_MAX {
                ([&key[..KEY_BYTES_MAX], &xxh3_128(&key).to_be_bytes()].concat().into(), &key[..])
            } else {
                (key[..].into(), &[])
            };
            if is_listed { batch.put(table, &storage_key, value)? } else { batch.remove(table, &storage_key)? }
        }
        Ok(())
    }
}
