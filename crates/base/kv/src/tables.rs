//! Named tables of keys and values in one directory, changed by atomic batches. Views and stored tables use them.
//!
//! Unlike the fixed spaces of [`crate::Store`], tables are named by the caller. All tables share one keyspace and
//! prefix their keys with a table number, so an empty table costs nothing. The mapping from names to numbers is stored
//! under number 0.
//!
//! A server has thousands of such directories. Most are small and idle, and a few receive millions of rows at once.
//! A small commit is appended to a journal, and stays in a buffer in memory. A commit that does not fit
//! there is written directly to sorted files, together with the buffers. A directory without sorted files needs no
//! descriptor, and only a running merge needs a thread.
//!
//! Files:
//! - `directory.rs`, `claim.rs`: opening and committing.
//! - `version.rs`, `gaps.rs`: reading.
//! - `buffer.rs`, `journal.rs`: recent changes, in memory and on disk.
//! - `run.rs`, `merge.rs`: the sorted files, and when they are written again.
//! - `copy.rs`: exporting and importing all entries.
//!
//! A `Version` is the immutable content after one commit: the buffers, and the *runs*, which are sets of sorted files.
//! `Claim` keeps this process from opening the directory twice. `Integrity` remembers damage that a read or the
//! *scrub*, a periodic check of all files, has found.

mod buffer;
mod claim;
mod copy;
mod directory;
mod gaps;
mod journal;
mod merge;
mod run;
mod version;

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use daybook_types::{FaultKind, SendSync};
use fjall::util::prefix_to_range;
use parking_lot::Mutex;
use thiserror::Error;

use crate::block_cache::BlockCache;
use crate::error::is_damage;
use crate::integrity::Integrity;
use buffer::Changes;
use claim::Claim;
use directory::Directory;
use version::{KeyRange, Version};

/// Maximum key length: the engine stores key lengths in 16 bits, and two bytes are the table number.
pub const TABLE_KEY_BYTES_MAX: usize = u16::MAX as usize - 2;

/// Table number under which the names are stored.
const NAMES: u16 = 0;
/// No key has this table number.
const NO_TABLE: u16 = u16::MAX;

#[derive(Debug, Error)]
pub enum TablesError {
    #[error("the tables in {} are already open", dir.display())]
    Locked { dir: PathBuf },
    #[error("can't open the tables in {}: {source}", dir.display())]
    Open { dir: PathBuf, source: fjall::Error },
    /// The engine panicked while reading its files.
    #[error("the tables in {} are damaged; the storage engine gave no details", dir.display())]
    Unreadable { dir: PathBuf },
    #[error("there can't be more than {} tables in {}", NO_TABLE - 1, dir.display())]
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
        Self { cache: BlockCache::default(), memtable_bytes_max: 4 * 1024 * 1024 }
    }
}

/// The tables of one directory, or a snapshot of them. Cheap to clone.
///
/// A process can open a directory only once at a time. The caller must exclude other processes.
#[derive(Clone, SendSync)]
pub struct Tables {
    shared: Arc<Shared>,
    contents: Contents,
}

/// What the tables have in common with their snapshots.
struct Shared {
    dir: PathBuf,
    integrity: Arc<Integrity>,
    numbers: Mutex<HashMap<String, u16>>,
}

#[derive(Clone)]
enum Contents {
    Open(Arc<OpenDirectory>),
    Snapshot(Arc<Version>),
}

/// Closes the directory when it is dropped.
struct OpenDirectory {
    directory: Arc<Directory>,
    purge_turn: Mutex<()>,
    _claim: Claim,
}

impl Tables {
    /// Opens or creates the tables in `dir`.
    pub fn open(dir: &Path, options: TablesOptions) -> Result<Self, TablesError> {
        let dir = dir.to_owned();
        // The library panics on some damage to its files. Report that as an error.
        let (directory, claim) = match catch_unwind(AssertUnwindSafe(|| Directory::open(&dir, options))) {
            Err(_) => return Err(TablesError::Unreadable { dir }),
            Ok(Err(fjall::Error::Locked)) => return Err(TablesError::Locked { dir }),
            Ok(Err(source)) => return Err(TablesError::Open { dir, source }),
            Ok(Ok(opened)) => opened,
        };

        let shared = Shared { dir, integrity: Arc::clone(&directory.integrity), numbers: Mutex::default() };
        let open = OpenDirectory { directory, purge_turn: Mutex::default(), _claim: claim };
        let tables = Self { shared: Arc::new(shared), contents: Contents::Open(Arc::new(open)) };
        for entry in tables.numbered(NAMES).scan(&[]) {
            let (name, number) = entry?;
            if let (Ok(name), Ok(number)) = (std::str::from_utf8(&name), <[u8; 2]>::try_from(&number[..])) {
                tables.shared.numbers.lock().insert(name.to_owned(), u16::from_be_bytes(number));
            }
        }
        Ok(tables)
    }

    /// Returns the named table, creating it if necessary. In a snapshot, a table that did not exist is empty.
    pub fn table(&self, name: &str) -> Result<KvTable, TablesError> {
        let mut numbers = self.shared.numbers.lock();
        if let Some(number) = numbers.get(name) {
            return Ok(self.numbered(*number));
        }
        if matches!(self.contents, Contents::Snapshot(_)) {
            return Ok(self.numbered(NO_TABLE));
        }

        let number = u16::try_from(numbers.len() + 1).ok().filter(|number| *number != NO_TABLE);
        let number = number.ok_or_else(|| TablesError::TooMany { dir: self.shared.dir.clone() })?;
        // This commit precedes every batch that uses the number.
        let mut batch = TablesBatch::default();
        batch.put(&self.numbered(NAMES), name.as_bytes(), number.to_be_bytes())?;
        self.commit(batch, false)?;
        numbers.insert(name.to_owned(), number);
        Ok(self.numbered(number))
    }

    /// Whether [`Self::table`] has ever created a table with this name in this directory.
    pub fn has_table(&self, name: &str) -> bool {
        self.shared.numbers.lock().contains_key(name)
    }

    /// Applies `batch` atomically; the last change of a key wins. If `durable`, the batch is on disk on return.
    /// Otherwise a power failure may lose it and all later batches, until a later durable commit.
    pub fn commit(&self, batch: TablesBatch, durable: bool) -> Result<(), TablesError> {
        self.writable()?.directory.commit(batch.changes.sort(), durable).map_err(commit_failed)
    }

    /// The tables as of the last commit, for reading only. This takes constant time.
    ///
    /// A snapshot does not keep the directory open, and stays readable after the directory is closed or removed. It keeps
    /// the present buffers in memory, and the space of the present files in use.
    pub fn snapshot(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), contents: Contents::Snapshot(self.version()) }
    }

    /// Makes the new directory `dir` a durable copy of the tables as of the last commit. The copy shares the sorted files
    /// through hard links, so the time does not depend on their size. After an error or a crash, it is incomplete.
    pub fn link_to(&self, dir: &Path) -> Result<(), TablesError> {
        self.writable()?.directory.link_to(dir).map_err(commit_failed)
    }

    /// Writes all files again. On return, no file in the directory has a key or a value that was removed or replaced
    /// before the call. Reads and commits continue meanwhile. Earlier snapshots and scans still return the old values.
    pub fn purge(&self) -> Result<(), TablesError> {
        self.purge_while(&|| true)
    }

    /// Like [`Self::purge`], but fails soon after `should_continue` returns false.
    pub fn purge_while(&self, should_continue: &dyn Fn() -> bool) -> Result<(), TablesError> {
        let open = self.writable()?;
        let _turn = open.purge_turn.lock();
        merge::purge(&open.directory, should_continue).map_err(commit_failed)
    }

    /// Like [`crate::Store::scrub`]. It does not keep the tables open, and does nothing for a snapshot.
    pub fn scrub(self, worked: &mut dyn FnMut(u64) -> bool) {
        let Ok(directory) = self.writable().map(|open| Arc::downgrade(&open.directory)) else { return };
        let shared = Arc::clone(&self.shared);
        drop(self);

        if let Err(error) = journal::read(&shared.dir)
            && directory.strong_count() > 0
        {
            shared.integrity.noted(error.into());
        }
        let files = || {
            let version = directory.upgrade().map(|directory| directory.current()).unwrap_or_default();
            version.files().map(|file| (file.path().to_owned(), file.summary.checksum)).collect()
        };
        shared.integrity.scrub_files(files, worked);
    }

    /// The first damage that a read or a scrub has found.
    pub fn damage(&self) -> Option<&str> {
        self.shared.integrity.damage()
    }

    /// The size of the committed writes that are still in memory.
    pub fn buffered_bytes(&self) -> usize {
        self.version().buffered_bytes()
    }

    /// Moves the buffered writes to a sorted file, which frees their memory.
    pub fn flush_buffer(&self) -> Result<(), TablesError> {
        self.writable()?.directory.flush().map_err(commit_failed)
    }

    /// The size of the sorted files and of the journal.
    pub fn disk_bytes(&self) -> u64 {
        let journal_bytes = self.writable().map_or(0, |open| open.directory.journal_bytes());
        journal_bytes + self.version().runs.iter().map(|run| run.disk_bytes()).sum::<u64>()
    }

    /// The number of descriptors that the sorted files need.
    pub fn open_files(&self) -> u64 {
        self.version().runs.iter().map(|run| run.files.len() as u64).sum()
    }

    fn numbered(&self, number: u16) -> KvTable {
        KvTable { tables: self.clone(), number }
    }

    fn writable(&self) -> Result<&Arc<OpenDirectory>, TablesError> {
        match &self.contents {
            Contents::Open(open) => Ok(open),
            Contents::Snapshot(_) => Err(TablesError::Closed { dir: self.shared.dir.clone() }),
        }
    }

    fn version(&self) -> Arc<Version> {
        match &self.contents {
            Contents::Open(open) => open.directory.current(),
            Contents::Snapshot(version) => Arc::clone(version),
        }
    }

    /// The entries with these keys, without the number of their table.
    fn entries(
        &self,
        keys: &KeyRange,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes), TablesError>> + Send + use<> {
        let shared = Arc::clone(&self.shared);
        self.version().entries(keys).map(move |change| match change {
            Ok(change) => {
                let mut key = Bytes::from(change.key.user_key);
                key.advance(size_of::<u16>());
                Ok((key, change.value.into()))
            }
            Err(error) => Err(shared.read_failed(error)),
        })
    }
}

impl Shared {
    fn read_failed(&self, error: lsm_tree::Error) -> TablesError {
        TablesError::Read { source: self.integrity.noted(error.into()) }
    }
}

impl Drop for OpenDirectory {
    fn drop(&mut self) {
        merge::stop_all(&self.directory, &mut self.directory.writer.lock());
    }
}

impl std::fmt::Debug for Tables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tables").field("dir", &self.shared.dir).finish_non_exhaustive()
    }
}

/// One table. Cheap to clone.
#[derive(Clone)]
pub struct KvTable {
    tables: Tables,
    number: u16,
}

impl KvTable {
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TablesError> {
        self.tables.version().get(&self.stored_key(key)).map_err(|error| self.tables.shared.read_failed(error))
    }

    /// All keys that begin with `prefix`, with their values, ascending (descending from the back), as of this moment. An empty
    /// prefix is the whole table.
    pub fn scan(&self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes), TablesError>> + use<> {
        let keys = match prefix_to_range(&self.stored_key(prefix)) {
            (Bound::Included(start), Bound::Excluded(end)) => start..end,
            // Only a prefix in `NO_TABLE` has no key after it.
            _ => KeyRange::default(),
        };
        self.tables.entries(&keys)
    }

    /// The keys from `from` up to and not including `to`, as of this moment.
    pub fn range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes), TablesError>> + use<> {
        self.tables.entries(&(self.stored_key(from).into()..self.stored_key(to).into()))
    }

    /// This table in a new [`Tables::snapshot`].
    pub fn snapshot(&self) -> Self {
        Self { tables: self.tables.snapshot(), number: self.number }
    }

    /// The key as stored in the engine: the table number, then the key.
    fn stored_key(&self, key: &[u8]) -> Vec<u8> {
        let mut stored_key = Vec::with_capacity(2 + key.len());
        stored_key.extend_from_slice(&self.number.to_be_bytes());
        stored_key.extend_from_slice(key);
        stored_key
    }
}

impl std::fmt::Debug for KvTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Table").field("number", &self.number).finish_non_exhaustive()
    }
}

/// Changes that are made together or not at all, over any tables of one directory.
#[derive(Debug, Default)]
pub struct TablesBatch {
    changes: Changes,
    bytes: usize,
}

impl TablesBatch {
    pub fn put(&mut self, table: &KvTable, key: &[u8], value: impl Into<Vec<u8>>) -> Result<(), TablesError> {
        self.add(table, key, Some(&value.into()))
    }

    pub fn remove(&mut self, table: &KvTable, key: &[u8]) -> Result<(), TablesError> {
        self.add(table, key, None)
    }

    pub fn len(&self) -> usize {
        self.changes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of keys and values in it.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn add(&mut self, table: &KvTable, key: &[u8], value: Option<&[u8]>) -> Result<(), TablesError> {
        assert_ne!(table.number, NO_TABLE, "a table that exists only in a snapshot is changed");
        if key.len() > TABLE_KEY_BYTES_MAX {
            return Err(TablesError::Key { bytes: key.len() });
        }
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        self.changes.push(&table.number.to_be_bytes(), (key, value));
        Ok(())
    }
}

fn commit_failed(error: lsm_tree::Error) -> TablesError {
    TablesError::Commit { source: error.into() }
}

/// A random number. Files are named by one, so tables whose directory was replaced cannot remove a file of the new one.
fn unique_number() -> u64 {
    RandomState::new().hash_one(())
}

#[cfg(test)]
mod tests;
