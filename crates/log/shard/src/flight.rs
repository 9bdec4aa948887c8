//! Counts and limits the entries that are proposed but not yet answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// With this many entries in flight (one being fsynced, one being written), commands accumulate for the next entry.
const ENTRIES_SMALL_MAX: usize = 2;
/// Full entries need not wait for more commands; this many bytes may be in flight.
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// Size at which an entry counts as full.
pub(crate) const FULL_BYTES: usize = 256 * 1024;

#[derive(Debug, Default)]
pub(crate) struct InFlightEntries {
    entries: AtomicUsize,
    bytes: AtomicUsize,
    entry_completed: Notify,
}

impl InFlightEntries {
    /// Whether an entry of `bytes` may be proposed now.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        let entries = self.entries.load(Ordering::Acquire);
        if entries < ENTRIES_SMALL_MAX {
            return true;
        }
        bytes >= FULL_BYTES && self.bytes.load(Ordering::Acquire) + bytes <= BYTES_MAX
    }

    pub fn is_empty(&self) -> bool {
        self.entries.load(Ordering::Acquire) == 0
    }

    /// Counts an entry as in flight until the returned guard is dropped.
    pub fn begin_entry(self: &Arc<Self>, bytes: usize) -> InFlightGuard {
        self.entries.fetch_add(1, Ordering::AcqRel);
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
        InFlightGuard { flight: Arc::clone(self), bytes }
    }

    /// Waits until an entry completes. Returns immediately if one has completed since the last call.
    pub async fn entry_completed(&self) {
        self.entry_completed.notified().await;
    }
}

/// Dropped when the entry is answered or given up.
#[derive(Debug)]
pub(crate) struct InFlightGuard {
    flight: Arc<InFlightEntries>,
    bytes: usize,
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.flight.entries.fetch_sub(1, Ordering::AcqRel);
        self.flight.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
        self.flight.entry_completed.notify_one();
    }
}
