//! Keeps the shard's thread awake between small entries that follow each other closely (decision 0047).
//!
//! On a fast disk, waking a sleeping thread takes a good part of an fsync. An idle shard, or one on a slow disk, never polls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Entries must be this close together, and the thread polls for this long after each.
const WINDOW: Duration = Duration::from_micros(500);
/// Larger entries need the processors for copying.
const ENTRY_BYTES_MAX: usize = 64 * 1024;

/// Must be used on a thread of its own, with a real clock.
#[derive(Default)]
pub(crate) struct BusyPoll {
    /// When the last small entry was proposed. The polling task, while it runs, is the second owner.
    last_entry: Arc<Mutex<Option<Instant>>>,
}

impl BusyPoll {
    pub fn note_entry(&self, bytes: usize, now: Instant) {
        let is_small = bytes <= ENTRY_BYTES_MAX;
        let before = std::mem::replace(&mut *self.last_entry.lock(), is_small.then_some(now));
        if is_small && is_recent(before, now) && !self.is_polling() {
            let last_entry = Arc::clone(&self.last_entry);
            tokio::spawn(async move {
                while is_recent(*last_entry.lock(), Instant::now()) {
                    // The runtime checks its sockets without sleeping before it resumes this task.
                    tokio::task::yield_now().await;
                }
            });
        }
    }

    fn is_polling(&self) -> bool {
        Arc::strong_count(&self.last_entry) > 1
    }
}

fn is_recent(entry: Option<Instant>, now: Instant) -> bool {
    entry.is_some_and(|at| now < at + WINDOW)
}
