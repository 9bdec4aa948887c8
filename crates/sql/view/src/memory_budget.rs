//! One limit for the state that all views keep in memory (decision 83).
//!
//! While the total fits, a view may use any amount. Otherwise small views keep what they have, and the others share the
//! rest equally. Each view evicts its own state, after a checkpoint and once in each tick.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// With less, a view would take a checkpoint after every few rows.
pub(crate) const SHARE_BYTES_MIN: usize = 256 * 1024;

pub(crate) struct MemoryBudget {
    bytes_max: usize,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    by_share: HashMap<u64, usize>,
    total: usize,
    shares_made: u64,
}

/// The part of one view, which is returned when this is dropped.
pub(crate) struct MemoryShare {
    budget: Arc<MemoryBudget>,
    number: u64,
}

impl MemoryBudget {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, usage: Mutex::default() })
    }

    pub fn is_exceeded(&self) -> bool {
        self.usage.lock().total > self.bytes_max
    }

    pub fn share(self: &Arc<Self>) -> MemoryShare {
        let mut usage = self.usage.lock();
        usage.shares_made += 1;
        MemoryShare { budget: Arc::clone(self), number: usage.shares_made }
    }
}

impl MemoryShare {
    /// Records that the view uses `bytes`, and returns how much it may use.
    pub fn claim(&self, bytes: usize) -> usize {
        let mut usage = self.budget.usage.lock();
        let before = usage.by_share.insert(self.number, bytes).unwrap_or(0);
        usage.total = usage.total - before + bytes;
        if let Some(free) = self.budget.bytes_max.checked_sub(usage.total) {
            return bytes + free;
        }

        let mut sizes: Vec<_> = usage.by_share.values().copied().collect();
        drop(usage);
        sizes.sort_unstable();

        let (mut rest, mut sharing) = (self.budget.bytes_max, sizes.len());
        for size in sizes {
            if size > rest / sharing {
                break;
            }
            (rest, sharing) = (rest - size, sharing - 1);
        }
        (rest / sharing).max(SHARE_BYTES_MIN.min(self.budget.bytes_max))
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        let mut usage = self.budget.usage.lock();
        usage.total -= usage.by_share.remove(&self.number).unwrap_or(0);
    }
}

#[cfg(test)]
mod tests;
