//! `Store`, the *index store*: the key-value store in which a checkpoint saves all state of a shard other than its
//! records.
//!
//! A checkpoint commits one atomic and durable batch. A start scans the state back into memory, and lookups of old
//! events read it directly. This file has that interface, and configures the engine, fjall, for few large commits.
//!
//! The keys are divided into *spaces*, one for each kind of state. An entry that is too long for the engine is
//! *oversized*, and is stored in parts under a hash of its key. `Generations` has the current database, which
//! [`Store::rewrite`] replaces by a copy.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use daybook_types::SendSync;
use fjall::config::{CompressionPolicy, PartitioningPolicy};
use fjall::{CompressionType, Database, KeyspaceCreateOptions};

use crate::block_cache::BlockCache;
use crate::engine::{Engine, Files, Write};
use crate::engine_key::EngineKey;
use crate::generations::Generations;
use crate::integrity::{Integrity, table_files, verify_manifests};
use crate::oversized::{self, is_oversized};
use crate::{KvError, Space};

/// Name of the keyspace: disk format.
const KEYSPACE: &str = "posted";
const EVENTS_KEYSPACE: &str = "events";
/// One thread flushes and compacts: checkpoints are small and infrequent, and the log needs the cores.
const WORKERS: usize = 1;
/// The engine's minimum. Journal files are sparse, so they use only as much disk as was written.
const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Every space has a handful of tables at most; the rest of the process needs its descriptors for sockets and segments.
const FILES_OPEN_MAX: usize = 64;
/// The limit for the memtables of both keyspaces together.
const MEMTABLE_BYTES_MAX: u64 = 20 * 1024 * 1024;

/// How much memory a store takes.
#[derive(Clone, Debug)]
pub struct Options {
    pub cache: BlockCache,
    /// Writes gathered in memory before they go to tables. Four fifths are for the stream index. More than the default
    /// has no effect.
    pub memtable_bytes_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { cache: BlockCache::default(), memtable_bytes_max: MEMTABLE_BYTES_MAX }
    }
}

/// One change of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put { space: Space, key: Bytes, value: Bytes },
    Remove { space: Space, key: Bytes },
}

impl Op {
    fn sort_key(&self) -> (u8, &[u8]) {
        match self {
            Self::Put { space, key, .. } | Self::Remove { space, key } => (space.tag(), key),
        }
    }
}

/// An open index store. Only one process can open it at a time.
#[derive(SendSync)]
pub struct Store {
    engine: Engine,
    dir: PathBuf,
    /// By space: whether it can have oversized entries. Other spaces do not pay for the search.
    has_oversized: [AtomicBool; Space::ALL.len()],
}

impl Store {
    /// Opens or creates the store in `dir`. The caller must make `dir` itself durable.
    pub fn open(dir: &Path, options: Options) -> Result<Self, KvError> {
        // The engine panics on some damage to its files. Report that as an error of this store.
        let opened = catch_unwind(AssertUnwindSafe(|| Generations::open(dir, options)));
        let files = match opened {
            Err(_) => return Err(KvError::Unreadable { dir: dir.to_owned() }),
            Ok(Err(source)) => return Err(cannot_open(dir, source)),
            Ok(Ok(opened)) => opened,
        };

        let engine = Engine::Files(Box::new(files));
        let store = Self { engine, dir: dir.to_owned(), has_oversized: Space::ALL.map(|_| AtomicBool::new(false)) };
        for space in Space::ALL {
            // An error counts as an entry, so that the read that needs it reports the error.
            let first = store.engine.snapshot().prefix(space, &EngineKey::all_parts(space)).next();
            store.has_oversized[space as usize].store(first.is_some(), Ordering::SeqCst);
        }
        Ok(store)
    }

    /// An empty store without files or threads, for simulations. Its contents last as long as the value.
    pub fn in_memory() -> Self {
        Self {
            engine: Engine::Memory(Mutex::default()),
            dir: PathBuf::new(),
            has_oversized: Space::ALL.map(|_| AtomicBool::new(false)),
        }
    }

    pub fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        let ordered = EngineKey::ordered(space, key);
        let found = ordered.as_ref().map_or(Ok(None), |key| self.engine.get(space, key))?;
        if found.is_some() || !self.has_oversized(space) {
            return Ok(found);
        }

        // A concurrent commit can change the form of the entry, so both forms are read from one snapshot.
        let snapshot = self.engine.snapshot();
        match oversized::join(space, snapshot.prefix(space, &EngineKey::parts(space, key).0)).next() {
            Some(entry) => Ok(Some(entry?.1)),
            None => ordered.map_or(Ok(None), |key| snapshot.get(space, &key)),
        }
    }

    /// All keys that begin with `prefix`, ascending, with their values, as of this moment. An empty prefix is the whole
    /// space. Entries above [`crate::ORDERED_KEY_BYTES_MAX`] or [`crate::WHOLE_VALUE_BYTES_MAX`] are *oversized*. They
    /// follow the others, and are not in key order.
    pub fn scan(
        &self,
        space: Space,
        prefix: &[u8],
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), KvError>> + Send + use<> {
        let snapshot = self.engine.snapshot();
        let ordered = EngineKey::ordered(space, prefix).map(|prefix| snapshot.prefix(space, &prefix));

        let oversized = self.has_oversized(space).then(|| {
            let prefix = prefix.to_vec();
            oversized::join(space, snapshot.prefix(space, &EngineKey::all_parts(space)))
                .filter(move |entry| entry.as_ref().map_or(true, |(key, _)| key.starts_with(&prefix)))
        });
        ordered.into_iter().flatten().chain(oversized.into_iter().flatten())
    }

    /// The keys from `from` up to and not including `to`, ascending, or descending from the back, as of this moment.
    /// Oversized entries have no order and are not included. The bounds can have any length.
    pub fn range(
        &self,
        space: Space,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes), KvError>> + Send + use<> {
        EngineKey::range(space, from, to).map(|range| self.engine.snapshot().range(space, range)).into_iter().flatten()
    }

    /// Applies `batch` atomically across all spaces; the last operation on a key wins. Durable on return. After an
    /// error the store refuses writes until it is reopened. Commits must not run concurrently.
    pub fn commit(&self, mut batch: Vec<Op>) -> Result<(), KvError> {
        // The engine searches for each key separately, so sorted keys make better use of the CPU cache.
        batch.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));

        let mut writes = Vec::with_capacity(batch.len());
        let mut ops = batch.into_iter().peekable();
        while let Some(op) = ops.next() {
            if ops.peek().is_none_or(|next| next.sort_key() != op.sort_key()) {
                self.add_writes(op, &mut writes)?;
            }
        }

        self.engine.commit(writes)
    }

    /// Verifies the files; see [`Self::damage`]. `worked` receives byte counts, and returns whether to continue.
    pub fn scrub(&self, worked: &mut dyn FnMut(u64) -> bool) {
        if let Engine::Files(generations) = &self.engine {
            let files = generations.current();
            // A slow scrub must not keep the files that a rewrite has replaced.
            let integrity = Arc::clone(&files.integrity);
            let dir = files.dir.clone();
            drop(files);
            integrity.scrub(&dir, || generations.current().keyspaces().map(table_files).concat(), worked);
        }
    }

    /// The first damage that a read or a scrub has found.
    pub fn damage(&self) -> Option<String> {
        let Engine::Files(generations) = &self.engine else { return None };
        generations.current().integrity.damage().map(str::to_owned)
    }

    /// Copies all entries to new files and removes the old ones, which also contain removed and replaced values. Reads and
    /// commits continue. `worked` receives byte counts, and returns whether to continue. Files that a long scan still
    /// reads are removed by the first commit after it.
    pub fn rewrite(&self, worked: &mut dyn FnMut(u64) -> bool) -> Result<(), KvError> {
        let Engine::Files(generations) = &self.engine else { return Ok(()) };
        generations.rewrite(worked).map_err(|source| KvError::Rewrite { source })
    }

    /// Removes the files from before a rewrite that are no longer being read. Returns whether none is left.
    pub fn remove_old_files(&self) -> bool {
        let Engine::Files(generations) = &self.engine else { return true };
        generations.remove_old_files()
    }

    /// About the disk space that [`Self::rewrite`] needs.
    pub fn rewrite_bytes(&self) -> u64 {
        let Engine::Files(generations) = &self.engine else { return 0 };
        let files = generations.current();
        // Each entry is written to a journal and to a table.
        2 * (files.keys.disk_space() + files.events.disk_space() + files.database.write_buffer_size())
    }

    /// Writes an entry in the form that its size requires, and removes the rest of its previous form.
    fn add_writes(&self, op: Op, writes: &mut Vec<Write>) -> Result<(), KvError> {
        let (space, key, whole, parts) = match op {
            Op::Put { space, key, value } if is_oversized(&key, &value) => {
                self.has_oversized[space as usize].store(true, Ordering::SeqCst);
                (space, key.clone(), None, oversized::split(&key, &value))
            }
            Op::Put { space, key, value } => (space, key, Some(value), Vec::new()),
            Op::Remove { space, key } => (space, key, None, Vec::new()),
        };
        writes.extend(EngineKey::ordered(space, &key).map(|key| (space, key, whole)));

        if self.has_oversized(space) {
            let mut parts = parts.into_iter();
            for part_key in EngineKey::parts(space, &key).1 {
                let part = parts.next();
                if part.is_none() && self.engine.get(space, &part_key)?.is_none() {
                    break;
                }
                writes.push((space, part_key, part));
            }
        }
        Ok(())
    }

    fn has_oversized(&self, space: Space) -> bool {
        self.has_oversized[space as usize].load(Ordering::SeqCst)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("dir", &self.dir).finish_non_exhaustive()
    }
}

pub(crate) fn open(dir: &Path, options: Options) -> fjall::Result<Files> {
    verify_manifests(dir)?;

    let config = Database::builder(dir)
        .worker_threads(WORKERS)
        // An erasure is verified by a search of all files for the erased data, which cannot decompress this journal.
        .journal_compression(CompressionType::None)
        .max_journaling_size(JOURNAL_BYTES_MAX)
        .max_cached_files(Some(FILES_OPEN_MAX))
        .into_config();
    let database = options.cache.open(config)?;
    // The engine stores these limits permanently. `Files::commit` enforces lower ones.
    let [keys_bytes, events_bytes] = memtable_shares(MEMTABLE_BYTES_MAX);
    let keys = database.keyspace(KEYSPACE, || keyspace_options(keys_bytes))?;
    let events = database.keyspace(EVENTS_KEYSPACE, || keyspace_options(events_bytes))?;
    // The engine syncs the files of a new keyspace, but neither the name of its directory nor that of the database.
    for parent in ["keyspaces", ".."] {
        std::fs::File::open(dir.join(parent))?.sync_all()?;
    }

    let integrity = Integrity::open(&[&keys, &events])?.into();
    let memtable_bytes_max = memtable_shares(options.memtable_bytes_max);
    Ok(Files { database, keys, events, memtable_bytes_max, integrity, dir: dir.to_owned() })
}

/// In the order of [`Files::keyspaces`].
fn memtable_shares(bytes: u64) -> [u64; 2] {
    [bytes / 5, bytes / 5 * 4]
}

/// Table filters and indexes are partitioned on all levels. Unpartitioned, they would exceed the cache with millions of
/// keys, and every lookup would read them again.
fn keyspace_options(memtable_bytes_max: u64) -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(memtable_bytes_max)
        .data_block_compression_policy(CompressionPolicy::disabled())
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
}

fn cannot_open(dir: &Path, source: fjall::Error) -> KvError {
    let dir = dir.to_owned();
    match source {
        fjall::Error::Locked => KvError::Locked { dir },
        fjall::Error::InvalidVersion(_) => KvError::Version { dir },
        source => KvError::Open { dir, source },
    }
}

#[cfg(test)]
mod tests;
