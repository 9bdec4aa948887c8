//! The index store, implemented on fjall.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fjall::config::PartitioningPolicy;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable as _};

use crate::block_cache::BlockCache;
use crate::memory::Memory;
use crate::{KvError, Space};

/// The engine stores key lengths in 16 bits, and one byte is the space's tag.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize - 1;
/// Far above any index value, and below the engine's 32-bit limit.
pub const VALUE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Name of the keyspace: disk format.
const KEYSPACE: &str = "posted";
const EVENTS_KEYSPACE: &str = "events";
/// One thread flushes and compacts: checkpoints are small and infrequent, and the log needs the cores.
const WORKERS: usize = 1;
/// The engine's minimum. Journal files are sparse, so they use only as much disk as was written.
const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Every space has a handful of tables at most; the rest of the process needs its descriptors for sockets and segments.
const FILES_OPEN_MAX: usize = 64;

/// How much memory a store takes.
#[derive(Clone, Debug)]
pub struct Options {
    pub cache: BlockCache,
    /// Writes gathered in memory before they go to a table. Fixed when the store is made.
    pub memtable_bytes_max: u64,
    /// The same for the stream index.
    pub events_memtable_bytes_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            cache: BlockCache::default(),
            memtable_bytes_max: 4 * 1024 * 1024,
            events_memtable_bytes_max: 16 * 1024 * 1024,
        }
    }
}

/// One change of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put { space: Space, key: Bytes, value: Bytes },
    Remove { space: Space, key: Bytes },
}

impl Op {
    fn place(&self) -> (u8, &[u8]) {
        match self {
            Self::Put { space, key, .. } | Self::Remove { space, key } => (space.tag(), key),
        }
    }
}

/// An open index store. Only one process can open it at a time.
pub struct Store {
    engine: Engine,
    dir: PathBuf,
}

enum Engine {
    Files(Files),
    Memory(Memory),
}

struct Files {
    database: Database,
    /// All small spaces, distinguished by tag. Separate keyspaces would each cost twenty fsyncs at creation and their
    /// own memtables and files, which is worthwhile only for a large space.
    keys: Keyspace,
    /// The stream index. It is large, so its tables must not be merged repeatedly with those of the small spaces.
    events: Keyspace,
}

impl Store {
    /// Opens or creates the store in `dir`. The caller must make `dir` itself durable.
    pub fn open(dir: &Path, options: Options) -> Result<Self, KvError> {
        // The engine panics on some damage to its files. Report that as an error of this store.
        let opened = catch_unwind(AssertUnwindSafe(|| open(dir, options)));
        let (database, keys, events) = match opened {
            Err(_) => return Err(KvError::Unreadable { dir: dir.to_owned() }),
            Ok(Err(source)) => return Err(cannot_open(dir, source)),
            Ok(Ok(opened)) => opened,
        };
        Ok(Self { engine: Engine::Files(Files { database, keys, events }), dir: dir.to_owned() })
    }

    /// An empty store without files or threads, for simulations. Its contents last as long as the value.
    pub fn in_memory() -> Self {
        Self { engine: Engine::Memory(Memory::default()), dir: PathBuf::new() }
    }

    pub fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        match &self.engine {
            Engine::Files(files) => {
                let value = files.keys(space).get(tagged(space, key));
                Ok(value.map_err(|source| KvError::Read { space, source })?.map(Bytes::from))
            }
            Engine::Memory(memory) => Ok(memory.version().get(space, key)),
        }
    }

    /// All keys that begin with `prefix`, ascending, with their values, as of this moment. An empty prefix is the whole space.
    pub fn scan(
        &self,
        space: Space,
        prefix: &[u8],
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), KvError>> + Send + use<> {
        match &self.engine {
            // Use a snapshot, because the engine's iterators see concurrent commits.
            Engine::Files(files) => {
                from_files(space, files.database.snapshot().prefix(files.keys(space), tagged(space, prefix)))
            }
            Engine::Memory(memory) => {
                from_memory(memory.version().take_while(space, prefix, |key| key.starts_with(prefix)))
            }
        }
    }

    /// The keys from `from` up to and not including `to`, ascending, or descending from the back, as of this moment.
    pub fn range(
        &self,
        space: Space,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes), KvError>> + Send + use<> {
        match &self.engine {
            // The engine does not accept a range that ends before it begins.
            Engine::Files(_) if from >= to => from_memory(Vec::new()),
            Engine::Files(files) => {
                let range = tagged(space, from)..tagged(space, to);
                from_files(space, files.database.snapshot().range(files.keys(space), range))
            }
            Engine::Memory(memory) => from_memory(memory.version().take_while(space, from, |key| key < to)),
        }
    }

    /// Applies `batch` atomically across all spaces; the last operation on a key wins. Durable on return. After an
    /// error the store refuses writes until it is reopened.
    pub fn commit(&self, batch: Vec<Op>) -> Result<(), KvError> {
        for op in &batch {
            let (Op::Put { space, key, .. } | Op::Remove { space, key }) = op;
            check_key(*space, key)?;
            if let Op::Put { value, .. } = op
                && value.len() > VALUE_BYTES_MAX
            {
                return Err(KvError::Value { space: *space, bytes: value.len() });
            }
        }
        match &self.engine {
            Engine::Files(files) => files.commit(batch)?,
            Engine::Memory(memory) => memory.commit(batch),
        }
        Ok(())
    }
}

impl Files {
    fn keys(&self, space: Space) -> &Keyspace {
        if space.is_of_streams() { &self.events } else { &self.keys }
    }

    fn commit(&self, mut batch: Vec<Op>) -> Result<(), KvError> {
        // The engine searches for each key separately, so sorted keys make better use of the CPU cache.
        batch.sort_by(|a, b| a.place().cmp(&b.place()));
        let mut writes = self.database.batch().durability(Some(PersistMode::SyncData));
        for op in &batch {
            match op {
                // Copied, since the engine keeps them long and they may be slices of something large.
                Op::Put { space, key, value } => writes.insert(self.keys(*space), tagged(*space, key), &value[..]),
                Op::Remove { space, key } => writes.remove(self.keys(*space), tagged(*space, key)),
            }
        }
        writes.commit().map_err(|source| KvError::Commit { source })
    }
}

/// Keys without their tag, with their values.
type Pairs = Box<dyn DoubleEndedIterator<Item = Result<(Bytes, Bytes), KvError>> + Send>;

fn from_files(space: Space, entries: fjall::Iter) -> Pairs {
    Box::new(entries.map(move |entry| match entry.into_inner() {
        Ok((key, value)) => Ok((Bytes::from(key).slice(1..), value.into())),
        Err(source) => Err(KvError::Read { space, source }),
    }))
}

fn from_memory(pairs: Vec<(Bytes, Bytes)>) -> Pairs {
    Box::new(pairs.into_iter().map(Ok))
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("dir", &self.dir).finish_non_exhaustive()
    }
}

fn open(dir: &Path, options: Options) -> fjall::Result<(Database, Keyspace, Keyspace)> {
    let config = Database::builder(dir)
        .worker_threads(WORKERS)
        .max_journaling_size(JOURNAL_BYTES_MAX)
        .max_cached_files(Some(FILES_OPEN_MAX))
        .into_config();
    let database = options.cache.open(config)?;
    let keys = database.keyspace(KEYSPACE, || keyspace_options(options.memtable_bytes_max))?;
    let events = database.keyspace(EVENTS_KEYSPACE, || keyspace_options(options.events_memtable_bytes_max))?;
    Ok((database, keys, events))
}

/// Table filters and indexes are partitioned on all levels. Unpartitioned, they would exceed the cache with millions of
/// keys, and every lookup would read them again.
pub(crate) fn keyspace_options(memtable_bytes_max: u64) -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(memtable_bytes_max)
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
}

/// The key as stored in the engine: the tag of its space, then the key.
fn tagged(space: Space, key: &[u8]) -> Vec<u8> {
    let mut tagged = Vec::with_capacity(1 + key.len());
    tagged.push(space.tag());
    tagged.extend_from_slice(key);
    tagged
}

fn cannot_open(dir: &Path, source: fjall::Error) -> KvError {
    let dir = dir.to_owned();
    match source {
        fjall::Error::Locked => KvError::Locked { dir },
        fjall::Error::InvalidVersion(_) => KvError::Version { dir },
        source => KvError::Open { dir, source },
    }
}

fn check_key(space: Space, key: &[u8]) -> Result<(), KvError> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(KvError::Key { space, bytes: key.len() });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
