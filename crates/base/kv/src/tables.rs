//! Named tables of small keys and values in one directory, changed by atomic batches. Used for state that can be
//! rebuilt.
//!
//! Unlike the fixed spaces of [`crate::Store`], tables are named by the caller. All tables share one keyspace and
//! prefix their keys with a table number, so an empty table costs nothing. The mapping from names to numbers is stored
//! under number 0.

mod engine;
mod reclaim;

use std::collections::HashMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use bytes::Bytes;
use daybook_types::{FaultKind, SendSync};
use fjall::util::prefix_to_range;
use fjall::{KvPair, PersistMode, Readable as _};
use thiserror::Error;

use crate::block_cache::BlockCache;
use crate::error::is_damage;
use crate::integrity::{Integrity, MARKER_PREFIX, table_files};
use engine::{Engine, Entries, KeyRange, Scans};
use reclaim::Reclaim;

/// Maximum key length: the engine stores key lengths in 16 bits, and two bytes are the table number.
pub const TABLE_KEY_BYTES_MAX: usize = u16::MAX as usize - 2;

/// Table number under which the names are stored.
const NAMES: u16 = 0;

#[derive(Debug, Error)]
pub enum TablesError {
    #[error("another process has the tables in {} open", dir.display())]
    Locked { dir: PathBuf },
    #[error("can't open the tables in {}: {source}", dir.display())]
    Open { dir: PathBuf, source: fjall::Error },
    /// The engine panicked while reading its files.
    #[error("the tables in {} are damaged; the storage engine gave no details", dir.display())]
    Unreadable { dir: PathBuf },
    #[error("there can't be more than {} tables in {}", u16::MAX, dir.display())]
    TooMany { dir: PathBuf },
    #[error("can't read the tables: {source}")]
    Read { source: fjall::Error },
    #[error("can't commit to the tables: {source}")]
    Commit { source: fjall::Error },
    #[error("a key of a table has {bytes} bytes; the maximum is {TABLE_KEY_BYTES_MAX}")]
    Key { bytes: usize },
    #[error("the tables in {} were closed meanwhile; try again", dir.display())]
    Closed { dir: PathBuf },
}

impl TablesError {
    /// Whether a read has failed because of the content of the files.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Read { source } if is_damage(source))
    }

    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Locked { .. } | Self::Key { .. } | Self::TooMany { .. } => FaultKind::Reject,
            Self::Unreadable { .. } | Self::Open { .. } | Self::Read { .. } => FaultKind::Corrupt,
            Self::Commit { .. } | Self::Closed { .. } => FaultKind::Closed,
        }
    }
}

/// How much memory the tables of one directory take.
#[derive(Clone, Debug)]
pub struct TablesOptions {
    pub cache: BlockCache,
    /// Writes gathered in memory before they go to a file.
    pub memtable_bytes_max: u64,
}

impl Default for TablesOptions {
    fn default() -> Self {
        Self { cache: BlockCache::default(), memtable_bytes_max: 16 * 1024 * 1024 }
    }
}

/// The tables of one directory. Only one process can open them at a time. Cheap to clone.
#[derive(Clone, SendSync)]
pub struct Tables {
    shared: Arc<TablesInner>,
}

struct TablesInner {
    /// Dropped first, because it uses the database.
    reclaim: Mutex<Reclaim>,
    /// `None` after a failure to open it again. Its lock is taken last.
    engine: RwLock<Option<Engine>>,
    options: TablesOptions,
    integrity: Arc<Integrity>,
    dir: PathBuf,
    numbers: Mutex<HashMap<String, u16>>,
}

impl Tables {
    /// Opens or creates the tables in `dir`.
    pub fn open(dir: &Path, options: TablesOptions) -> Result<Self, TablesError> {
        let (engine, integrity) = Engine::open(dir, &options, false)?;
        let mut numbers = HashMap::new();
        for entry in engine.database.snapshot().prefix(&engine.keyspace, NAMES.to_be_bytes()) {
            let (key, value) = entry.into_inner().map_err(|source| TablesError::Read { source })?;
            if let (Ok(name), Ok(number)) = (std::str::from_utf8(&key[2..]), <[u8; 2]>::try_from(&value[..])) {
                numbers.insert(name.to_owned(), u16::from_be_bytes(number));
            }
        }
        let shared = TablesInner {
            reclaim: Default::default(),
            engine: RwLock::new(Some(engine)),
            options,
            integrity: Arc::new(integrity),
            dir: dir.to_owned(),
            numbers: Mutex::new(numbers),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns the named table, creating it if necessary.
    pub fn table(&self, name: &str) -> Result<Table, TablesError> {
        let mut numbers = self.shared.numbers.lock().unwrap_or_else(PoisonError::into_inner);
        let number = match numbers.get(name) {
            Some(number) => *number,
            None => {
                let number = u16::try_from(numbers.len() + 1)
                    .map_err(|_| TablesError::TooMany { dir: self.shared.dir.clone() })?;
                // Goes to the journal before any batch that uses the number.
                let mut key = NAMES.to_be_bytes().to_vec();
                key.extend_from_slice(name.as_bytes());
                self.shared.start_thread_if(|engine| engine.lacks_thread(0, &self.shared.options))?;
                let put = self.shared.with_engine(|engine| engine.keyspace.insert(key, number.to_be_bytes()))?;
                put.map_err(|source| TablesError::Commit { source })?;
                numbers.insert(name.to_owned(), number);
                number
            }
        };
        Ok(Table { shared: Arc::clone(&self.shared), number })
    }

    /// Whether [`Self::table`] has ever been called with this name in this directory.
    pub fn has_table(&self, name: &str) -> bool {
        self.shared.numbers.lock().unwrap_or_else(PoisonError::into_inner).contains_key(name)
    }

    /// Applies `batch` atomically; the last change of a key wins. If `durable`, the batch is on disk on return.
    /// Otherwise a power failure may lose the whole batch until a later durable commit.
    pub fn commit(&self, batch: TablesBatch, durable: bool) -> Result<(), TablesError> {
        let mode = if durable { PersistMode::SyncData } else { PersistMode::Buffer };
        self.shared.start_thread_if(|engine| engine.lacks_thread(batch.bytes, &self.shared.options))?;

        let mut ops = batch.ops;
        // Sorted keys make better use of the CPU cache. The sort is stable, so the last change of a key stays last.
        ops.sort_by(|a, b| a.0.cmp(&b.0));
        let removals = ops.iter().filter(|(_, value)| value.is_none()).count();

        let committed = self.shared.with_engine(|Engine { database, keyspace, .. }| {
            let mut writes = database.batch().durability(Some(mode));
            for (key, value) in ops {
                match value {
                    Some(value) => writes.insert(keyspace, key, value),
                    None => writes.remove(keyspace, key),
                }
            }
            self.shared.integrity.commit(writes, &[keyspace])
        })?;
        committed.map_err(|source| TablesError::Commit { source })?;

        let mut reclaim = self.shared.reclaim.lock().unwrap_or_else(PoisonError::into_inner);
        self.shared.with_engine(|engine| reclaim.after_commit(engine, removals))
    }

    /// All entries as of this moment, for [`TablesBatch::put_exported`] in an empty directory. That directory must be
    /// reopened before its tables are used. The iterator does not keep these tables open, and fails once they are closed.
    pub fn export(&self) -> impl Iterator<Item = Result<(Bytes, Bytes), TablesError>> + Send + use<> {
        let open = Arc::downgrade(&self.shared);
        let dir = self.shared.dir.clone();
        let entries = self.shared.scan(&(Bound::Unbounded, Bound::Unbounded)).map(move |entry| {
            let (key, value) = entry?.map_err(|source| TablesError::Read { source })?;
            if open.strong_count() == 0 {
                return Err(TablesError::Closed { dir: dir.clone() });
            }
            Ok((Bytes::from(key), Bytes::from(value)))
        });
        entries.filter(|entry| !matches!(entry, Ok((key, _)) if key.starts_with(MARKER_PREFIX)))
    }

    /// Like [`crate::Store::scrub`]. It does not keep the tables open.
    pub fn scrub(self, worked: &mut dyn FnMut(u64) -> bool) {
        let integrity = Arc::clone(&self.shared.integrity);
        let dir = self.shared.dir.clone();
        let open = Arc::downgrade(&self.shared);
        drop(self);

        let files = || open.upgrade()?.with_engine(|engine| table_files(&engine.keyspace)).ok();
        integrity.scrub(&dir, || files().unwrap_or_default(), worked);
    }

    /// The first damage that a read or a scrub has found.
    pub fn damage(&self) -> Option<&str> {
        self.shared.integrity.damage()
    }

    /// The size of the committed writes that are still in memory.
    pub fn buffered_bytes(&self) -> usize {
        self.shared.with_engine(|engine| engine.database.write_buffer_size() as usize).unwrap_or(0)
    }

    /// Starts to move the buffered writes to a file, which frees their memory.
    pub fn flush_buffer(&self) -> Result<(), TablesError> {
        self.shared.start_thread_if(|engine| !engine.has_thread)?;
        let rotated = self.shared.with_engine(|engine| engine.keyspace.rotate_memtable())?;
        rotated.map(drop).map_err(|source| TablesError::Commit { source })
    }

    /// Whether the tables have a background thread. They start it when they have to write a file.
    pub fn has_thread(&self) -> bool {
        self.shared.with_engine(|engine| engine.has_thread).unwrap_or(false)
    }

    /// Ends the background thread, unless it or a scan is working. Reads wait meanwhile, so call it only when the tables
    /// are idle.
    pub fn end_thread(&self) -> Result<(), TablesError> {
        let reclaim = self.shared.reclaim.lock().unwrap_or_else(PoisonError::into_inner);
        let is_merging = |engine: &Engine| reclaim.is_merging() || engine.database.active_compactions() > 0;
        self.shared.switch_thread_if(|engine| engine.has_thread && engine.is_quiet() && !is_merging(engine))
    }

    /// Bytes on disk.
    pub fn disk_bytes(&self) -> u64 {
        self.shared.with_engine(|engine| engine.keyspace.disk_space()).unwrap_or(0)
    }
}

impl TablesInner {
    fn with_engine<T>(&self, work: impl FnOnce(&Engine) -> T) -> Result<T, TablesError> {
        let engine = self.engine.read().unwrap_or_else(PoisonError::into_inner);
        engine.as_ref().map(work).ok_or_else(|| TablesError::Closed { dir: self.dir.clone() })
    }

    /// The entries with these keys, or one error if the tables are closed.
    fn scan(&self, keys: &KeyRange) -> Scan {
        match self.with_engine(|engine| (engine.entries(keys), Arc::clone(&engine.scans))) {
            Ok(entries) => Scan { entries: Some(entries), error: None },
            Err(error) => Scan { entries: None, error: Some(error) },
        }
    }

    /// `is_needed` must be false for an engine that has the thread.
    fn start_thread_if(&self, is_needed: impl Fn(&Engine) -> bool) -> Result<(), TablesError> {
        if self.with_engine(&is_needed)? { self.switch_thread_if(is_needed) } else { Ok(()) }
    }

    fn switch_thread_if(&self, is_due: impl FnOnce(&Engine) -> bool) -> Result<(), TablesError> {
        let mut engine = self.engine.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(old) = engine.take_if(|engine| is_due(engine)) {
            *engine = Some(old.switch_thread(&self.dir, &self.options)?);
        }
        Ok(())
    }
}

/// Entries of the engine, whose files stay for as long as this exists.
struct Scan {
    entries: Option<(Entries, Arc<Scans>)>,
    error: Option<TablesError>,
}

/// The outer error means that the tables are closed.
type Scanned = Result<fjall::Result<KvPair>, TablesError>;

impl Iterator for Scan {
    type Item = Scanned;

    fn next(&mut self) -> Option<Self::Item> {
        let Some((entries, _)) = &mut self.entries else { return self.error.take().map(Err) };
        Some(Ok(entries.next()?.map_err(fjall::Error::from)))
    }
}

impl DoubleEndedIterator for Scan {
    fn next_back(&mut self) -> Option<Self::Item> {
        let Some((entries, _)) = &mut self.entries else { return self.error.take().map(Err) };
        Some(Ok(entries.next_back()?.map_err(fjall::Error::from)))
    }
}

impl std::fmt::Debug for Tables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tables").field("dir", &self.shared.dir).finish_non_exhaustive()
    }
}

/// One table. Cheap to clone.
#[derive(Clone)]
pub struct Table {
    shared: Arc<TablesInner>,
    number: u16,
}

impl Table {
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TablesError> {
        let value =
            self.shared.with_engine(|engine| engine.keyspace.get(self.stored_key(key)))?.map_err(self.read_failed())?;
        Ok(value.map(Bytes::from))
    }

    /// All keys that begin with `prefix`, with their values, ascending (descending from the back), as of this moment. An empty
    /// prefix is the whole table.
    pub fn scan(&self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes), TablesError>> + use<> {
        self.shared.scan(&prefix_to_range(&self.stored_key(prefix))).map(self.to_pair())
    }

    /// The keys from `from` up to and not including `to`, as of this moment.
    pub fn range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes), TablesError>> + use<> {
        // The engine does not accept a range that ends before it begins.
        let found = (from < to).then(|| {
            let keys: KeyRange =
                (Bound::Included(self.stored_key(from).into()), Bound::Excluded(self.stored_key(to).into()));
            self.shared.scan(&keys).map(self.to_pair())
        });
        found.into_iter().flatten()
    }

    fn to_pair(&self) -> impl Fn(Scanned) -> Result<(Bytes, Bytes), TablesError> + use<> {
        let integrity = Arc::clone(&self.shared.integrity);
        move |entry| match entry? {
            Ok((key, value)) => Ok((Bytes::from(key).slice(2..), value.into())),
            Err(error) => Err(TablesError::Read { source: integrity.noted(error) }),
        }
    }

    fn read_failed(&self) -> impl Fn(fjall::Error) -> TablesError {
        |error| TablesError::Read { source: self.shared.integrity.noted(error) }
    }

    /// The key as stored in the engine: the table number, then the key.
    fn stored_key(&self, key: &[u8]) -> Vec<u8> {
        let mut stored_key = Vec::with_capacity(2 + key.len());
        stored_key.extend_from_slice(&self.number.to_be_bytes());
        stored_key.extend_from_slice(key);
        stored_key
    }
}

impl std::fmt::Debug for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Table").field("number", &self.number).finish_non_exhaustive()
    }
}

/// Changes that are made together or not at all, over any tables of one directory.
#[derive(Debug, Default)]
pub struct TablesBatch {
    ops: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    bytes: usize,
}

impl TablesBatch {
    pub fn put(&mut self, table: &Table, key: &[u8], value: impl Into<Vec<u8>>) -> Result<(), TablesError> {
        self.add(table, key, Some(value.into()))
    }

    /// Adds an entry of [`Tables::export`].
    pub fn put_exported(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        if !(2..=TABLE_KEY_BYTES_MAX + 2).contains(&key.len()) {
            return Err(TablesError::Key { bytes: key.len() });
        }
        self.bytes += key.len() + value.len();
        self.ops.push((key.to_vec(), Some(value.to_vec())));
        Ok(())
    }

    pub fn remove(&mut self, table: &Table, key: &[u8]) -> Result<(), TablesError> {
        self.add(table, key, None)
    }

    pub fn len(&self) -> usize {
        self.ops.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Bytes of keys and values in it.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn add(&mut self, table: &Table, key: &[u8], value: Option<Vec<u8>>) -> Result<(), TablesError> {
        if key.len() > TABLE_KEY_BYTES_MAX {
            return Err(TablesError::Key { bytes: key.len() });
        }
        self.bytes += key.len() + value.as_ref().map_or(0, Vec::len);
        self.ops.push((table.stored_key(key), value));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
