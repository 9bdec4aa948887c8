//! Decides when a checkpoint starts, and how much of the WAL is freed afterwards. The shard's main task calls it in
//! each round.
//!
//! A restart must replay the WAL after the last checkpoint, so one is due when that part is large or old. One is also
//! due soon after segments were rewritten or when the disk is full, because only a checkpoint deletes old files. If
//! checkpoints cannot keep up, writers wait.
//!
//! A single node no longer needs the entries before its checkpoint. But a follower that is behind, a backup or the
//! upload to the bucket may still read them. They are kept for these readers up to a limit, and are then *purged*.
//!
//! A *flush* moves records from memory to their files between checkpoints, without making them durable. `archived` is
//! the last entry that was copied to the bucket. In `StartMode::Follow`, the server only applies the log that another
//! cluster has uploaded, and cannot write entries of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use daybook_consensus::{BudgetShare, StartMode, Status, Stopped};
use daybook_types::Lsn;
use daybook_wal::{SyncPolicy, Wal};
use tokio::time::Instant;

use crate::apply::Engine;
use crate::archived_log::ArchivedLog;
use crate::disk_space::DiskSpace;
use crate::flush::Flusher;
use crate::options::ShardOptions;

/// Checkpoint delay after a rewrite, and on a full disk. Replaced and deleted files use space until the checkpoint.
const REWRITTEN_INTERVAL: Duration = Duration::from_secs(1);
/// During a checkpoint, the WAL may grow to this multiple of the checkpoint threshold; then appends wait.
const WAL_GROWTH_MAX: u64 = 3;
/// With `wal.sync=os`, flushed records count only against this higher limit, so that a burst does not wait for the disk.
const FLUSHED_WAL_GROWTH_MAX: u64 = 16;
/// An entry is synced after one to two of these intervals, unless a checkpoint has made it durable.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);
/// The interval while the next checkpoint is due before the running one has ended. A sync would then write the same records
/// as the checkpoints, so that both would take twice as long.
const BACKLOG_SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// For a member that is catching up, the log may grow to this multiple of `log_keep_bytes`.
const LOG_KEEP_FACTOR_MAX: u64 = 4;
/// Shards that share a budget divide the checkpoint threshold by at most this. Flushes limit their memory with fewer fsyncs.
const THRESHOLD_DIVISOR_MAX: u64 = 4;

pub(crate) struct CheckpointTrigger {
    pub wal: Arc<Wal>,
    pub flusher: Arc<Flusher>,
    pub space: DiskSpace,
    pub archived: ArchivedLog,
    pub options: ShardOptions,
    /// The number of [`LogHold`](crate::LogHold)s.
    pub holds: Arc<AtomicUsize>,
    /// The LSN of the last completed checkpoint, and when this task noticed it.
    pub last: (Lsn, Instant),
    pub is_requested: bool,
    /// The end of the log at the last check for unsynced entries, and when that was.
    pub aging: (Option<Lsn>, Instant),
}

/// The bytes of WAL at which one shard starts a checkpoint.
pub(crate) fn threshold(checkpoint_wal_bytes: u64, share: &BudgetShare) -> u64 {
    share.of(checkpoint_wal_bytes).max(checkpoint_wal_bytes / THRESHOLD_DIVISOR_MAX)
}

/// Whether appends must wait for the checkpoint after the one at `checkpoint`.
pub(crate) fn is_log_full(wal: &Wal, flusher: &Flusher, checkpoint: Lsn, checkpoint_bytes: u64) -> bool {
    let bytes = wal.bytes_after(checkpoint);
    let flushed = if wal.sync_policy() == SyncPolicy::Os { flusher.bytes_after(checkpoint) } else { 0 };
    bytes.saturating_sub(flushed) / WAL_GROWTH_MAX >= checkpoint_bytes
        || bytes / FLUSHED_WAL_GROWTH_MAX >= checkpoint_bytes
}

impl CheckpointTrigger {
    /// About how many bytes the next checkpoint must write.
    fn unflushed_bytes(&self, checkpoint: Lsn) -> u64 {
        self.wal.bytes_after(checkpoint).saturating_sub(self.flusher.bytes_after(checkpoint))
    }

    pub fn measure_space(&mut self, checkpoint: Lsn) {
        self.space.measure(self.unflushed_bytes(checkpoint));
    }

    /// Limits the age of the entries that a power failure can lose with `wal.sync=os`.
    pub fn sync_old_entries(&mut self, checkpoint: Lsn, now: Instant) {
        let has_backlog =
            self.is_requested && self.wal.bytes_after(checkpoint) / 2 >= self.options.checkpoint_wal_bytes;
        if now >= self.aging.1 + if has_backlog { BACKLOG_SYNC_INTERVAL } else { SYNC_INTERVAL } {
            if self.aging.0 > self.wal.durable().max(Some(checkpoint)) {
                self.wal.sync_in_background();
            }
            self.aging = (self.wal.last().map(|(_, lsn)| lsn), now);
        }
    }

    /// Frees the log after a checkpoint has completed, and requests the next one if it is due.
    pub async fn check(&mut self, consensus: &Engine, status: &Status, now: Instant) -> Result<(), Stopped> {
        let wal_bytes = self.wal.bytes_after(status.checkpoint);
        self.space.follow(self.unflushed_bytes(status.checkpoint));
        if status.checkpoint > self.last.0 {
            self.last = (status.checkpoint, now);
            self.is_requested = false;
            self.purge(consensus, status).await?;
        }
        if consensus.options().mode == StartMode::Follow
            && now >= self.last.1 + REWRITTEN_INTERVAL
            && (self.is_requested || self.flusher.files.has_rewritten())
            && self.space.fits_checkpoint()
        {
            // No further entry may come, so rewritten files need a second checkpoint at the same LSN. A request during
            // that checkpoint is ignored, and is repeated here.
            self.last.1 = now;
            return consensus.request_checkpoint().await;
        }
        if self.is_requested || status.applied <= status.checkpoint || !self.space.fits_checkpoint() {
            return Ok(());
        }
        let since = now.duration_since(self.last.1);
        self.is_requested = wal_bytes >= threshold(self.options.checkpoint_wal_bytes, &consensus.options().share)
            || self.space.needs_checkpoint()
            || since >= self.options.checkpoint_interval
            || (since >= REWRITTEN_INTERVAL && (self.flusher.files.has_rewritten() || self.space.is_full()));
        if self.is_requested { consensus.request_checkpoint().await } else { Ok(()) }
    }

    /// Frees the log behind the checkpoint, except for what other members may need.
    pub async fn purge(&self, consensus: &Engine, status: &Status) -> Result<(), Stopped> {
        let options = consensus.options();
        let keep_bytes = options.share.of(self.space.limit_kept_log(options.log_keep_bytes));
        // The last entry that no reader needs. `None` keeps everything, up to the limit below.
        let wanted = if self.holds.load(Ordering::Acquire) > 0 {
            None
        } else if status.is_alone {
            Some(status.checkpoint)
        } else {
            let answering = consensus.members(Lsn(0)).into_iter().filter(|member| member.in_sync);
            answering.map(|member| member.matched).fold(self.last_followed_by(keep_bytes), Option::min)
        };
        let wanted = wanted.min(Some(self.archived.get()));
        match wanted.max(self.last_followed_by(keep_bytes.saturating_mul(LOG_KEEP_FACTOR_MAX))) {
            Some(lsn) => consensus.request_purge(lsn).await,
            None => Ok(()),
        }
    }

    /// The last entry that has at least `bytes` of log after it.
    fn last_followed_by(&self, bytes: u64) -> Option<Lsn> {
        let mut low = self.wal.first()?.0;
        let mut high = self.wal.last()?.1.next().0;
        let mut found = None;
        while low < high {
            let middle = low.midpoint(high);
            if self.wal.bytes_after(Lsn(middle)) >= bytes {
                found = Some(Lsn(middle));
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        found
    }
}

/// Waits until a checkpoint holds everything that is applied now, and returns its LSN.
pub(crate) async fn checkpoint_now(consensus: &Engine) -> Result<Lsn, Stopped> {
    let applied = consensus.applied();
    let mut checkpoint = consensus.until(|now| now.applied >= applied).await?.checkpoint;
    while checkpoint < applied {
        // A request is ignored while a checkpoint is being written, so wait for that one and request again.
        consensus.request_checkpoint().await?;
        // On a follower of a bucket, that one need not raise the LSN.
        let retry_at = (consensus.options().mode == StartMode::Follow).then(|| Instant::now() + REWRITTEN_INTERVAL);
        let is_due = || retry_at.is_some_and(|at| Instant::now() >= at);
        checkpoint = consensus.until(|now| now.checkpoint > checkpoint || is_due()).await?.checkpoint;
    }
    Ok(checkpoint)
}
