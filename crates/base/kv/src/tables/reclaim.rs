//! Frees the disk space of removed entries.
//!
//! The engine drops a removed entry only when it merges its last level, and it starts a merge by the size of a level. Tables
//! that act as a queue would keep hundreds of megabytes. All files are therefore merged once a fixed share of their entries
//! are removals, which costs a constant amount of work for each removal.
//!
//! Writes wait for such a merge. In large tables, the engine's own merges keep the removals a small part of the files, so
//! all files are merged only after a large part of the entries was removed at once.

use std::thread::JoinHandle;

use fjall::AbstractTree as _;

use super::engine::Engine;

/// A merge is due if at least one in this many entries is a removal.
const ENTRIES_PER_REMOVAL: usize = 8;
/// The same for the removals that are still in the files of large tables. Removing all entries makes it 2.
const LARGE_ENTRIES_PER_REMOVAL: u64 = 3;
/// Tables of this size take seconds to merge.
const LARGE_BYTES: u64 = 512 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Reclaim {
    /// The removals since the last merge began.
    removals: usize,
    /// The size of the files after the last merge. A merge has no effect until the engine has written another file.
    merged_bytes: u64,
    merge: Option<JoinHandle<u64>>,
}

impl Reclaim {
    /// Starts a merge in the background, if one is due. If it fails, the files are unchanged until the next one.
    pub fn after_commit(&mut self, engine: &Engine, removals: usize) {
        self.removals += removals;
        // Without the thread, the engine writes no files that a merge could shrink.
        if !engine.has_thread || self.is_merging() {
            return;
        }
        self.wait();

        let keyspace = &engine.keyspace;
        let is_worthwhile = self.removals * ENTRIES_PER_REMOVAL > keyspace.approximate_len();
        if !is_worthwhile || keyspace.disk_space() == self.merged_bytes {
            return;
        }
        if keyspace.disk_space() > LARGE_BYTES
            && keyspace.tree.tombstone_count() * LARGE_ENTRIES_PER_REMOVAL < keyspace.approximate_len() as u64
        {
            return;
        }

        let keyspace = keyspace.clone();
        let merge = move || keyspace.major_compact().map_or(0, |()| keyspace.disk_space());
        self.merge = std::thread::Builder::new().name("reclaim".to_owned()).spawn(merge).ok();
        self.removals = 0;
    }

    pub fn is_merging(&self) -> bool {
        self.merge.as_ref().is_some_and(|merge| !merge.is_finished())
    }

    /// Waits until no merge runs.
    pub fn wait(&mut self) {
        if let Some(merge) = self.merge.take() {
            self.merged_bytes = merge.join().unwrap_or_default();
        }
    }
}

impl Drop for Reclaim {
    /// A merge keeps the directory locked.
    fn drop(&mut self) {
        self.wait();
    }
}
