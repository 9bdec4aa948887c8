//! Stops a growing view before it takes the disk space that the log and the other relations need. A mistake in a join
//! can turn megabytes of input into gigabytes of state.
//!
//! All relations share the disk with the log. When it fills, the view to stop is the one that has grown recently, which
//! need not be the largest. So a view asks before each checkpoint, and is refused only if it has grown and little space is
//! free. Tables never ask: they grow only with the log, which has its own limit.
//!
//! The small views of one owner count as grown if they have grown together. The views of a user who is not an
//! administrator may take only a share of the space and of the open files that all others leave.
//!
//! A *checkpoint* writes the changed state of a view to its key-value store in one batch. A *step* takes the view from
//! one LSN to a later one, and its phase `is_exact` between two steps. A switch asks in the same way for its difference.
//! The *column cache* has files that only speed up scans, so they can be deleted to make room.

use std::path::Path;
use std::time::{Duration, Instant};

use daybook_world::DescriptorShares;

use super::storage_ledger::{StorageEntry, StorageUse};
use crate::types::options::ViewOptions;
use crate::types::owner_check::LimitedOwner;
use crate::types::phase::Phase;
use crate::types::run_error::RunError;

const MIB: u64 = 1024 * 1024;
/// Growing views leave a twentieth of the disk free, within these limits.
const FREE_BYTES_MIN: u64 = 96 * MIB;
const FREE_BYTES_MAX: u64 = 1024 * MIB;
/// A view that has grown by less is not stopped. The files of a view of constant size vary by about one write buffer.
const GROWTH_BYTES_MIN: u64 = 16 * MIB;
/// The same for the sum over the views of one owner that have each grown by less.
const SMALL_GROWTH_BYTES_MIN: u64 = 64 * MIB;
/// Growth is forgotten after this time, if the disk has room then.
const GROWTH_PERIOD: Duration = Duration::from_secs(600);
/// While the store merges new files, it needs their space twice. This limits the space that is kept for it.
const MERGE_BYTES_MAX: u64 = 1024 * MIB;
/// A stopped view continues only with this much room to spare, which covers the journals of its store.
const RESUME_MARGIN_BYTES: u64 = 128 * MIB;

/// The size from which the growth of an open view is counted.
pub(crate) struct DiskBudget {
    base_bytes: u64,
    since: Instant,
}

/// The disk that has `dir`.
#[derive(Clone, Copy)]
pub(crate) struct Disk<'a> {
    pub dir: &'a Path,
    pub options: &'a ViewOptions,
}

/// What the other relations of its owner add to the use of a view. The default is for files that have no owner.
#[derive(Clone, Copy, Default)]
pub(crate) struct OwnerUse {
    has_small_growth: bool,
    /// The space that the owner must leave free for other users.
    left_bytes: u64,
    /// The limit of open files, if the owner has exceeded it.
    exceeded_files_max: Option<u64>,
}

/// Why a checkpoint was refused.
pub(crate) struct Shortage {
    growth_bytes: u64,
    needed_bytes: u64,
}

struct DiskSpace {
    free_bytes: u64,
    /// What growing views must leave free.
    reserved_bytes: u64,
}

impl DiskBudget {
    /// A view that opens in the middle of a step may have been stopped there, so all its files count as growth.
    pub fn new(stored_bytes: u64, phase: Phase) -> Self {
        Self { base_bytes: if phase.is_exact() { stored_bytes } else { 0 }, since: Instant::now() }
    }

    /// Enters a relation with this size and this number of open files in the ledger.
    pub fn enter(
        &self,
        disk: Disk<'_>,
        (entry, owner): (&StorageEntry, &LimitedOwner),
        (bytes, open_files): (u64, u64),
    ) -> OwnerUse {
        let growth_bytes = bytes.saturating_sub(self.base_bytes);
        let small_growth_bytes = if growth_bytes < GROWTH_BYTES_MIN { growth_bytes } else { 0 };
        let (of_owner, all_files) = entry.enter(owner, StorageUse { bytes, small_growth_bytes, open_files });

        let percent = if owner.is_some() { disk.options.user_share_percent } else { 100 };
        let of_others = all_files - of_owner.open_files;
        let files_max = (DescriptorShares::of_process().stored_files as u64).saturating_sub(of_others) * percent / 100;
        OwnerUse {
            has_small_growth: small_growth_bytes > 0 && of_owner.small_growth_bytes >= SMALL_GROWTH_BYTES_MIN,
            left_bytes: of_owner.bytes / percent * (100 - percent),
            exceeded_files_max: (open_files > 0 && of_owner.open_files > files_max).then_some(files_max),
        }
    }

    /// Decides whether a view with files of `stored_bytes` may write `batch_bytes` more.
    pub fn admit(
        &mut self,
        disk: Disk<'_>,
        owner: OwnerUse,
        stored_bytes: u64,
        batch_bytes: u64,
    ) -> Result<(), Shortage> {
        let growth_bytes = (stored_bytes + batch_bytes).saturating_sub(self.base_bytes);
        let has_grown = growth_bytes >= GROWTH_BYTES_MIN || owner.has_small_growth;
        let is_period_over = self.since.elapsed() >= GROWTH_PERIOD;
        if !has_grown && !is_period_over {
            return Ok(());
        }

        // A batch is written to the journal, and then to a file.
        let reserved_bytes = DiskSpace::of(disk.dir).map_or(0, |disk| disk.reserved_bytes);
        let needed_bytes = reserved_bytes + owner.left_bytes + 2 * batch_bytes + growth_bytes.min(MERGE_BYTES_MAX);
        if !disk.make_room(needed_bytes) {
            return if has_grown { Err(Shortage { growth_bytes, needed_bytes }) } else { Ok(()) };
        }

        if is_period_over {
            *self = Self { base_bytes: stored_bytes, since: Instant::now() };
        }
        Ok(())
    }
}

impl OwnerUse {
    pub fn check_open_files(self) -> Result<(), RunError> {
        let Some(files_max) = self.exceeded_files_max else { return Ok(()) };
        Err(RunError::Blocked(format!(
            "the tables and views of its owner need more than their {files_max} open files; drop some, or raise the limit \
             of the process (ulimit -n)"
        )))
    }
}

impl Shortage {
    /// If the view `discards_state`, the space that this frees must not make it start again.
    pub fn into_error(self, discards_state: bool) -> RunError {
        let repeated_bytes = if discards_state { 2 * self.growth_bytes } else { 0 };
        let awaited_bytes = self.needed_bytes + repeated_bytes + RESUME_MARGIN_BYTES;
        let reason = format!(
            "the view has grown by {} MiB, and the rest of the disk is kept for the log and for other tables, views and users. \
             If its query returns more rows than you intended, drop or replace the view. Otherwise free space or enlarge \
             the disk; the view continues when {} MiB are free",
            self.growth_bytes.div_ceil(MIB),
            awaited_bytes.div_ceil(MIB),
        );
        RunError::DiskShortage { reason, awaited_bytes, discards_state }
    }
}

impl Disk<'_> {
    /// Returns whether `bytes` are free, or the disk cannot be measured. The column cache shrinks if that is enough.
    pub fn make_room(self, bytes: u64) -> bool {
        let missing_bytes = DiskSpace::of(self.dir).map_or(0, |disk| bytes.saturating_sub(disk.free_bytes));
        missing_bytes == 0 || self.options.column_cache.release_disk(missing_bytes)
    }
}

impl DiskSpace {
    /// `dir` need not exist.
    fn of(dir: &Path) -> Option<Self> {
        let disk = dir.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok())?;
        let reserved_bytes = (disk.f_blocks.saturating_mul(disk.f_frsize) / 20).clamp(FREE_BYTES_MIN, FREE_BYTES_MAX);
        Some(Self { free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize), reserved_bytes })
    }
}

#[cfg(test)]
mod tests;
