//! The record keys of rows that were deleted or replaced, and that only the history of a table still has.
//!
//! A person is often deleted first and erased later. The history then has the rows of that person, but not their records.
//! An erasure has only hashes of record keys, and a row does not show how a producer has spelled its key. So whenever a
//! row loses its record key, that key is stored here with the primary key, until the history no longer has the row.
//!
//! The *history* is the earlier rows that a table retains for `AS OF` and for its readers. Changes of this list stay in
//! memory until the next *checkpoint*, which writes the whole state of the table to disk as of one LSN.
//!
//! An *erasure* removes chosen records, usually those of one person, with all their copies. It must find the rows of
//! these records in the history too.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use daybook_dataflow::DataflowError;
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_types::Lsn;
use daybook_types::codec::{Codec, Reader};

use crate::error::RelationError;

const TABLE: &str = "former keys";
const FORMAT_VERSION: u8 = 1;
/// The added keys share buffers of this size.
const BUFFER_BYTES: usize = 1024;

/// The key of a record, and the primary key of the row that it has made.
#[derive(Clone, Debug, Codec)]
pub struct FormerKey {
    pub record_key: Bytes,
    /// In the form of [`crate::PrimaryKeyFormat`].
    pub primary_key: Bytes,
}

/// One list of keys for each checkpoint that has added any, by the LSN of that checkpoint.
pub(super) struct FormerKeys {
    table: KvTable,
    lsns: BTreeSet<Lsn>,
    /// The lists that differ from the table. An empty one is removed.
    changed: BTreeMap<Lsn, Vec<FormerKey>>,
    /// The list of the next checkpoint.
    added: Vec<FormerKey>,
    added_bytes: usize,
    buffer: BytesMut,
}

impl FormerKeys {
    pub fn open(tables: &Tables) -> Result<Self, DataflowError> {
        let table = tables.table(TABLE).map_err(DataflowError::State)?;
        let mut lsns = BTreeSet::new();
        for entry in table.scan(&[]) {
            let (key, _) = entry.map_err(DataflowError::State)?;
            lsns.insert(Lsn(u64::from_be_bytes(*key.first_chunk().ok_or(DataflowError::Malformed)?)));
        }
        Ok(Self { table, lsns, changed: BTreeMap::new(), added: Vec::new(), added_bytes: 0, buffer: BytesMut::new() })
    }

    pub fn add(&mut self, record_key: &[u8], primary_key: &[u8]) {
        self.added_bytes += size_of::<FormerKey>() + record_key.len() + primary_key.len();
        let [record_key, primary_key] = [record_key, primary_key].map(|key| {
            if self.buffer.capacity() < key.len() {
                self.buffer = BytesMut::with_capacity(BUFFER_BYTES.max(key.len()));
            }
            self.buffer.extend_from_slice(key);
            self.buffer.split().freeze()
        });
        self.added.push(FormerKey { record_key, primary_key });
    }

    /// Removes and returns the keys that were added since the last checkpoint.
    pub fn take_added(&mut self) -> Vec<FormerKey> {
        self.added_bytes = 0;
        self.buffer = BytesMut::new();
        std::mem::take(&mut self.added)
    }

    /// Removes and returns the entries whose record keys `is_selected` accepts. All entries must be committed.
    pub fn take(&mut self, is_selected: &dyn Fn(&Bytes) -> bool) -> Result<Vec<FormerKey>, RelationError> {
        assert!(self.added.is_empty(), "an erasure begins with a checkpoint");
        let mut taken = Vec::new();
        for lsn in &self.lsns {
            let mut list = self.list(*lsn)?;
            let count = taken.len();
            taken.extend(list.extract_if(.., |key| is_selected(&key.record_key)));
            if taken.len() > count {
                self.changed.insert(*lsn, list);
            }
        }
        Ok(taken)
    }

    /// The keys of the records that have made rows with these primary keys.
    pub fn of_rows(&self, primary_keys: &BTreeSet<Bytes>) -> Result<BTreeSet<Bytes>, RelationError> {
        let selected =
            |key: &FormerKey| primary_keys.contains(&key.primary_key).then(|| Bytes::copy_from_slice(&key.record_key));
        let mut found = BTreeSet::from_iter(self.added.iter().filter_map(selected));
        for lsn in &self.lsns {
            found.extend(self.list(*lsn)?.iter().filter_map(selected));
        }
        Ok(found)
    }

    /// Removes the keys whose rows were removed at or before `oldest`.
    pub fn forget_up_to(&mut self, oldest: Lsn) {
        let expired = self.lsns.extract_if(..=oldest, |_| true);
        self.changed.extend(expired.map(|lsn| (lsn, Vec::new())));
    }

    /// Writes the lists of `old` to `tables`, which must not be in use yet.
    pub fn copy_from(&mut self, old: &Self, tables: &Tables) -> Result<(), DataflowError> {
        for entry in old.table.scan(&[]) {
            let (lsn, list) = entry.map_err(DataflowError::State)?;
            let mut batch = TablesBatch::default();
            batch.put(&self.table, &lsn, list).map_err(DataflowError::State)?;
            tables.commit(batch, false).map_err(DataflowError::State)?;
        }
        self.lsns.extend(&old.lsns);
        Ok(())
    }

    pub fn dirty_bytes(&self) -> usize {
        self.added_bytes
    }

    /// Adds the changes to the checkpoint at `lsn`.
    pub fn commit_into(&mut self, lsn: Lsn, batch: &mut TablesBatch) -> Result<(), RelationError> {
        if !self.added.is_empty() {
            let mut list = self.list(lsn)?;
            list.extend(self.take_added());
            self.changed.insert(lsn, list);
            self.lsns.insert(lsn);
        }

        for (lsn, list) in std::mem::take(&mut self.changed) {
            let key = lsn.0.to_be_bytes();
            let written = match list.is_empty() {
                true => batch.remove(&self.table, &key),
                false => {
                    batch.put(&self.table, &key, daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(&list)))
                }
            };
            written.map_err(DataflowError::State)?;
        }
        Ok(())
    }

    fn list(&self, lsn: Lsn) -> Result<Vec<FormerKey>, RelationError> {
        if let Some(changed) = self.changed.get(&lsn) {
            return Ok(changed.clone());
        }
        let stored = self.table.get(&lsn.0.to_be_bytes()).map_err(DataflowError::State)?;
        let list =
            stored.map(|bytes| daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get::<Vec<FormerKey>>));
        Ok(list.transpose()?.unwrap_or_default())
    }
}
