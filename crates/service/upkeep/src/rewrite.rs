//! What compaction, erasure and the scavenge of deleted events have in common. Each removes records by writing a new
//! version of a segment file in the background.
//!
//! They all limit their rate and stop on request (`pace.rs`), and wait for the checkpoint that installs the new files
//! (`takeover.rs`). This file retries a segment that a checkpoint is just appending to.

mod local_storage;
mod pace;
mod takeover;

use std::time::Duration;

use daybook_segment::{PartitionFiles, ReadError, RewriteError, RewriteFilter, Rewritten};
use daybook_types::Offset;
pub use local_storage::LocalStorage;
pub use pace::{Pace, Stop, Stopped};
pub use takeover::{CHECKPOINT_WAIT_MAX, Takeover, TakeoverError};

/// Number of retries, and the delay between them, for a segment that is being appended to.
const BUSY_TRIES_MAX: usize = 50;
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Like [`PartitionFiles::rewrite`], but waits some seconds for a busy segment. `None` also if the topic was deleted.
pub fn rewrite_when_idle<F: RewriteFilter<Error: From<Stopped>>>(
    files: &PartitionFiles,
    base: Offset,
    index_interval_bytes: u64,
    filter: &mut F,
    stop: &Stop,
) -> Result<Option<Rewritten>, RewriteError<F::Error>> {
    for _ in 0..BUSY_TRIES_MAX {
        match files.rewrite(base, index_interval_bytes, filter) {
            Err(RewriteError::Busy) => {}
            Err(RewriteError::Read(ReadError::Removed)) => return Ok(None),
            result => return result,
        }
        if let Err(stopped) = stop.sleep(BUSY_INTERVAL) {
            return Err(RewriteError::RewriteFilter(stopped.into()));
        }
    }
    Err(RewriteError::Busy)
}
