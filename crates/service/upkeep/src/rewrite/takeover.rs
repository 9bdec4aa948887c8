//! Waits until rewritten segments have replaced their originals.
//!
//! Compaction and erasure write a new file beside the old one. Only the next checkpoint lists the new file and deletes
//! the old one, which is called the *takeover* here. Until then, both use disk space, and erased data is still on the
//! disk. So the work asks for a checkpoint and waits: whenever much is pending, and at its end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_command::{Command, ProposeError};
use daybook_handle::ShardHandle;
use daybook_segment::PartitionFiles;
use thiserror::Error;
use tokio::runtime::Handle;

use super::pace::{Stop, Stopped};

/// When this many rewritten bytes are not yet installed, the work waits for a checkpoint.
const WAITING_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// How often to poll for a checkpoint, how often to request one, and how long to wait.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
const ASK_INTERVAL: Duration = Duration::from_secs(2);
pub const CHECKPOINT_WAIT_MAX: Duration = Duration::from_secs(600);

/// Why the rewritten segments were not installed. The next checkpoint installs them.
#[derive(Debug, Error)]
pub enum TakeoverError {
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(
        "no checkpoint installed the rewritten segments within {} seconds; the next checkpoint will install them",
        CHECKPOINT_WAIT_MAX.as_secs()
    )]
    NoCheckpoint,
}

/// The partitions with rewritten segments that wait for a checkpoint.
#[derive(Debug)]
pub struct Takeover {
    shard: ShardHandle,
    runtime: Handle,
    stop: Stop,
    waiting: Vec<Arc<PartitionFiles>>,
    bytes: u64,
}

impl Takeover {
    pub fn new(shard: ShardHandle, runtime: Handle, stop: Stop) -> Self {
        Self { shard, runtime, stop, waiting: Vec::new(), bytes: 0 }
    }

    /// Registers a pending rewrite in `files` that replaces `bytes` bytes.
    pub fn add(&mut self, files: &Arc<PartitionFiles>, bytes: u64) {
        if !self.waiting.iter().any(|other| other.id() == files.id()) {
            self.waiting.push(Arc::clone(files));
        }
        self.bytes += bytes;
    }

    /// Waits for a checkpoint if the pending rewrites exceed the limit.
    pub fn wait_if_much(&mut self) -> Result<(), TakeoverError> {
        if self.bytes >= WAITING_BYTES_MAX { self.wait() } else { Ok(()) }
    }

    /// Waits until a checkpoint has installed all rewritten segments. Must not be called on a runtime thread.
    pub fn wait(&mut self) -> Result<(), TakeoverError> {
        let began = Instant::now();
        while self.is_waiting() {
            if began.elapsed() > CHECKPOINT_WAIT_MAX {
                return Err(TakeoverError::NoCheckpoint);
            }
            // Propose an empty entry, because a checkpoint is taken only if the log has grown. Repeating this also
            // detects a closed shard.
            self.runtime.block_on(self.shard.propose_all::<Command>(Vec::new()))?;
            let asked = Instant::now();
            while asked.elapsed() < ASK_INTERVAL && self.is_waiting() {
                self.stop.sleep(LOOK_INTERVAL)?;
            }
        }
        self.waiting.clear();
        self.bytes = 0;
        Ok(())
    }

    fn is_waiting(&self) -> bool {
        self.waiting.iter().any(|files| files.has_unpublished_rewrites())
    }
}
