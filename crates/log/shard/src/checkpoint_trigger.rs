//! When a checkpoint starts: by the size of the WAL, by age, after files were rewritten, and when the shard stops.

use std::time::Duration;

use daybook_consensus::{Consensus, Stopped};
use daybook_types::Lsn;
use tokio::time::Instant;

use crate::apply::Applier;
use crate::proposer::Proposer;

/// How often WAL growth is checked when no entry completes.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Checkpoint delay after a rewrite. Until the checkpoint, the replaced files still use disk space.
const REWRITTEN_INTERVAL: Duration = Duration::from_secs(1);
/// During a checkpoint, the WAL may grow to this multiple of the checkpoint threshold; then writers wait.
const WAL_GROWTH_MAX: u64 = 3;

/// When the next checkpoint is due.
pub(crate) struct CheckpointClock {
    /// The LSN the running checkpoint must reach.
    pub running_to: Option<Lsn>,
    pub last: Instant,
}

impl Proposer {
    /// Requests a checkpoint if one is due. Returns whether writers must wait for the running one.
    pub async fn checkpoint_if_due(
        &self,
        checkpoint: &mut CheckpointClock,
        look_at: &mut Instant,
    ) -> Result<bool, Stopped> {
        let now = Instant::now();
        let status = self.consensus.status();
        if checkpoint.running_to.is_some_and(|lsn| status.checkpoint >= lsn) {
            checkpoint.running_to = None;
            checkpoint.last = now;
            self.status.send_modify(|shown| shown.checkpoint = status.checkpoint);
        }
        let wal_bytes = self.wal.bytes_after(status.checkpoint);
        if now >= *look_at {
            *look_at = now + CHECK_INTERVAL;
            metrics::gauge!("daybook_wal_bytes_since_checkpoint").set(wal_bytes as f64);
            metrics::gauge!("daybook_applied_lsn").set(status.applied.0 as f64);
        }
        let since = now.duration_since(checkpoint.last);
        let is_due = wal_bytes >= self.options.checkpoint_wal_bytes
            || since >= self.options.checkpoint_interval
            || (since >= REWRITTEN_INTERVAL && self.files.has_rewritten());
        if is_due && checkpoint.running_to.is_none() && status.applied > status.checkpoint {
            self.consensus.request_checkpoint().await?;
            checkpoint.running_to = Some(status.applied);
        }
        Ok(wal_bytes >= self.options.checkpoint_wal_bytes.saturating_mul(WAL_GROWTH_MAX))
    }

    /// The final checkpoint, so that the next start has nothing to replay.
    pub async fn finish(&self) -> Result<(), Stopped> {
        loop {
            let status = self.consensus.status();
            if status.applied <= status.checkpoint {
                return Ok(());
            }
            // A request is ignored while a checkpoint is being written, so wait for that one and request again.
            self.consensus.request_checkpoint().await?;
            self.consensus.checkpointed(status.checkpoint.next()).await?;
        }
    }
}

/// Waits for the running checkpoint. Never completes if there is none.
pub(crate) async fn checkpointed(consensus: &Consensus<Applier>, running_to: Option<Lsn>) -> Result<(), Stopped> {
    match running_to {
        Some(lsn) => consensus.checkpointed(lsn).await,
        None => std::future::pending().await,
    }
}
