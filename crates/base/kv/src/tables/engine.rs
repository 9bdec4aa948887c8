//! The engine's database for one directory, with or without its background thread (decision 179).
//!
//! The engine starts that thread only when it opens a directory. Tables are therefore opened without it, and are opened
//! again when it is needed, or no longer needed.
//!
//! Invariant: without the thread, no file of the tables is written or removed, except for the journal.

use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use fjall::{AbstractTree as _, AnyTree, Database, Keyspace, KvPair, LsmError, Slice};

use super::{TablesError, TablesOptions};
use crate::integrity::{Integrity, verify_manifests};
use crate::store::keyspace_options;

/// Name of the keyspace: disk format.
const KEYSPACE: &str = "tables";
/// The engine's minimum.
const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;
const FILES_OPEN_MAX: usize = 64;
/// With this many runs of files that are not merged, the thread is needed. From 20 on, writes would wait for it.
const UNMERGED_RUNS_MAX: usize = 8;

pub(super) struct Engine {
    pub database: Database,
    pub keyspace: Keyspace,
    pub has_thread: bool,
    /// Each scan has a clone.
    pub scans: Arc<Scans>,
}

/// Protects the files that the scans of one [`Engine`] read, after another one has taken its place.
#[derive(Default)]
pub(super) struct Scans(OnceLock<(Files, Arc<Scans>)>);

/// The engine removes no file of this list while it exists. It does not export the type.
type Files = Box<dyn Send + Sync>;

pub(super) type KeyRange = (Bound<Slice>, Bound<Slice>);
pub(super) type Entries = Box<dyn DoubleEndedIterator<Item = Result<KvPair, LsmError>> + Send>;

impl Engine {
    pub fn open(dir: &Path, options: &TablesOptions, has_thread: bool) -> Result<(Self, Integrity), TablesError> {
        // The engine panics on some damage to its files. Report that as an error.
        match catch_unwind(AssertUnwindSafe(|| Self::open_files(dir, options, has_thread))) {
            Err(_) => Err(TablesError::Unreadable { dir: dir.to_owned() }),
            Ok(Err(fjall::Error::Locked)) => Err(TablesError::Locked { dir: dir.to_owned() }),
            Ok(Err(source)) => Err(TablesError::Open { dir: dir.to_owned(), source }),
            Ok(Ok(opened)) => Ok(opened),
        }
    }

    /// Opens the directory with the thread if it has none, and the other way round. Running scans continue.
    pub fn switch_thread(self, dir: &Path, options: &TablesOptions) -> Result<Self, TablesError> {
        let has_scans = Arc::strong_count(&self.scans) > 1;
        assert!(!(self.has_thread && has_scans), "opening removes the merged files that only a scan still needs");

        let Self { database, keyspace, has_thread, scans } = self;
        drop((keyspace, database));

        let (engine, _) = Self::open(dir, options, !has_thread)?;
        let files: Files = Box::new(engine.keyspace.tree.current_version());
        scans.0.get_or_init(|| (files, Arc::clone(&engine.scans)));
        Ok(engine)
    }

    /// The entries as of this moment. They keep only the files and the write buffers that exist now.
    ///
    /// For as long as a snapshot of the engine exists, all later write buffers stay in memory too, and all replaced values
    /// stay on disk. The snapshot therefore ends here, and not with the scan.
    pub fn entries(&self, keys: &KeyRange) -> Entries {
        let AnyTree::Standard(tree) = &self.keyspace.tree else { unreachable!("values are stored with their keys") };
        let snapshot = self.database.snapshot();
        Box::new(tree.create_range::<Slice, KeyRange>(keys, snapshot.seqno(), None))
    }

    /// Whether the thread must be started before `bytes` more are written.
    pub fn lacks_thread(&self, bytes: usize, options: &TablesOptions) -> bool {
        !self.has_thread
            && (self.database.write_buffer_size() + bytes as u64 > options.memtable_bytes_max
                || self.keyspace.sealed_memtable_count() > 0
                || self.keyspace.tree.l0_run_count() >= UNMERGED_RUNS_MAX)
    }

    /// Whether neither the thread nor a scan is working.
    pub fn is_quiet(&self) -> bool {
        Arc::strong_count(&self.scans) == 1 && self.keyspace.sealed_memtable_count() == 0
    }

    fn open_files(dir: &Path, options: &TablesOptions, has_thread: bool) -> fjall::Result<(Self, Integrity)> {
        verify_manifests(dir)?;

        let config = Database::builder(dir)
            .worker_threads_unchecked(has_thread.into())
            .max_journaling_size(JOURNAL_BYTES_MAX)
            .max_cached_files(Some(FILES_OPEN_MAX))
            .into_config();
        let database = options.cache.open(config)?;
        let keyspace = database.keyspace(KEYSPACE, || keyspace_options(options.memtable_bytes_max))?;
        let integrity = Integrity::open(&[&keyspace])?;
        Ok((Self { database, keyspace, has_thread, scans: Arc::default() }, integrity))
    }
}
