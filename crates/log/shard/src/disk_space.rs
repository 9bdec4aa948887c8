//! Refuses records before the disk is full.
//!
//! Deleting a topic needs a log entry and a checkpoint, so a disk that is completely full could never be freed. The
//! proposer therefore accepts records only while the disk has room for the next checkpoint and a margin, and still
//! accepts other commands after that. A follower refuses the leader's entries in the same way. A file called the
//! *reserve* holds the space for the checkpoint against other programs.
//!
//! The shards of a process share the disk. Each needs room for the checkpoints of all, and one keeps the reserve for all.
//!
//! A *checkpoint* writes the state and the records since the previous one from memory to their files. Those bytes are
//! *pending*. The *proposer* is the shard's main task, which calls `DiskSpace`. The *index store* is the key-value
//! store with all state other than records.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use daybook_command::Command;
use daybook_world::{Disk, DiskError, DiskFile};
use parking_lot::Mutex;

use crate::storage::Storage;

const MIB: u64 = 1024 * 1024;
/// Room for the entries in flight, a short segment of the WAL and the index store.
const MARGIN_BYTES: u64 = 32 * MIB;
/// Below this, the progress of consumers is refused too.
const FREE_BYTES_MIN: u64 = 8 * MIB;
/// The reserve exceeds the next checkpoint by about this much, and changes in steps of this size.
const RESERVE_STEP_BYTES: u64 = 16 * MIB;
const RESERVE_FILE: &str = "reserve";
/// A follower without any room still stores this many bytes of commands at a time, because they may lead to a deletion.
const SMALL_APPEND_BYTES_MAX: u64 = MIB;

/// The free space of a shard's disk. The default value does not measure, and accepts everything.
#[derive(Debug, Default)]
pub struct DiskSpace {
    /// The disk, and the directory of the WAL, which can be on another device.
    measured: Option<(Arc<dyn Disk>, PathBuf)>,
    /// Keeps space from other programs.
    reserve: Option<Arc<dyn DiskFile>>,
    reserved_bytes: u64,
    /// Bytes of WAL after the last checkpoint that are not flushed. The next checkpoint writes about as many.
    pending: PendingBytes,
    free_bytes: Option<u64>,
    wal_free_bytes: Option<u64>,
    is_full: bool,
    pub(crate) admission: Arc<Admission>,
}

/// Decides which of the leader's entries a follower stores. The default value admits all.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// Set on the leader while the shard needs another member whose disk is full. Records are then refused here too.
    pub is_other_full: AtomicBool,
    /// Whether a majority has space without this member. It may then fall behind instead of using up its margin.
    pub is_dispensable: AtomicBool,
    room: Mutex<Room>,
}

/// The last measurement, and what was admitted after it.
#[derive(Debug, Default)]
struct Room {
    is_full: bool,
    /// What can be written until only [`FREE_BYTES_MIN`] would remain after the next checkpoint.
    bytes: Option<u64>,
    wants_reserve: bool,
}

impl Admission {
    /// Whether a follower may store `commands` now; see [`daybook_consensus::HasSpace`]. If so, their size is
    /// subtracted from the known free space.
    pub fn admits(&self, commands: &[&Command]) -> bool {
        let is_needed = !self.is_dispensable.load(Ordering::Relaxed);
        let bytes: u64 = commands.iter().map(|command| command.bytes() as u64).sum();
        let has_records = || commands.iter().copied().any(adds_records);

        let mut room = self.room.lock();
        // Without any room, only small appends without records pass, and only if the shard needs this member. On a full
        // disk with some margin left, only a dispensable member refuses, and only records.
        let is_admitted = match room.bytes {
            Some(0) => is_needed && bytes <= SMALL_APPEND_BYTES_MAX && !has_records(),
            _ => !room.is_full || is_needed || !has_records(),
        };

        if is_admitted {
            // Records are written to the WAL, and then to a segment.
            room.bytes = room.bytes.map(|room| room.saturating_sub(2 * bytes));
            room.wants_reserve |= room.is_full && commands.iter().copied().any(frees_space);
        } else {
            // No deletion can be committed before these entries are. So if the shard needs this member, the next
            // measurement releases the reserve to make room for them.
            room.wants_reserve |= room.is_full && is_needed;
        }
        is_admitted
    }
}

fn adds_records(command: &Command) -> bool {
    match command {
        Command::AppendBatch(_)
        | Command::StageBatch(_)
        | Command::AppendEvents(_)
        | Command::AppendAudit(_)
        | Command::AppendToTransaction(_)
        | Command::AdvanceSource(_)
        | Command::AdvanceCopies(_)
        | Command::AdvanceMirror(_)
        | Command::WriteDeadLetters(_)
        | Command::IndexRecords(_) => true,
        Command::CommitWrites(commit) => !commit.batches.is_empty(),
        Command::UpdateSink(update) => !update.batches().is_empty() || !update.events().is_empty(),
        Command::PutSpreadShare(share) => share.letters.is_some(),
        _ => false,
    }
}

fn stores_progress(command: &Command) -> bool {
    matches!(
        command,
        Command::UpdateSink(_)
            | Command::PutSpreadShare(_)
            | Command::CommitOffsets(_)
            | Command::PutSharePartition(_)
            | Command::PutSubscription(_)
    )
}

fn frees_space(command: &Command) -> bool {
    match command {
        Command::CommitWrites(commit) => commit.delete_topics.len() + commit.truncate_topics.len() > 0,
        _ => matches!(command, Command::DeleteTopic(_) | Command::TrimPartition(_)),
    }
}

/// One part of the bytes that a process has accepted and must still write to its disk. It counts until it is dropped.
#[derive(Debug, Default)]
pub struct PendingBytes {
    part: u64,
    total: Arc<AtomicU64>,
}

impl PendingBytes {
    /// An empty part of the same total.
    pub fn new_part(&self) -> Self {
        Self { part: 0, total: Arc::clone(&self.total) }
    }

    pub fn set(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.part, bytes);
        self.total.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }

    fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }
}

impl Drop for PendingBytes {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl DiskSpace {
    /// Measures for the shard directory `dir`.
    pub fn new(disk: &Arc<dyn Disk>, dir: &Path, pending: PendingBytes) -> Self {
        Self { measured: Some((Arc::clone(disk), Storage::wal_dir(dir))), pending, ..Self::default() }
    }

    /// Also keeps the reserve, and releases it now. Call before opening the shard, which may need that space.
    pub fn with_reserve(disk: &Arc<dyn Disk>, dir: &Path, pending: PendingBytes) -> Result<Self, DiskError> {
        disk.create_dir_all(dir)?;
        Ok(Self { reserve: Some(disk.create(&dir.join(RESERVE_FILE))?), ..Self::new(disk, dir, pending) })
    }

    /// Measures again if the WAL has changed considerably.
    pub(crate) fn follow(&mut self, pending_bytes: u64) {
        if pending_bytes.abs_diff(self.pending.part) >= MIB {
            self.measure(pending_bytes);
        }
    }

    /// Measures the free space, and adjusts the reserve.
    pub(crate) fn measure(&mut self, pending_bytes: u64) {
        let Some((disk, wal_dir)) = self.measured.clone() else { return };
        if std::mem::take(&mut self.admission.room.lock().wants_reserve) {
            self.release_reserve();
        }

        let Ok(mut free_bytes) = disk.bytes_free() else { return };
        self.pending.set(pending_bytes);

        // Writes resume only with some room to spare, so that the state does not alternate.
        let margin_bytes = MARGIN_BYTES + if self.is_full { FREE_BYTES_MIN } else { 0 };
        let needed_bytes = self.pending.total() + margin_bytes;
        if self.adjust_reserve(free_bytes, needed_bytes) {
            free_bytes = disk.bytes_free().unwrap_or(free_bytes);
        }

        let wal_free_bytes = disk.bytes_free_in(&wal_dir).unwrap_or(free_bytes);
        let is_full = free_bytes < needed_bytes || wal_free_bytes < margin_bytes;
        match (self.is_full, is_full) {
            _ if self.reserve.is_none() => {}
            (false, true) => tracing::error!(
                free_bytes,
                wal_free_bytes,
                "the disk is full; this node stores no more records until you delete a topic or free other space"
            ),
            (true, false) => tracing::info!(free_bytes, "the disk has room again; records are accepted"),
            _ => {}
        }
        self.free_bytes = Some(free_bytes);
        self.wal_free_bytes = Some(wal_free_bytes);
        self.is_full = is_full;

        let usable_bytes = free_bytes.saturating_sub(self.pending.total()).min(wal_free_bytes);
        let mut room = self.admission.room.lock();
        room.is_full = is_full;
        room.bytes = Some(usable_bytes.saturating_sub(FREE_BYTES_MIN));
    }

    /// Returns whether space was released.
    fn adjust_reserve(&mut self, free_bytes: u64, needed_bytes: u64) -> bool {
        let (Some(reserve), pending_bytes) = (&self.reserve, self.pending.total()) else { return false };
        let wanted = (pending_bytes / RESERVE_STEP_BYTES + 1 + u64::from(pending_bytes >= MIB)) * RESERVE_STEP_BYTES;

        // The reserve shrinks only if nothing is pending or the disk is short of space, because a busy shard would need
        // it again soon.
        let kept = if pending_bytes == 0 || free_bytes < needed_bytes { wanted } else { self.reserved_bytes };
        if kept < self.reserved_bytes && reserve.set_len(kept).is_ok() {
            self.reserved_bytes = kept;
            return true;
        }

        if wanted > self.reserved_bytes
            && free_bytes + self.reserved_bytes >= needed_bytes + wanted + RESERVE_STEP_BYTES
        {
            self.reserved_bytes = wanted;
            if let Err(error) = reserve.allocate(wanted) {
                tracing::debug!(%error, "can't reserve disk space");
            }
        }
        false
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Releases the reserve if the disk is full and `commands` free space. If it were released earlier, the program that
    /// fills the disk would take it.
    pub(crate) fn make_room_for(&mut self, commands: &[Command]) {
        if self.is_full && commands.iter().any(frees_space) {
            self.release_reserve();
        }
    }

    fn release_reserve(&mut self) {
        if self.reserve.as_ref().is_some_and(|reserve| reserve.set_len(0).is_ok()) {
            self.reserved_bytes = 0;
        }
    }

    /// Whether there is no room for `commands`.
    pub(crate) fn refuses(&self, commands: &[Command]) -> bool {
        let is_refused =
            |command: &Command| adds_records(command) || (stores_progress(command) && self.is_below(FREE_BYTES_MIN));
        (self.is_full || self.admission.is_other_full.load(Ordering::Relaxed)) && commands.iter().any(is_refused)
    }

    /// Whether a checkpoint is due early, because records need twice their space until it is written.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.pending.part >= MIB && self.is_below(4 * self.pending.total() + MARGIN_BYTES)
    }

    /// A checkpoint that fails stops the shard, so one that cannot fit is delayed.
    pub(crate) fn fits_checkpoint(&self) -> bool {
        self.free_bytes.is_none_or(|free| free >= self.pending.part + MIB)
    }

    /// Reduces the bytes of log that are kept for other members, so that they do not fill the disk.
    pub(crate) fn limit_kept_log(&self, bytes: u64) -> u64 {
        self.wal_free_bytes.map_or(bytes, |free| bytes.min(free / 8))
    }

    fn is_below(&self, bytes: u64) -> bool {
        self.free_bytes.min(self.wal_free_bytes).is_some_and(|free| free < bytes)
    }
}

#[cfg(test)]
mod tests;
