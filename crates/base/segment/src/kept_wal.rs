//! Large batches stay in the files of the WAL, so that they are written only once (decision 219).
//!
//! Such a file gets a second name in `kept-wal/`. The data file of a segment has a hole in place of each of these batches,
//! and its *reference list* says where they are. [`open_segment`] joins the three, so other code sees an ordinary file.
//!
//! Invariants:
//! - A reference is written only while an [`AppendGuard`] exists, and only to a file that the WAL still has.
//! - A list is opened or linked before its data file, and removed after it. A hole is therefore never seen without its list.
//! - A kept file is changed only after the WAL has released it, and only where no list refers to it.

mod collect;
mod joined_file;
mod list;
mod read_ahead;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use daybook_world::{Disk, DiskError, DiskFile, RealDisk, Verb};
use parking_lot::{Mutex, MutexGuard};

pub use self::collect::{CollectError, Collector, Holder, SEND_GRACE};
use self::joined_file::JoinedFile;
use self::list::ListId;
pub(crate) use self::list::{Reference, ReferenceList};
use crate::PartitionStore;

/// The directory of the kept files, below that of their shard.
pub const KEPT_WAL_DIR: &str = "kept-wal";
/// The directory of the WAL, below that of its shard.
pub const WAL_DIR: &str = "wal";
/// The directory of all pins, below that of their shard.
pub const PINS_DIR: &str = "pins";
/// The extension that a shard's directory has for a snapshot that is being received.
pub const INCOMING_EXTENSION: &str = "incoming";
/// The same for a snapshot that is complete, and waits to be installed.
pub const ACCEPTED_EXTENSION: &str = "accepted";
/// Added to the name of a data file for its reference list.
const LIST_EXTENSION: &str = "refs";

/// The number of a kept file. Later files have higher numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeptFileId(u64);

/// Where a batch begins in a kept file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptPosition {
    pub file: KeptFileId,
    pub at: u32,
}

/// Keeps a [`Collector`] from freeing the batches for which references are about to be written.
#[derive(Debug)]
pub struct AppendGuard<'a> {
    kept: &'a KeptWal,
    last: MutexGuard<'a, Option<KeptFileId>>,
}

/// The kept files of one shard, and their readers.
#[derive(Debug)]
pub(crate) struct KeptWal {
    disk: Arc<dyn Disk>,
    shard_dir: PathBuf,
    /// Locked by an [`AppendGuard`]. Has the highest number that was used, once the directory has been listed.
    appending: Mutex<Option<KeptFileId>>,
    /// Locked while a collector changes files.
    collecting: Mutex<()>,
    open_lists: Mutex<Vec<Weak<ReferenceList>>>,
    /// When a batch of a list was last given to sendfile from each file.
    sent: Mutex<HashMap<(ListId, KeptFileId), Instant>>,
    /// A segment was removed after the last collection began.
    has_removal: AtomicBool,
}

/// The path of the reference list of a data file. Most data files have none.
pub fn reference_list_path(file: &Path) -> PathBuf {
    file.with_added_extension(LIST_EXTENSION)
}

/// Opens a file of a segment, including the batches that are in kept files. `path` can also lead into a pin or an
/// incoming snapshot. If the file is removed while it is open, those batches can read as damaged.
pub fn open_segment(disk: &Arc<dyn Disk>, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
    let root = path.ancestors().nth(3).unwrap_or(Path::new(""));
    KeptWal::new(Arc::clone(disk), root).open(path)
}

/// Like [`open_segment`], for a path of the real file system.
pub fn open_local(path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(Path::new("/"))?);
    let failed = |source| DiskError { verb: Verb::Open, path: path.to_owned(), source };
    open_segment(&disk, &std::path::absolute(path).map_err(failed)?)
}

/// Durably removes the references of the data file `path` from byte `end` on, if it has any.
pub fn cut_references(disk: &dyn Disk, path: &Path, end: u64) -> Result<(), DiskError> {
    let file = if_exists(disk.open(&reference_list_path(path)))?;
    file.map_or(Ok(()), |file| ReferenceList::new(file).cut(end))
}

impl PartitionStore {
    /// Take the guard before looking for batches in the WAL, and hold it until they are appended.
    pub fn begin_references(&self) -> AppendGuard<'_> {
        AppendGuard { kept: &self.shared.kept, last: self.shared.kept.appending.lock() }
    }
}

impl AppendGuard<'_> {
    /// Keeps a file durably. `link` must create a hard link to it at the given path. Fails if the file system could not
    /// free parts of the file later.
    pub fn keep(&mut self, link: impl FnOnce(&Path) -> Result<(), DiskError>) -> Result<KeptFileId, DiskError> {
        let kept = self.kept;
        let last = match *self.last {
            Some(last) => last,
            None => kept.files()?.pop().unwrap_or_default(),
        };
        let id = KeptFileId(last.0.saturating_add(1));
        *self.last = Some(id);

        kept.disk.create_dir_all(&kept.dir())?;
        link(&kept.path(id))?;
        let file = kept.disk.open(&kept.path(id))?;
        let end = file.len()?;
        file.punch_hole(end..end + 1)?;
        kept.disk.sync_dir(&kept.dir())?;
        Ok(id)
    }
}

impl KeptWal {
    /// `root` is the directory that contains `partitions/`: that of a shard, of a pin, or of an incoming snapshot.
    pub fn new(disk: Arc<dyn Disk>, root: &Path) -> Arc<Self> {
        let is_shard = root.file_name().is_some_and(|name| name.to_string_lossy().starts_with("shard-"));
        let shard_dir = match root.parent().filter(|parent| parent.ends_with(PINS_DIR)).and_then(Path::parent) {
            _ if is_shard => root.with_extension(""),
            Some(shard_dir) => shard_dir.to_owned(),
            None => root.to_owned(),
        };
        Arc::new(Self {
            disk,
            shard_dir,
            appending: Mutex::default(),
            collecting: Mutex::default(),
            open_lists: Mutex::default(),
            sent: Mutex::default(),
            has_removal: AtomicBool::new(false),
        })
    }

    /// Opens a file of a segment. It stays readable after its removal.
    pub fn open(self: &Arc<Self>, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
        let Some(list) = if_exists(self.disk.open(&reference_list_path(path)))? else { return self.disk.open(path) };
        let list = Arc::new(ReferenceList::new(list));

        // If the data file can still be opened after this, no collector has missed the list.
        let mut open_lists = self.open_lists.lock();
        open_lists.retain(|open| open.strong_count() > 0);
        open_lists.push(Arc::downgrade(&list));
        drop(open_lists);

        let data = self.disk.open(path)?;
        if !self.disk.exists(&reference_list_path(path))? {
            // A repair or the bucket has just replaced the file by a complete one.
            return self.open(path);
        }
        Ok(Arc::new(JoinedFile::new(Arc::clone(self), list, data)))
    }

    pub fn note_removal(&self) {
        self.has_removal.store(true, Ordering::Release);
    }

    /// In ascending order.
    fn files(&self) -> Result<Vec<KeptFileId>, DiskError> {
        let names = self.disk.list(&self.dir())?;
        Ok(names.iter().filter_map(|name| name.strip_suffix(".kept")?.parse().ok().map(KeptFileId)).collect())
    }

    fn path(&self, id: KeptFileId) -> PathBuf {
        self.dir().join(format!("{:020}.kept", id.0))
    }

    fn dir(&self) -> PathBuf {
        self.shard_dir.join(KEPT_WAL_DIR)
    }
}

/// Converts the error for a missing file into `None`.
pub(crate) fn if_exists<T>(result: Result<T, DiskError>) -> Result<Option<T>, DiskError> {
    match result {
        Err(error) if error.is_missing() => Ok(None),
        result => result.map(Some),
    }
}
