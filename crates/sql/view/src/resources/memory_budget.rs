//! Divides one memory limit, `sql.view_memory_bytes_max`, among all tables and views. A limit for each would not bound
//! the total when their number grows.
//!
//! Each relation reports its use with `claim`, and learns how much it may keep. While the total fits, it may use any
//! amount. Otherwise small ones keep what they have, and the others share the rest equally. For example, with a limit
//! of 100 MB and relations of 10, 80 and 90 MB, the two large ones may keep 45 MB each. Each relation evicts its own
//! state, after a checkpoint and about once a second.
//!
//! The limit is divided in this way twice: among the owners, and then among the relations of each. So a user gets no
//! more memory by creating more views.
//!
//! A *step* is one atomic update of a relation. The steps with much input that are running share up to a quarter of the
//! limit for their buffers, which the state then cannot use.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::types::owner_check::LimitedOwner;

/// The limits for the buffers of one step. With less, it would be published after every few rows.
const STEP_BYTES_MIN: usize = 1024 * 1024;
const STEP_BYTES_MAX: usize = 64 * 1024 * 1024;

pub(crate) struct MemoryBudget {
    bytes_max: usize,
    usage: Mutex<Usage>,
    large_steps: AtomicUsize,
}

#[derive(Default)]
struct Usage {
    by_share: HashMap<u64, (LimitedOwner, usize)>,
    total: usize,
    shares_made: u64,
}

/// The part of one view, which is returned when this is dropped.
pub(crate) struct MemoryShare {
    budget: Arc<MemoryBudget>,
    number: u64,
}

/// Reserves the memory for the buffers of one step, until it is dropped.
pub(crate) struct LargeStep(Arc<MemoryBudget>);

impl MemoryBudget {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, usage: Mutex::default(), large_steps: AtomicUsize::new(0) })
    }

    pub fn is_exceeded(&self) -> bool {
        self.usage.lock().total > self.state_bytes_max()
    }

    pub fn share(self: &Arc<Self>) -> MemoryShare {
        let mut usage = self.usage.lock();
        usage.shares_made += 1;
        MemoryShare { budget: Arc::clone(self), number: usage.shares_made }
    }

    fn state_bytes_max(&self) -> usize {
        self.bytes_max - (self.large_steps.load(Ordering::Relaxed) * STEP_BYTES_MAX).min(self.bytes_max / 4)
    }
}

impl MemoryShare {
    /// Records that the view uses `bytes`, and returns how much it may use.
    pub fn claim(&self, bytes: usize) -> usize {
        let bytes_max = self.budget.state_bytes_max();
        let mut usage = self.budget.usage.lock();
        let before = std::mem::replace(&mut usage.by_share.entry(self.number).or_default().1, bytes);
        usage.total = usage.total - before + bytes;
        if let Some(free) = bytes_max.checked_sub(usage.total) {
            return bytes + free;
        }

        let owner = &usage.by_share[&self.number].0;
        let mut by_owner = HashMap::<&LimitedOwner, usize>::new();
        let mut of_owner = Vec::new();
        for (other, size) in usage.by_share.values() {
            *by_owner.entry(other).or_default() += size;
            of_owner.extend((other == owner).then_some(*size));
        }
        let by_owner = by_owner.into_values().collect();
        drop(usage);
        equal_share(of_owner, equal_share(by_owner, bytes_max))
    }

    pub fn set_owner(&self, owner: LimitedOwner) {
        self.budget.usage.lock().by_share.entry(self.number).or_default().0 = owner;
    }

    /// How much the input and the changes of a step may use together now.
    pub fn step_bytes_max(&self) -> usize {
        let steps = self.budget.large_steps.load(Ordering::Relaxed).max(1);
        (self.budget.bytes_max / 4 / steps).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX)
    }

    pub fn begin_large_step(&self) -> LargeStep {
        self.budget.large_steps.fetch_add(1, Ordering::Relaxed);
        LargeStep(Arc::clone(&self.budget))
    }
}

/// The largest size at which the `sizes` fit into `bytes_max`, if the larger ones are reduced to it.
fn equal_share(mut sizes: Vec<usize>, bytes_max: usize) -> usize {
    sizes.sort_unstable();
    let mut rest = bytes_max;
    for (at, size) in sizes.iter().enumerate() {
        let sharing = sizes.len() - at;
        if *size > rest / sharing || sharing == 1 {
            return rest / sharing;
        }
        rest -= size;
    }
    rest
}

impl Drop for LargeStep {
    fn drop(&mut self) {
        self.0.large_steps.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        let mut usage = self.budget.usage.lock();
        usage.total -= usage.by_share.remove(&self.number).map_or(0, |(_, bytes)| bytes);
    }
}

#[cfg(test)]
mod tests;
