//! Remembers the rows that a scan has found in the target of a sink, so that they can be compared with its input.
//!
//! `VERIFY SINK` needs this, and so does a *load*, which sends a whole table again. The caller *takes* each row of the
//! input, and learns whether the target has it with the same value. The rows that remain at the end exist only in the
//! target. Only ids and digests are kept, and they move to a temporary store on disk when they are many.
//!
//! [`Contents`] is the interface by which a target lets the sink read it back. Each kind of target chooses the bytes of
//! the *id* and of the value of a row, for example a Redis key and its JSON text.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use daybook_connector_api::sink::{Contents, SinkBatch, StoredRow, TargetError};
use daybook_kv::{KvTable, Tables, TablesBatch, TablesError, TablesOptions};
use xxhash_rust::xxh3::xxh3_128;

use crate::fault::Fault;

const MEMORY_BYTES_MAX: usize = if cfg!(test) { 16 * 1024 } else { 32 * 1024 * 1024 };
/// The approximate memory overhead per entry.
const ENTRY_OVERHEAD_BYTES: usize = 96;
const DIGEST_BYTES: usize = 16;
/// The entries of a tombstone and of a row that was taken. That of any other row is its digest, followed by its id.
const DELETED: &[u8] = &[];
const TAKEN: &[u8] = &[1];

pub(crate) struct TargetRows {
    /// By the digest of the id. These are newer than the stored ones.
    recent: HashMap<[u8; DIGEST_BYTES], Bytes>,
    recent_bytes: usize,
    stored: Option<(Tables, KvTable)>,
    directory: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    Different,
    Missing,
    /// The id was taken before.
    Repeated,
}

impl TargetRows {
    pub async fn scan(contents: &mut dyn Contents, scratch: &Path) -> Result<Self, Fault> {
        let directory = scratch.join("scanned-rows");
        let mut rows = Self { recent: HashMap::new(), recent_bytes: 0, stored: None, directory };

        let mut is_first = true;
        while let Some(page) = contents.scan(std::mem::take(&mut is_first)).await? {
            for StoredRow { id, value } in page {
                rows.put(&id, value.map_or(DELETED.into(), |value| [&digest(&value)[..], &id].concat().into()))?;
            }
            tokio::task::yield_now().await;
        }
        Ok(rows)
    }

    pub fn was_empty(&self) -> bool {
        self.recent.is_empty() && self.stored.is_none()
    }

    /// Compares the row that has the id of `expected`, and excludes it from [`Self::remaining`].
    pub fn take(&mut self, expected: &StoredRow) -> Result<Comparison, Fault> {
        let key = digest(&expected.id);
        let entry = match (self.recent.get(&key), &self.stored) {
            (None, Some((_, table))) => table.get(&key)?,
            (entry, _) => entry.cloned(),
        };

        let comparison = match entry.as_deref() {
            None | Some(DELETED) => return Ok(Comparison::Missing),
            Some(TAKEN) => return Ok(Comparison::Repeated),
            Some(entry) if expected.value.as_ref().is_some_and(|value| entry.starts_with(&digest(value))) => {
                Comparison::Equal
            }
            Some(_) => Comparison::Different,
        };
        self.put(&expected.id, TAKEN.into()).map(|()| comparison)
    }

    /// Excludes from [`Self::remaining`] the stored rows that have the keys of the rows `chosen`, whatever their values are.
    /// Returns their number.
    pub async fn take_keys(
        &mut self,
        contents: &mut dyn Contents,
        batch: &SinkBatch,
        chosen: &[usize],
    ) -> Result<u64, Fault> {
        if chosen.is_empty() {
            return Ok(0);
        }

        let keys = batch.select(chosen)?;
        let mut taken = 0;
        for id in one_for_each_row(contents.ids(&keys).await?, &keys)?.into_iter().flatten() {
            taken += u64::from(self.take(&StoredRow { id, value: None })? != Comparison::Missing);
        }
        Ok(taken)
    }

    /// The ids that were not taken.
    pub fn remaining(&mut self) -> Result<impl Iterator<Item = Result<Bytes, TablesError>>, Fault> {
        if self.stored.is_some() {
            self.spill()?;
        }

        let stored = self.stored.iter().flat_map(|(_, table)| table.scan(&[])).map(|pair| pair.map(|(_, entry)| entry));
        let id_of = |entry: Bytes| (entry.len() >= DIGEST_BYTES).then(|| entry.slice(DIGEST_BYTES..));
        Ok(stored.chain(self.recent.values().cloned().map(Ok)).filter_map(move |entry| entry.map(id_of).transpose()))
    }

    fn put(&mut self, id: &[u8], entry: Bytes) -> Result<(), Fault> {
        self.recent_bytes += ENTRY_OVERHEAD_BYTES + entry.len();
        self.recent_bytes -= self.recent.insert(digest(id), entry).map_or(0, |old| ENTRY_OVERHEAD_BYTES + old.len());
        if self.recent_bytes > MEMORY_BYTES_MAX { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> Result<(), Fault> {
        let (tables, table) = self.stored.take().map_or_else(|| self.open(), Ok)?;
        let mut batch = TablesBatch::default();
        self.recent.drain().try_for_each(|(key, entry)| batch.put(&table, &key, entry))?;
        tables.commit(batch, false)?;

        self.stored = Some((tables, table));
        self.recent_bytes = 0;
        Ok(())
    }

    fn open(&self) -> Result<(Tables, KvTable), Fault> {
        let removed = if self.directory.exists() { std::fs::remove_dir_all(&self.directory) } else { Ok(()) };
        let created = removed.and_then(|()| std::fs::create_dir_all(&self.directory));
        created
            .map_err(|error| TargetError::Unavailable(format!("can't create {}: {error}", self.directory.display())))?;

        let tables = Tables::open(&self.directory, TablesOptions::default())?;
        let table = tables.table("rows")?;
        Ok((tables, table))
    }
}

impl Drop for TargetRows {
    fn drop(&mut self) {
        self.stored = None;
        // What remains is removed before the next use.
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// Calls [`Contents::expected`], and checks its answer.
pub(crate) async fn expected_rows(
    contents: &mut dyn Contents,
    batch: &SinkBatch,
) -> Result<Vec<Option<StoredRow>>, TargetError> {
    one_for_each_row(contents.expected(batch).await?, batch)
}

/// A row without an answer would count as stale, and be deleted.
fn one_for_each_row<T>(answers: Vec<T>, batch: &SinkBatch) -> Result<Vec<T>, TargetError> {
    let rows = batch.rows.num_rows();
    if answers.len() != rows {
        return Err(TargetError::Invalid(format!("the target has described {} of {rows} rows", answers.len())));
    }
    Ok(answers)
}

fn digest(bytes: &[u8]) -> [u8; DIGEST_BYTES] {
    xxh3_128(bytes).to_be_bytes()
}
