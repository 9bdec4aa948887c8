//! Serves the reads of old records whose segments are only in the bucket. Such a segment consists of *chunks*, which
//! are objects of a few MiB. A consumer reads much less at a time, so each chunk is downloaded once into a cache of
//! limited size on the local disk.
//!
//! A chunk is verified when it is downloaded, and readers verify the batches in it. The cache is emptied at every start.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_bucket::{Bucket, BucketError};
use daybook_shard::BudgetShare;
use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::chunk::Chunk;
use crate::local_files::if_exists;

/// Each download holds a chunk in memory. Read-ahead may use half of them.
const DOWNLOADS_MAX: usize = 16;
/// A smaller chunk counts as this size, which limits the number of files.
const WEIGHT_MIN: u64 = 64 * 1024;
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct ChunkCache {
    bucket: Bucket,
    dir: PathBuf,
    bytes_max: u64,
    share: BudgetShare,
    state: Mutex<CacheState>,
    download_ended: Condvar,
}

#[derive(Debug, Default)]
struct CacheState {
    /// The value of `clock` at the last use of each cached chunk.
    used: HashMap<Chunk, u64>,
    clock: u64,
    bytes: u64,
    downloading: Vec<Chunk>,
    /// Until the bucket answers again, reads fail immediately. Otherwise they would occupy all threads.
    outage: Option<BucketError>,
}

impl ChunkCache {
    pub fn open(bucket: Bucket, dir: PathBuf, bytes_max: u64, share: BudgetShare) -> io::Result<Arc<Self>> {
        if_exists(fs::remove_dir_all(&dir))?;
        fs::create_dir_all(&dir)?;
        Ok(Arc::new(Self { bucket, dir, bytes_max, share, state: Mutex::default(), download_ended: Condvar::new() }))
    }

    /// Fills `buffer` from byte `at` of the chunk. The range must be within the chunk.
    pub fn read(self: &Arc<Self>, chunk: Chunk, buffer: &mut [u8], at: u64) -> Result<(), BucketError> {
        loop {
            if self.state.lock().touch(chunk) {
                if File::open(self.path(chunk)).and_then(|file| file.read_exact_at(buffer, at)).is_ok() {
                    return Ok(());
                }
                self.remove(&mut self.state.lock(), chunk);
            }
            if let Some(bytes) = blocking(|| self.fetch(chunk))? {
                buffer.copy_from_slice(&bytes[at as usize..][..buffer.len()]);
                return Ok(());
            }
        }
    }

    /// Starts to download a chunk that a reader will probably need.
    pub fn read_ahead(self: &Arc<Self>, chunk: Chunk) {
        let mut state = self.state.lock();
        let is_known = state.used.contains_key(&chunk) || state.downloading.contains(&chunk);
        if !is_known && state.outage.is_none() && state.downloading.len() < DOWNLOADS_MAX / 2 {
            state.downloading.push(chunk);
            drop(state);
            let download = Download { cache: Arc::clone(self), chunk };
            self.bucket.runtime.spawn_blocking(move || download.run());
        }
    }

    /// Removes the other chunks, so that deleted records do not stay on the disk. Returns the remaining bytes.
    pub fn retain(&self, is_needed: impl Fn(&Chunk) -> bool) -> u64 {
        let mut state = self.state.lock();
        let unneeded: Vec<Chunk> = state.used.keys().copied().filter(|chunk| !is_needed(chunk)).collect();
        for chunk in unneeded {
            self.remove(&mut state, chunk);
        }
        state.bytes
    }

    /// Returns `None` if another thread has cached the chunk meanwhile.
    fn fetch(self: &Arc<Self>, chunk: Chunk) -> Result<Option<Bytes>, BucketError> {
        let mut state = self.state.lock();
        while !state.used.contains_key(&chunk) {
            if let Some(outage) = &state.outage {
                return Err(outage.clone());
            }
            if state.downloading.len() < DOWNLOADS_MAX && !state.downloading.contains(&chunk) {
                state.downloading.push(chunk);
                drop(state);
                return Download { cache: Arc::clone(self), chunk }.run().map(Some);
            }
            self.download_ended.wait(&mut state);
        }
        Ok(None)
    }

    /// On a full disk, reads continue without the cache.
    fn insert(&self, chunk: Chunk, bytes: &[u8]) {
        if fs::write(self.path(chunk), bytes).is_err() {
            let _ = fs::remove_file(self.path(chunk));
            return;
        }
        let mut state = self.state.lock();
        state.bytes += chunk.bytes().max(WEIGHT_MIN);
        state.used.insert(chunk, 0);
        state.touch(chunk);
        while state.bytes > self.share.of(self.bytes_max)
            && let Some((&oldest, _)) = state.used.iter().min_by_key(|(_, used)| **used)
        {
            self.remove(&mut state, oldest);
        }
    }

    fn remove(&self, state: &mut CacheState, chunk: Chunk) {
        if state.used.remove(&chunk).is_some() {
            state.bytes -= chunk.bytes().max(WEIGHT_MIN);
            // If this fails, the next start removes the file.
            let _ = fs::remove_file(self.path(chunk));
        }
    }

    fn begin_outage(self: &Arc<Self>, error: &BucketError) {
        if self.state.lock().outage.replace(error.clone()).is_some() {
            return;
        }
        let cache = Arc::downgrade(self);
        self.bucket.runtime.spawn_blocking(move || {
            while let Some(cache) = cache.upgrade() {
                // Listing the empty directory `probe` tests whether the bucket answers. A request for a missing object
                // would not do, because some access policies deny it.
                if cache.bucket.list("probe").is_ok() {
                    cache.state.lock().outage = None;
                    return;
                }
                std::thread::sleep(PROBE_INTERVAL);
            }
        });
    }

    fn path(&self, chunk: Chunk) -> PathBuf {
        self.dir.join(chunk.name().replace('/', "-"))
    }
}

impl CacheState {
    /// Returns whether the chunk is cached.
    fn touch(&mut self, chunk: Chunk) -> bool {
        self.clock += 1;
        self.used.get_mut(&chunk).map(|used| *used = self.clock).is_some()
    }
}

/// An entry of `CacheState::downloading`, which is removed on drop.
struct Download {
    cache: Arc<ChunkCache>,
    chunk: Chunk,
}

impl Download {
    fn run(self) -> Result<Bytes, BucketError> {
        metrics::counter!("daybook_tier_cache_misses_total").increment(1);
        let result = self.chunk.download(&self.cache.bucket);
        match &result {
            Ok(bytes) => self.cache.insert(self.chunk, bytes),
            Err(error @ BucketError::Unavailable { .. }) => self.cache.begin_outage(error),
            Err(_) => {}
        }
        result
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        self.cache.state.lock().downloading.retain(|chunk| *chunk != self.chunk);
        self.cache.download_ended.notify_all();
    }
}

/// Runs `wait` without blocking other tasks. An event stream that was written recently is read directly on a thread
/// that serves connections, although its first events can be in the bucket. During such a download, the other
/// connections must move to another thread.
fn blocking<T>(wait: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
        _ => wait(),
    }
}
