//! The sizes of the WAL's files, and its *sync policy*: whether an append is complete after an fsync, or as soon as the
//! operating system has it. The settings `wal.segment_bytes` and `wal.sync` choose these. The constants limit how much
//! can be unsynced before writers wait.

use crate::format::{PAYLOAD_BYTES_MAX, SEGMENT_HEADER_BYTES};

/// The file sizes and the sync policy of a write-ahead log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Length of a segment file. One larger record makes a segment of its own.
    pub segment_bytes: u64,
    /// Length of a new log's first segment. It is short, so that the first start is fast.
    pub first_segment_bytes: u64,
    /// Maximum unused segment files kept for later use. With 0 or [`SyncPolicy::Os`], the writer creates each segment on
    /// demand.
    pub spare_segments_max: usize,
    pub sync: SyncPolicy,
}

/// When an append counts as done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncPolicy {
    /// Once an fdatasync covers it.
    Always,
    /// Once the operating system has it. A power failure may lose the latest writes; a process crash does not. The log is
    /// synced in the background when sixteen segments are unsynced, and on request, truncation and close. A segment that
    /// is purged earlier need not reach the disk.
    Os,
}

/// Under [`SyncPolicy::Os`], unsynced segments at which a sync starts in the background.
///
/// By default this is more than a shard lets the log grow beyond its last checkpoint. With less, a checkpoint that is behind
/// would have to share the disk with a sync of the same records, and would fall further behind.
pub(crate) const OS_SYNC_SEGMENTS: u64 = 16;

/// Unsynced bytes beyond which an append first waits for the running sync. Under [`SyncPolicy::Os`], the limit is at least
/// 32 segments.
pub const UNSYNCED_BYTES_MAX: u64 = 256 * MIB;

/// Appends waiting for a sync beyond which one more first waits for the running sync.
pub const WAITING_APPENDS_MAX: usize = 16 * 1024;

const MIB: u64 = 1024 * 1024;

impl Default for Options {
    fn default() -> Self {
        Self { segment_bytes: 64 * MIB, first_segment_bytes: 4 * MIB, spare_segments_max: 2, sync: SyncPolicy::Always }
    }
}

impl Options {
    /// Clamps segment lengths between a usable minimum and the limit of 32-bit positions.
    pub(crate) fn in_range(self) -> Self {
        let least = SEGMENT_HEADER_BYTES + 1024;
        let clamp = |bytes: u64| bytes.clamp(least, PAYLOAD_BYTES_MAX as u64).next_multiple_of(8);
        let spare_segments_max = if self.sync == SyncPolicy::Os { 0 } else { self.spare_segments_max };
        Self {
            spare_segments_max,
            segment_bytes: clamp(self.segment_bytes),
            first_segment_bytes: clamp(self.first_segment_bytes),
            ..self
        }
    }
}
