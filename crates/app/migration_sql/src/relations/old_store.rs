//! Reads the store of one table or view in format 3, and copies its entries to a new store.
//!
//! The old store is a fjall database with one keyspace. As today, a key begins with the number of its table, and table 0
//! has the names of the others. `docs/formats/views.md` at commit f50e8460 describes the tables.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_migration::Progress;
use fjall::{Database, Keyspace, KeyspaceCreateOptions};

use crate::Result;

const KEYSPACE: &str = "tables";
const NAMES: [u8; 2] = [0, 0];
/// The table with the metadata of the checkpoint.
pub(super) const META: &str = "view";
/// The keys of that table whose values have not changed. Those that begin with `decoder ` have not changed either.
const UNCHANGED_META: [&str; 9] =
    ["position", "progress", "topics", "rejected", "missed", "oldest", "shortened", "history", "histories"];
/// The keys and values of one commit.
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) struct OldStore {
    keyspace: Keyspace,
    /// The keyspace can be read only while this is open.
    _database: Database,
    numbers: BTreeMap<String, [u8; 2]>,
}

/// Writes to one table of a new store, in batches of a limited size.
pub(super) struct TableWriter<'a> {
    tables: &'a Tables,
    table: KvTable,
    batch: TablesBatch,
}

impl OldStore {
    pub fn open(dir: &Path) -> Result<Self> {
        let database = Database::builder(dir).worker_threads(1).open()?;
        let keyspace = database.keyspace(KEYSPACE, KeyspaceCreateOptions::default)?;

        let mut numbers = BTreeMap::new();
        for entry in keyspace.prefix(NAMES) {
            let (key, value) = entry.into_inner()?;
            // The other keys here are the markers of commits.
            if let (Ok(name), Ok(number)) = (str::from_utf8(&key[NAMES.len()..]), value[..].try_into()) {
                numbers.insert(name.to_owned(), number);
            }
        }
        Ok(Self { keyspace, _database: database, numbers })
    }

    pub fn table_names(&self) -> impl Iterator<Item = &str> {
        self.numbers.keys().map(String::as_str)
    }

    pub fn get(&self, table: &str, key: &[u8]) -> Result<Option<Bytes>> {
        let Some(number) = self.numbers.get(table) else { return Ok(None) };
        Ok(self.keyspace.get([number, key].concat())?.map(Bytes::from))
    }

    /// The keys and values of a table, in ascending order. A table that does not exist is empty.
    pub fn scan(&self, table: &str) -> impl Iterator<Item = Result<(Bytes, Bytes)>> {
        self.numbers.get(table).into_iter().flat_map(|number| self.keyspace.prefix(number)).map(|entry| {
            let (key, value) = entry.into_inner()?;
            Ok((Bytes::from(key).slice(NAMES.len()..), value.into()))
        })
    }

    /// Copies a table whose entries have not changed.
    pub fn copy(&self, table: &str, new: &Tables, progress: &mut Progress) -> Result<()> {
        let mut writer = TableWriter::new(new, table)?;
        for entry in self.scan(table) {
            let (key, value) = entry?;
            writer.put(&key, value)?;
            progress.advance(1);
        }
        writer.commit()
    }

    /// Copies the position in the log, and the other metadata that has not changed. Returns false if the store has no
    /// checkpoint.
    pub fn copy_meta(&self, new: &Tables) -> Result<bool> {
        let mut writer = TableWriter::new(new, META)?;
        for entry in self.scan(META) {
            let (key, value) = entry?;
            if key.starts_with(b"decoder ") || UNCHANGED_META.iter().any(|name| name.as_bytes() == key) {
                writer.put(&key, value)?;
            }
        }
        writer.commit()?;
        Ok(self.get(META, b"position")?.is_some())
    }
}

impl<'a> TableWriter<'a> {
    pub fn new(tables: &'a Tables, name: &str) -> Result<Self> {
        Ok(Self { tables, table: tables.table(name)?, batch: TablesBatch::default() })
    }

    /// Stores a single value.
    pub fn put_one(tables: &'a Tables, name: &str, key: &[u8], value: impl Into<Vec<u8>>) -> Result<()> {
        let mut writer = Self::new(tables, name)?;
        writer.put(key, value)?;
        writer.commit()
    }

    pub fn put(&mut self, key: &[u8], value: impl Into<Vec<u8>>) -> Result<()> {
        self.batch.put(&self.table, key, value)?;
        if self.batch.bytes() < BATCH_BYTES_MAX { Ok(()) } else { self.commit() }
    }

    pub fn commit(&mut self) -> Result<()> {
        Ok(self.tables.commit(std::mem::take(&mut self.batch), false)?)
    }
}
