//! The thin layer between the *index store*, in which checkpoints save all state other than records, and its storage
//! engine.
//!
//! The engine is fjall, an LSM tree. Simulations use a map in memory instead, which needs no files or threads. This
//! file gives both the same reads, snapshots and atomic commits, so `store.rs` need not know which one it has.
//!
//! The keys are divided into *spaces*, one for each kind of state, and each key begins with the one-byte *tag* of its
//! space. `Generations` has the current database, which a *rewrite* replaces by a copy without deleted data.
//! `Integrity` records the damage that reads find.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use fjall::{AbstractTree as _, Database, Keyspace, OwnedWriteBatch, PersistMode, Readable as _};

use crate::engine_key::{EngineKey, KeyRange};
use crate::generations::Generations;
use crate::integrity::Integrity;
use crate::oversized::Pair;
use crate::{KvError, Space};

pub(crate) enum Engine {
    Files(Box<Generations>),
    /// Readers keep the version that they started with.
    Memory(Mutex<Arc<Map>>),
}

pub(crate) struct Files {
    pub database: Database,
    /// All small spaces, distinguished by tag. Separate keyspaces would each cost twenty fsyncs at creation and their
    /// own memtables and files, which is worthwhile only for a large space.
    pub keys: Keyspace,
    /// The index of the event streams. It is large, so its tables must not be merged repeatedly with those of the small
    /// spaces.
    pub events: Keyspace,
    /// The sizes at which the memtables of `keys` and of `events` are written to files.
    pub memtable_bytes_max: [u64; 2],
    pub integrity: Arc<Integrity>,
    pub dir: PathBuf,
}

/// The contents as of one moment. Without it, the iterators of fjall see concurrent commits.
pub(crate) enum Snapshot {
    Files(Arc<Files>, fjall::Snapshot),
    Memory(Arc<Map>),
}

type Map = BTreeMap<EngineKey, Bytes>;
/// Without a value, the key is removed.
pub(crate) type Write = (Space, EngineKey, Option<Bytes>);
/// Keys without their tag, with their values.
pub(crate) type Pairs = Box<dyn DoubleEndedIterator<Item = Pair> + Send>;

impl Engine {
    pub fn get(&self, space: Space, key: &EngineKey) -> Result<Option<Bytes>, KvError> {
        match self {
            Self::Files(generations) => {
                let files = generations.current();
                files.value(space, files.keys(space).get(key))
            }
            Self::Memory(_) => self.snapshot().get(space, key),
        }
    }

    pub fn snapshot(&self) -> Snapshot {
        match self {
            Self::Files(generations) => {
                let files = generations.current();
                let snapshot = files.database.snapshot();
                Snapshot::Files(files, snapshot)
            }
            Self::Memory(map) => Snapshot::Memory(Arc::clone(&map.lock().unwrap_or_else(PoisonError::into_inner))),
        }
    }

    pub fn commit(&self, writes: Vec<Write>) -> Result<(), KvError> {
        let mut current = match self {
            Self::Files(generations) => {
                return generations.commit(&writes).map_err(|source| KvError::Commit { source });
            }
            Self::Memory(map) => map.lock().unwrap_or_else(PoisonError::into_inner),
        };

        let map = Arc::make_mut(&mut current);
        for (_, key, value) in writes {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        Ok(())
    }
}

impl Snapshot {
    pub fn get(&self, space: Space, key: &EngineKey) -> Result<Option<Bytes>, KvError> {
        match self {
            Self::Files(files, snapshot) => files.value(space, snapshot.get(files.keys(space), key)),
            Self::Memory(map) => Ok(map.get(key).cloned()),
        }
    }

    pub fn prefix(&self, space: Space, prefix: &EngineKey) -> Pairs {
        match self {
            Self::Files(files, snapshot) => files.pairs(space, snapshot.prefix(files.keys(space), prefix)),
            Self::Memory(map) => {
                from_memory(map.range(prefix..).take_while(|(key, _)| key.as_ref().starts_with(prefix.as_ref())))
            }
        }
    }

    pub fn range(&self, space: Space, range: KeyRange) -> Pairs {
        match self {
            Self::Files(files, snapshot) => files.pairs(space, snapshot.range(files.keys(space), range)),
            Self::Memory(map) => from_memory(map.range(range)),
        }
    }
}

impl Files {
    fn keys(&self, space: Space) -> &Keyspace {
        if space.is_of_streams() { &self.events } else { &self.keys }
    }

    pub fn keyspaces(&self) -> [&Keyspace; 2] {
        [&self.keys, &self.events]
    }

    pub fn batch(&self) -> OwnedWriteBatch {
        self.database.batch().durability(Some(PersistMode::SyncData))
    }

    pub fn commit(&self, writes: &[Write]) -> fjall::Result<()> {
        let mut batch = self.batch();
        for (space, key, value) in writes {
            match value {
                // Copied, since the engine keeps them long and they may be slices of something large.
                Some(value) => batch.insert(self.keys(*space), key.as_ref(), &value[..]),
                None => batch.remove(self.keys(*space), key.as_ref()),
            }
        }

        self.commit_batch(batch)
    }

    /// Commits `batch`, and starts to move each full memtable to a table.
    pub fn commit_batch(&self, batch: OwnedWriteBatch) -> fjall::Result<()> {
        self.integrity.commit(batch, &self.keyspaces())?;

        for (keyspace, bytes_max) in self.keyspaces().into_iter().zip(self.memtable_bytes_max) {
            if keyspace.tree.active_memtable().size() > bytes_max {
                keyspace.rotate_memtable()?;
            }
        }
        Ok(())
    }

    fn value(&self, space: Space, value: fjall::Result<Option<fjall::Slice>>) -> Result<Option<Bytes>, KvError> {
        Ok(value.map_err(|error| KvError::Read { space, source: self.integrity.noted(error) })?.map(Bytes::from))
    }

    fn pairs(self: &Arc<Self>, space: Space, entries: fjall::Iter) -> Pairs {
        // A rewrite must not remove the files while they are read.
        let files = Arc::clone(self);
        Box::new(entries.map(move |entry| match entry.into_inner() {
            Ok((key, value)) => Ok((Bytes::from(key).slice(1..), value.into())),
            Err(error) => Err(KvError::Read { space, source: files.integrity.noted(error) }),
        }))
    }
}

fn from_memory<'a>(entries: impl Iterator<Item = (&'a EngineKey, &'a Bytes)>) -> Pairs {
    let pairs = entries.map(|(key, value)| Ok((Bytes::copy_from_slice(&key.as_ref()[1..]), value.clone())));
    Box::new(pairs.collect::<Vec<_>>().into_iter())
}
