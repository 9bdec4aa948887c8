//! Limits how many calls the SQL process makes to its node at the same time. Further callers block until one ends.
//!
//! Each running call has a socket in both processes. Without a limit, the statements of many clients could take the
//! file descriptors that the node needs for its log.
//!
//! The *SQL process* is the node's child process that runs queries, views and sinks.

use daybook_world::DescriptorShares;
use parking_lot::{Condvar, Mutex};

#[derive(Debug)]
pub(crate) struct CallLimit {
    free: Mutex<usize>,
    released: Condvar,
}

/// Permits one call, until it is dropped.
pub(crate) struct CallPermit<'a>(&'a CallLimit);

impl CallLimit {
    pub fn new() -> Self {
        Self { free: Mutex::new(DescriptorShares::of_process().shard_calls), released: Condvar::new() }
    }

    /// Blocks while the limit is reached.
    pub fn acquire(&self) -> CallPermit<'_> {
        let mut free = self.free.lock();
        self.released.wait_while(&mut free, |free| *free == 0);
        *free -= 1;
        CallPermit(self)
    }
}

impl Drop for CallPermit<'_> {
    fn drop(&mut self) {
        *self.0.free.lock() += 1;
        self.0.released.notify_one();
    }
}
