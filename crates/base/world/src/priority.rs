//! Gives the log priority over scans, for the processor, the disk and the page cache.
//!
//! A *scan* reads many stored records in order: for a query, a new view, a sink, a backup, or a consumer that is behind.
//!
//! Invariants:
//! - A scan pauses only at the end of [`scan_step`], where it holds no lock, and for at most [`PAUSE_MAX`].
//! - A write or an fsync takes no lock of this module.
//! - A scan of data that is already in the page cache evicts nothing.
//!
//! A *load* is a range of a file that a scan has brought from the disk into the page cache. Beyond a limit, the oldest
//! loads are evicted again.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use crate::platform;

/// When a thread wakes, it can interrupt one with a longer slice. The default is 0.7 to 3 ms, depending on the number of
/// cores. A much shorter slice would end in the middle of the work for one entry.
const LOG_SLICE: Duration = Duration::from_micros(500);
/// All scans together compete with fsyncs during one of this many parts of the time.
const DISK_SHARES: u32 = 2;
/// Far below the timeouts of clients and of other members.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A scan pauses for at most this multiple of its own reads, so that a short read does not wait for the debts of long ones.
const PAUSE_FACTOR_MAX: u32 = 64;
/// A smaller read ahead occupies even a slow disk for only a few milliseconds.
const LARGE_LOAD_BYTES: u64 = 512 * 1024;
/// A smaller load counts as this much, which limits the length of the list of loads.
const LOAD_BYTES_MIN: u64 = 128 * 1024;
/// Limits that list on a machine with very much memory.
const LOADS_MAX: usize = 32 * 1024;
/// The length of one step of [`scan_file`].
const STEP_BYTES: usize = 1024 * 1024;

static SHARED_SYNCS: OnceLock<&AtomicU64> = OnceLock::new();
static DISK_TIME: Mutex<DiskTime> = Mutex::new(DiskTime { used_until: None });
static LOADS: Mutex<Loads> = Mutex::new(Loads { oldest_first: VecDeque::new(), bytes: 0, bytes_max: 1 << 30 });

thread_local! {
    static IS_LOG: Cell<bool> = const { Cell::new(false) };
    /// Set during a scan: how long it has waited for the disk while an fsync did too.
    static CONTENDED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Declares that writers wait for the calling thread. It gets a processor sooner, and never pauses for a scan.
pub fn mark_log_thread() {
    IS_LOG.set(true);
    platform().set_slice(LOG_SLICE);
}

/// Sets how much of what scans have loaded stays in the page cache. The default is 1 GiB.
pub fn set_scan_cache_bytes(bytes_max: u64) {
    lock(&LOADS).bytes_max = bytes_max;
}

/// Counts the running fsyncs in `counter` from now on. The scans of all processes that share it yield to these fsyncs.
/// Only the first call in a process has an effect.
pub fn share_running_syncs(counter: &'static AtomicU64) {
    let _ = SHARED_SYNCS.set(counter);
}

/// Runs one step of a scan, and then pauses if the step has competed with the log for the disk.
///
/// The caller must hold no lock. Without a read of a file, this makes no system call.
pub fn scan_step<T>(read: impl FnOnce() -> T) -> T {
    let scan = Scan::begin();
    let result = read();
    let contended = CONTENDED.get().unwrap_or_default();
    drop(scan);

    if !contended.is_zero() && !IS_LOG.get() {
        let pause = lock(&DISK_TIME).charge(contended, Instant::now());
        std::thread::sleep(pause);
    }
    result
}

/// Fills `buffer` from byte `at` of `file`, which is at `path`, in several steps of a scan. Fails if the file is too short.
pub fn scan_file(file: &File, path: &Path, buffer: &mut [u8], mut at: u64) -> io::Result<()> {
    for piece in buffer.chunks_mut(STEP_BYTES) {
        let end = at + piece.len() as u64;
        scan_step(|| observe_read(path, at..end, || file.read_exact_at(piece, at)))?;
        at = end;
    }
    Ok(())
}

/// Like [`scan_step`], for an optional read that no client waits for. A pause after it would not slow the client, so it is
/// omitted while scans compete with the log.
pub fn read_ahead(read: impl FnOnce()) {
    let is_contended = lock(&DISK_TIME).used_until.is_some_and(|until| Instant::now() < until + PAUSE_MAX);
    if !is_contended {
        scan_step(read);
    }
}

/// Runs a scan that limits its own rate. Only its use of the page cache is limited here.
pub fn paced_scan<T>(read: impl FnOnce() -> T) -> T {
    let _scan = Scan::begin();
    read()
}

/// Runs an fsync. Those of checkpoints count too, because writers must wait when checkpoints fall behind.
pub(crate) fn observe_sync<T>(sync: impl FnOnce() -> T) -> T {
    let running = running_syncs();
    running.fetch_add(1, Relaxed);
    let result = sync();
    running.fetch_sub(1, Relaxed);
    result
}

/// Runs a read of `range` in the file at `path`. During a scan, it records what the read has cost.
///
/// The files of a [`crate::RealDisk`] call this themselves.
pub fn observe_read<T>(path: &Path, range: Range<u64>, read: impl FnOnce() -> T) -> T {
    let Some(contended) = CONTENDED.get() else { return read() };
    let began = Instant::now();
    let before = platform().thread_usage();
    let result = read();
    let after = platform().thread_usage();
    let bytes = after.loaded_bytes.saturating_sub(before.loaded_bytes);

    // One sample is enough: the more time the log spends in fsyncs, the more reads are counted.
    if running_syncs().load(Relaxed) > 0 {
        // The kernel reads ahead in the background. Unless the scan waits for that, only the writers do.
        let is_large = bytes >= LARGE_LOAD_BYTES;
        if is_large {
            platform().wait_for_disk(path);
        }
        if is_large || after.waits > before.waits {
            CONTENDED.set(Some(contended + began.elapsed()));
        }
    }

    if bytes > 0 {
        // When a reader enters the window that was read ahead, the kernel loads the window after it.
        let range = range.start..range.end + 2 * bytes;
        let excess = lock(&LOADS).add(Load { path: path.to_owned(), range, bytes: bytes.max(LOAD_BYTES_MIN) });
        excess.into_iter().for_each(Load::evict);
    }
    result
}

fn running_syncs() -> &'static AtomicU64 {
    static OWN: AtomicU64 = AtomicU64::new(0);
    SHARED_SYNCS.get().copied().unwrap_or(&OWN)
}

/// Marks the calling thread as scanning, until it is dropped.
struct Scan {
    outer: Option<Duration>,
}

impl Scan {
    fn begin() -> Self {
        Self { outer: CONTENDED.replace(Some(Duration::ZERO)) }
    }
}

impl Drop for Scan {
    fn drop(&mut self) {
        CONTENDED.set(self.outer);
    }
}

/// The share of the disk's time that all scans have in common.
struct DiskTime {
    used_until: Option<Instant>,
}

impl DiskTime {
    /// Counts reads that took `contended` and have just ended. Returns how long their scan must pause.
    fn charge(&mut self, contended: Duration, now: Instant) -> Duration {
        let alone = now + contended * (DISK_SHARES - 1);
        let after_others = self.used_until.map_or(alone, |until| until + contended * DISK_SHARES);
        let until = *self.used_until.insert(alone.max(after_others).min(now + PAUSE_MAX));
        (until - now).min(contended * PAUSE_FACTOR_MAX)
    }
}

/// What scans have brought into the page cache. As in PostgreSQL's buffer rings, a long scan replaces its own pages.
struct Loads {
    oldest_first: VecDeque<Load>,
    bytes: u64,
    bytes_max: u64,
}

struct Load {
    /// An open file would keep the disk space of a removed segment.
    path: PathBuf,
    /// Contains the loaded bytes.
    range: Range<u64>,
    bytes: u64,
}

impl Loads {
    /// Adds a load, and returns those that no longer fit.
    fn add(&mut self, load: Load) -> Vec<Load> {
        self.bytes += load.bytes;
        self.oldest_first.push_back(load);

        let mut excess = Vec::new();
        while (self.bytes > self.bytes_max || self.oldest_first.len() > LOADS_MAX)
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.bytes -= oldest.bytes;
            excess.push(oldest);
        }
        excess
    }
}

impl Load {
    fn evict(self) {
        if let Ok(file) = File::open(&self.path) {
            platform().evict(&file, self.range);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
