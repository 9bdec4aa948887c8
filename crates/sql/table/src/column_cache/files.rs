//! Creates, finds and deletes the files in the directory of the column cache, and adds up their sizes for its budget.
//! Each file is one *chunk* of cached rows, and is named by its id.
//!
//! A replaced chunk keeps its file while a query still reads it. [`Files`] knows these files too, so that an erasure
//! can delete every copy of a row.
//!
//! Files need not be durable: after a power failure, their checksums show whether they are complete.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::column_cache::hot::HotColumns;
use crate::column_cache::pages::Footer;
use crate::column_cache::summary::{Membership, Summary};
use crate::column_cache::{CacheError, NewChunk, SetIdentity};

const EXTENSION: &str = "chunk";
/// The memory for parsed Parquet metadata. One chunk needs 2 to 7 KB for each column.
const FOOTER_BYTES_MAX: u64 = 32 << 20;
/// A file occupies whole blocks.
const BLOCK_BYTES: u64 = 4096;
/// An fsync of the log waits behind at most this many bytes of a chunk.
const PIECE_BYTES: usize = 1 << 20;
/// A smaller piece is not worth an fsync.
const SYNCED_BYTES_MIN: usize = 128 << 10;
/// See [`super::CacheOptions::reserved_bytes_max`].
const RESERVED_BYTES_MIN: u64 = 256 << 20;

pub(crate) struct Files {
    dir: PathBuf,
    next_id: AtomicU64,
    /// No other lock is taken while this one is held.
    known: Mutex<Known>,
    pub footers: Cache<u64, Footer, FooterBytes>,
    pub hot: HotColumns,
}

#[derive(Default)]
struct Known {
    files: BTreeMap<u64, (Arc<Membership>, Size)>,
    total: Size,
}

/// What chunks need on disk, and for their summaries in memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub disk_bytes: u64,
    pub memory_bytes: u64,
}

/// A file that was found at the start.
pub(crate) struct Found {
    pub id: u64,
    pub membership: Membership,
    pub summary: Summary,
    pub file_bytes: u64,
}

/// The free space of the disk, and how much of it the cache must not use.
#[derive(Clone, Copy)]
pub(crate) struct DiskRoom {
    pub free_bytes: u64,
    pub reserved_bytes: u64,
}

#[derive(Clone)]
pub(crate) struct FooterBytes;

impl Weighter<u64, Footer> for FooterBytes {
    fn weight(&self, _: &u64, footer: &Footer) -> u64 {
        footer.memory_bytes() as u64
    }
}

impl Size {
    pub fn of(file_bytes: u64, summary: &Summary) -> Self {
        Self { disk_bytes: file_bytes.next_multiple_of(BLOCK_BYTES), memory_bytes: summary.memory_bytes() }
    }

    pub fn plus(self, other: Self) -> Self {
        Self { disk_bytes: self.disk_bytes + other.disk_bytes, memory_bytes: self.memory_bytes + other.memory_bytes }
    }

    pub fn minus(self, other: Self) -> Self {
        Self {
            disk_bytes: self.disk_bytes.saturating_sub(other.disk_bytes),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
        }
    }
}

impl Files {
    pub fn new(dir: PathBuf, memory_bytes_max: usize) -> Self {
        let footers = Cache::with_weighter(1024, FOOTER_BYTES_MAX, FooterBytes);
        Self {
            dir,
            next_id: AtomicU64::new(0),
            known: Mutex::default(),
            footers,
            hot: HotColumns::new(memory_bytes_max),
        }
    }

    /// The intact files with this origin, the newest first. All others are deleted.
    pub fn find(&self, origin: u64) -> io::Result<Vec<Found>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };

        let mut all = Vec::new();
        for entry in entries {
            let path = entry?.path();
            let id = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok()).filter(|id| *id < 1 << 62);
            let found = id.filter(|id| path == self.path(*id)).and_then(|id| self.load(id).ok());
            match found.filter(|found| found.membership.origin == origin) {
                Some(found) => all.push(found),
                None if path.is_dir() => {}
                None => fs::remove_file(&path)?,
            }
        }

        all.sort_by_key(|found| std::cmp::Reverse(found.id));
        self.next_id.store(all.first().map_or(0, |newest| newest.id + 1), Ordering::Relaxed);
        Ok(all)
    }

    /// Returns the id of the new file.
    pub fn write(&self, chunk: &NewChunk) -> io::Result<u64> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.register(id, &chunk.membership, Size::of(chunk.file.len() as u64, &chunk.summary));

        // The directory can be deleted at any time.
        let _ = fs::create_dir(&self.dir);
        write_in_pieces(&self.path(id), &chunk.file).inspect_err(|_| self.remove(id))?;
        metrics::counter!("daybook_column_cache_written_bytes_total").increment(chunk.file.len() as u64);
        Ok(id)
    }

    pub fn register(&self, id: u64, membership: &Arc<Membership>, size: Size) {
        self.hot.add_file(id);
        let mut known = self.known.lock();
        assert!(known.files.insert(id, (Arc::clone(membership), size)).is_none(), "each file has its own id");
        known.total = known.total.plus(size);
        known.report();
    }

    pub fn open(&self, id: u64) -> io::Result<File> {
        File::open(self.path(id))
    }

    /// If the file cannot be deleted, it stays known, so that an erasure waits for it.
    pub fn remove(&self, id: u64) {
        if let Err(error) = self.try_remove(id) {
            tracing::warn!(path = %self.path(id).display(), %error, "cannot delete a chunk of the column cache");
        }
    }

    /// Deletes files so that a power failure cannot restore them, or any file that was deleted earlier.
    pub fn remove_durably(&self, is_removed: impl Fn(&SetIdentity) -> bool) -> io::Result<()> {
        let known = self.known.lock();
        let removed = known.files.iter().filter(|(_, (membership, _))| is_removed(&membership.identity));
        let removed = Vec::from_iter(removed.map(|(id, _)| *id));
        drop(known);

        removed.into_iter().try_for_each(|id| self.try_remove(id))?;
        unless_missing(File::open(&self.dir).and_then(|dir| dir.sync_all()))
    }

    pub fn total(&self) -> Size {
        self.known.lock().total
    }

    /// `None` if it cannot be measured.
    pub fn disk_room(&self, reserved_bytes_max: u64) -> Option<DiskRoom> {
        let disk = self.dir.ancestors().take(2).find_map(|dir| rustix::fs::statvfs(dir).ok())?;
        let reserved_bytes =
            (disk.f_blocks.saturating_mul(disk.f_frsize) / 10).max(RESERVED_BYTES_MIN).min(reserved_bytes_max);
        Some(DiskRoom { free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize), reserved_bytes })
    }

    fn try_remove(&self, id: u64) -> io::Result<()> {
        self.hot.remove_file(id);
        unless_missing(fs::remove_file(self.path(id)))?;
        self.footers.remove(&id);

        let mut known = self.known.lock();
        if let Some((_, size)) = known.files.remove(&id) {
            known.total = known.total.minus(size);
            known.report();
        }
        Ok(())
    }

    fn load(&self, id: u64) -> Result<Found, CacheError> {
        let file = self.open(id)?;
        let file_bytes = file.metadata()?.len();
        let (membership, summary) = Summary::load(&file, &self.path(id), file_bytes)?;
        Ok(Found { id, membership, summary, file_bytes })
    }

    pub fn path(&self, id: u64) -> PathBuf {
        self.dir.join(format!("{id}.{EXTENSION}"))
    }
}

impl Known {
    fn report(&self) {
        metrics::gauge!("daybook_column_cache_bytes").set(self.total.disk_bytes as f64);
        metrics::gauge!("daybook_column_cache_chunks").set(self.files.len() as f64);
    }
}

/// Writes a file, and fsyncs it after each piece. Otherwise the kernel would later write many chunks together, and the
/// fsyncs of the log would wait behind them.
fn write_in_pieces(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    for piece in bytes.chunks(PIECE_BYTES) {
        file.write_all(piece)?;
        if piece.len() >= SYNCED_BYTES_MIN {
            file.sync_data()?;
        }
    }
    Ok(())
}

pub(crate) fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
