//! Lets a simulation use the WAL without threads.
//!
//! An ordinary WAL has one thread that syncs, and one that prepares the next file. Threads would make a simulated
//! history impossible to repeat. So the simulation gets this handle, runs the same steps on its own executor, and
//! decides how long a sync takes.

use std::future::poll_fn;
use std::sync::Arc;

use crate::preallocate_and_recycle::Spares;
use crate::sync::Syncer;

/// Syncs and prepares segments for a log from [`Wal::open_without_threads`](crate::Wal::open_without_threads).
#[derive(Debug)]
pub struct Background {
    pub(crate) syncer: Arc<Syncer>,
    pub(crate) spares: Arc<Spares>,
}

impl Background {
    /// Waits until a sync is due. Returns false when the log is closed.
    pub async fn due(&self) -> bool {
        poll_fn(|context| self.syncer.poll_due(context)).await
    }

    /// Syncs if that is due, runs the callbacks, and then recycles and prepares segments.
    pub fn run(&self) {
        self.syncer.run_until_idle();
        self.spares.run_until_idle(&self.syncer);
    }
}
