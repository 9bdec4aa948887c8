//! Finds the data file and the row number at which an Iceberg table has the row of a key.
//!
//! The sink needs that for each update and delete, because it marks the old row as deleted by its position. Searching
//! the Parquet files each time would be too slow.
//!
//! The index is a cache on the local disk. It stays valid whether or not a commit succeeds, and whichever program writes:
//!
//! - A key has its newest location and its last committed one. A location counts only while its file is in the table.
//! - A *mark* says that all keys of a file are in the index, and is written after them. The keys of a file without a
//!   mark are read from that file.
//! - A delete does not change the index, since deleting a position twice is harmless. The key is removed when its file
//!   is merged with others.

use std::collections::HashSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use arrow::row::{RowConverter, SortField};
use daybook_connector_api::sink::TargetError;
use daybook_kv::{BlockCache, Tables, TablesBatch, TablesError, TablesOptions};
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_64;

use super::data_file::{DataFile, FileId};
use super::table::IcebergTable;
use super::{deletes, schema};
use crate::{Result, scratch_failed};

/// From this length, a key is replaced by its SHA-256.
const HASH_BYTES: usize = 32;
/// The write buffer of each table of a sink with several.
const SHARED_BUFFER_BYTES_MAX: u64 = 1 << 20;

/// One for all indexes, so that its memory does not grow with the number of tables.
static CACHE: LazyLock<BlockCache> = LazyLock::new(|| BlockCache::new(32 << 20));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub file: FileId,
    pub position: u64,
}

pub(super) struct KeyIndex {
    columns: SchemaRef,
    /// The marked files. After [`Self::follow`], these are the table's data files.
    indexed: HashSet<FileId>,
    directory: PathBuf,
    store: Tables,
    keys: daybook_kv::KvTable,
    marks: daybook_kv::KvTable,
    /// Dropped last. It keeps the next connection from removing the directory while this one is still stopping.
    _lock: File,
}

impl KeyIndex {
    pub(super) fn open(table: &IcebergTable) -> Result<Self> {
        let spec = &table.spec;
        let fields = spec.key.iter().filter_map(|&at| table.schema.field_with_name(spec.schema.field(at).name()).ok());
        let columns = Arc::new(Schema::new(Vec::from_iter(fields.map(|field| field.clone().with_nullable(true)))));

        let lock = File::create(spec.scratch_directory.join("keys.lock")).map_err(scratch_failed)?;
        lock.try_lock().map_err(|error| TargetError::Unavailable(format!("the key index is still in use: {error}")))?;

        // Arrow's encoding of keys can change with its version.
        let identity =
            format!("{} {} {} {columns:?}", table.metadata.table_uuid, table.state.load.0, arrow::ARROW_VERSION);
        let parent = spec.scratch_directory.join("keys");
        let directory = parent.join(format!("{:016x}", xxh3_64(identity.as_bytes())));
        if parent.exists() && !directory.exists() {
            fs::remove_dir_all(&parent).map_err(scratch_failed)?;
        }

        let mut options = TablesOptions { cache: CACHE.clone(), ..TablesOptions::default() };
        // A table has a name only if its sink has several.
        if spec.table.name.is_some() {
            options.memtable_bytes_max = SHARED_BUFFER_BYTES_MAX;
        }

        let open = || {
            let store = Tables::open(&directory, options)?;
            let keys = store.table("keys")?;
            let marks = store.table("marks")?;
            let mut indexed = HashSet::new();
            for mark in marks.scan(&[]) {
                indexed.extend(numbers(&mark?.0).map(FileId));
            }
            Ok(Self { columns, indexed, directory: directory.clone(), store, keys, marks, _lock: lock })
        };
        open().map_err(|error| discard(&directory, &error))
    }

    /// Adapts the index to the current snapshot. The keys of the files `written` are already in it.
    pub(super) fn follow(&mut self, table: &IcebergTable, written: &HashSet<FileId>) -> Result<()> {
        let removed: Vec<_> = self.indexed.extract_if(|id| !table.files.data.contains_key(id)).collect();
        self.change(|batch| removed.iter().try_for_each(|id| batch.remove(&self.marks, &id.0.to_be_bytes())))?;

        for (id, file) in &table.files.data {
            if self.indexed.insert(*id) {
                if !written.contains(id) {
                    self.add_file(table, file)?;
                }
                self.change(|batch| batch.put(&self.marks, &id.0.to_be_bytes(), []))?;
            }
        }
        Ok(())
    }

    /// Gives the keys of some rows a new location, or none for a delete. Returns the locations of the rows that these
    /// replace, which are in the table or in the `pending` files of the next commit.
    pub(super) fn replace(
        &self,
        rows: &RecordBatch,
        changes: impl Iterator<Item = (usize, Option<Location>)>,
        pending: &HashSet<FileId>,
    ) -> Result<Vec<Location>> {
        let keys = self.encode_keys(rows)?;
        let mut replaced = Vec::new();
        self.change(|batch| {
            for (row, new) in changes {
                let known = self.locations(&keys[row])?;
                let committed = self.committed(&known);
                replaced.extend(known.first().copied().filter(|newest| pending.contains(&newest.file)).or(committed));

                if new.is_some() {
                    batch.put(&self.keys, &keys[row], encode_locations([new, committed]))?;
                }
            }
            Ok(())
        })?;
        Ok(replaced)
    }

    /// The encoded keys of those `rows` that have no location. A *load*, which sends all rows again, begins with an
    /// empty index, so these are the keys that it has not written.
    pub(super) fn unknown_keys(&self, rows: &RecordBatch) -> Result<HashSet<Vec<u8>>> {
        let mut unknown = HashSet::new();
        for key in self.encode_keys(rows)? {
            if self.locations(&key).map_err(|error| discard(&self.directory, &error))?.is_empty() {
                unknown.insert(key);
            }
        }
        Ok(unknown)
    }

    /// For a merge: each row moves from a committed location, or is dropped because it is deleted.
    pub(super) fn relocate(&self, rows: &RecordBatch, moves: &[(Location, Option<Location>)]) -> Result<()> {
        let keys = self.encode_keys(rows)?;
        self.change(|batch| {
            for (key, &(old, new)) in keys.iter().zip(moves) {
                if new.is_some() {
                    batch.put(&self.keys, key, encode_locations([new, Some(old)]))?;
                } else if self.committed(&self.locations(key)?) == Some(old) {
                    batch.remove(&self.keys, key)?;
                }
            }
            Ok(())
        })
    }

    fn add_file(&self, table: &IcebergTable, data: &DataFile) -> Result<()> {
        let file = data.id();
        let deleted = deletes::committed(table, data)?;
        for rows in data.read(table, &self.columns)? {
            let (start, rows) = rows?;
            let keys = self.encode_keys(&rows)?;
            let mut live = keys.iter().zip(start..).filter(|(_, position)| !deleted.contains(*position));

            let value = |position| encode_locations([Some(Location { file, position }), None]);
            self.change(|batch| live.try_for_each(|(key, position)| batch.put(&self.keys, key, value(position))))?;
        }
        Ok(())
    }

    /// Newest first.
    fn locations(&self, key: &[u8]) -> std::result::Result<Vec<Location>, TablesError> {
        let numbers = Vec::from_iter(numbers(&self.keys.get(key)?.unwrap_or_default()));
        Ok(numbers.as_chunks().0.iter().map(|&[file, position]| Location { file: FileId(file), position }).collect())
    }

    fn committed(&self, known: &[Location]) -> Option<Location> {
        known.iter().copied().find(|location| self.indexed.contains(&location.file))
    }

    pub(super) fn encode_keys(&self, rows: &RecordBatch) -> Result<Vec<Vec<u8>>> {
        if self.columns.fields().is_empty() {
            return Ok(vec![Vec::new(); rows.num_rows()]);
        }

        let keys = schema::by_name(rows, &self.columns)?;
        let types = self.columns.fields().iter().map(|field| SortField::new(field.data_type().clone()));
        let encoded =
            RowConverter::new(types.collect()).and_then(|converter| converter.convert_columns(keys.columns()));

        let shortened = |key: &[u8]| if key.len() < HASH_BYTES { key.to_vec() } else { Sha256::digest(key).to_vec() };
        Ok(encoded.map_err(TargetError::invalid)?.iter().map(|key| shortened(key.data())).collect())
    }

    /// Without fsync: a power failure loses only the last batches, and with them the marks of their files.
    fn change(&self, fill: impl FnOnce(&mut TablesBatch) -> std::result::Result<(), TablesError>) -> Result<()> {
        let mut batch = TablesBatch::default();
        let changed =
            fill(&mut batch).and_then(|()| if batch.is_empty() { Ok(()) } else { self.store.commit(batch, false) });
        changed.map_err(|error| discard(&self.directory, &error))
    }
}

fn encode_locations(locations: [Option<Location>; 2]) -> Vec<u8> {
    locations.into_iter().flatten().flat_map(|at| [at.file.0, at.position]).flat_map(u64::to_be_bytes).collect()
}

fn numbers(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes)
}

/// Renames the directory, so that the next connection removes it and builds a new index.
fn discard(directory: &std::path::Path, error: &TablesError) -> TargetError {
    match fs::rename(directory, directory.with_extension("damaged")) {
        Ok(()) => TargetError::Unavailable(format!("the key index has failed and will be rebuilt: {error}")),
        Err(_) => scratch_failed(error),
    }
}
