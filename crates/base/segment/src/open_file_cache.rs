//! Keeps the most recently used segment files open, and closes the others.
//!
//! Opening a file for each read would be slow. But a process has a limited number of file descriptors, and ten thousand
//! partitions must not hold ten thousand of them. The shards of a process divide one limit among them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use daybook_types::PartitionId;
use daybook_world::{DiskError, DiskFile};
use parking_lot::Mutex;

use crate::file_names::{FileKind, SegmentName};

/// Maximum cached open files per shard. Files being sent to a socket are open in addition.
pub const FILES_OPEN_MAX: usize = 512;

/// The maximum for all shards of the process together, and the number of their caches.
static PROCESS_FILES_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);
static CACHES: AtomicUsize = AtomicUsize::new(0);

/// Limits the cached open files of this process. Each shard gets an equal part, and at most [`FILES_OPEN_MAX`].
pub fn limit_open_files(files_max: usize) {
    PROCESS_FILES_MAX.store(files_max, Ordering::Relaxed);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub partition: PartitionId,
    pub segment: SegmentName,
    pub kind: FileKind,
}

/// The most recently used files.
#[derive(Debug)]
pub(crate) struct Handles {
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    files: HashMap<Key, Used>,
    /// Grows with each use.
    clock: u64,
    /// The clock at the last call of [`Handles::close_unused`].
    checked: u64,
}

#[derive(Debug)]
struct Used {
    file: Arc<dyn DiskFile>,
    last: u64,
}

impl Handles {
    /// Returns the file for `key`, calling `open` if it is not cached.
    pub(crate) fn get(
        &self,
        key: Key,
        open: impl FnOnce() -> Result<Arc<dyn DiskFile>, DiskError>,
    ) -> Result<Arc<dyn DiskFile>, DiskError> {
        if let Some(file) = self.open.lock().touch(key) {
            return Ok(file);
        }
        // Open outside the lock, because it may wait for the disk. A handle that was added meanwhile is kept, because a
        // repair may have replaced the file.
        let file = open()?;
        let mut cache = self.open.lock();
        if let Some(added) = cache.touch(key) {
            return Ok(added);
        }

        let closed = cache.put(key, file.clone());
        drop((cache, closed));
        Ok(file)
    }

    pub(crate) fn put(&self, key: Key, file: Arc<dyn DiskFile>) {
        let closed = self.open.lock().put(key, file);
        // Close the file after releasing the lock.
        drop(closed);
    }

    pub(crate) fn forget(&self, which: impl Fn(&Key) -> bool) {
        let mut open = self.open.lock();
        let closed: Vec<_> = open.files.extract_if(|key, _| which(key)).collect();
        drop(open);
        drop(closed);
    }

    /// Closes the files that were not used since the last call.
    pub(crate) fn close_unused(&self) {
        let mut open = self.open.lock();
        let checked = open.checked;
        open.checked = open.clock;
        let closed: Vec<_> = open.files.extract_if(|_, used| used.last <= checked).collect();
        drop(open);
        drop(closed);
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.open.lock().files.len()
    }
}

impl Default for Handles {
    fn default() -> Self {
        CACHES.fetch_add(1, Ordering::Relaxed);
        Self { open: Mutex::default() }
    }
}

impl Drop for Handles {
    fn drop(&mut self) {
        CACHES.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Open {
    fn touch(&mut self, key: Key) -> Option<Arc<dyn DiskFile>> {
        self.clock += 1;
        let used = self.files.get_mut(&key)?;
        used.last = self.clock;
        Some(used.file.clone())
    }

    /// Returns the evicted files.
    fn put(&mut self, key: Key, file: Arc<dyn DiskFile>) -> Vec<Used> {
        self.clock += 1;
        let mut evicted = Vec::from_iter(self.files.insert(key, Used { file, last: self.clock }));

        let share = PROCESS_FILES_MAX.load(Ordering::Relaxed) / CACHES.load(Ordering::Relaxed);
        while self.files.len() > share.clamp(1, FILES_OPEN_MAX) {
            let oldest = self.files.iter().min_by_key(|(_, used)| used.last).map(|(key, _)| *key);
            evicted.extend(oldest.and_then(|key| self.files.remove(&key)));
        }
        evicted
    }
}

#[cfg(test)]
mod tests;
