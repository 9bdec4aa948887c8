//! One limit for the state that all views keep in memory (decision 83).
//!
//! While the total fits, a view may use any amount. Otherwise small views keep what they have, and the others share the
//! rest equally. Each view evicts its own state, after a checkpoint and once in each tick.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::runner::RunError;
use crate::step::{Live, state_failed};

/// With less, a view would take a checkpoint after every few rows.
const SHARE_BYTES_MIN: usize = 256 * 1024;
/// One eviction frees about half of the operators' state, or the result, or the write buffer.
const EVICTIONS_MAX: usize = 8;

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

impl Live<'_> {
    /// Whether the view must store `dirty_bytes` now, so that it can evict them.
    pub fn exceeds_memory_share(&self, dirty_bytes: usize) -> bool {
        if dirty_bytes < SHARE_BYTES_MIN / 4 {
            return false;
        }

        let bytes = self.memory_parts().iter().sum();
        let bytes_max = self.runner.memory.claim(bytes);
        bytes > bytes_max && dirty_bytes > bytes_max / 4
    }

    /// Evicts stored state, starting with the largest part, until the view fits into its share.
    pub fn fit_memory_share(&mut self) -> Result<(), RunError> {
        let mut parts = self.memory_parts();
        let bytes_max = self.runner.memory.claim(parts.iter().sum());

        for _ in 0..EVICTIONS_MAX {
            let [operators, result, buffer] = parts;
            if operators + result + buffer <= bytes_max {
                break;
            }

            if operators >= result.max(buffer) {
                self.dataflow.evict();
                self.table.iter().for_each(|table| table.lock().evict());
                parts[0] = self.operator_bytes();
            } else if result >= buffer {
                self.runner.shared.kept.write().iter_mut().for_each(|kept| kept.result.evict());
                parts[1] = 0;
            } else {
                self.tables.flush_buffer().map_err(state_failed)?;
                parts[2] = 0;
            }
            self.runner.memory.claim(parts.iter().sum());
        }
        Ok(())
    }

    fn memory_parts(&self) -> [usize; 3] {
        let result = self.runner.shared.kept.read().as_ref().map_or(0, |kept| kept.result.bytes());
        [self.operator_bytes(), result, self.tables.buffered_bytes()]
    }

    fn operator_bytes(&self) -> usize {
        self.dataflow.state_bytes() + self.table.as_ref().map_or(0, |table| table.lock().bytes())
    }
}

#[cfg(test)]
mod tests;
