//! Keeps the newest entries of the log in memory, in decoded form.
//!
//! An entry is needed again just after it was written to the WAL: apply executes it, and the leader sends it to each
//! follower. Without this cache, each of them would read and decode it again. `log_store.rs` fills the cache, and drops
//! the entries that are applied.

use std::collections::VecDeque;

use crate::config::RaftEntry;

/// The memory of an entry beyond its payload, roughly.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// Consecutive entries, each with its size in bytes.
#[derive(Default)]
pub(crate) struct EntryCache {
    entries: VecDeque<(RaftEntry, usize)>,
    bytes: usize,
}

impl EntryCache {
    pub fn push(&mut self, entry: RaftEntry, payload_bytes: usize) {
        self.bytes += payload_bytes + ENTRY_OVERHEAD_BYTES;
        self.entries.push_back((entry, payload_bytes + ENTRY_OVERHEAD_BYTES));
    }

    /// The entries in `from..to`, up to `bytes_max` but at least one. `None` if the cache begins after `from`.
    pub fn read(&self, from: u64, to: u64, bytes_max: usize) -> Option<Vec<RaftEntry>> {
        let skip = from.checked_sub(self.entries.front()?.0.log_id.index())?;
        let mut total = 0;
        let fitting = self.entries.iter().skip(skip as usize).take((to - from) as usize).take_while(|(_, bytes)| {
            total += bytes;
            total == *bytes || total <= bytes_max
        });
        Some(fitting.map(|(entry, _)| entry.clone()).collect())
    }

    /// Drops entries up to `lsn` while more than `keep_bytes` are cached.
    pub fn shrink(&mut self, lsn: u64, keep_bytes: usize) {
        while self.bytes > keep_bytes && self.entries.front().is_some_and(|(entry, _)| entry.log_id.index() <= lsn) {
            self.bytes -= self.entries.pop_front().map_or(0, |(_, bytes)| bytes);
        }
    }

    pub fn truncate_from(&mut self, lsn: u64) {
        self.entries.retain(|(entry, _)| entry.log_id.index() < lsn);
        self.bytes = self.entries.iter().map(|(_, bytes)| bytes).sum();
    }
}
