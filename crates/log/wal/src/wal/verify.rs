//! Finds damage in the WAL while it is open.
//!
//! Most entries are never read again, so damage would otherwise be noticed only at the next start or when a follower
//! needs them. The scrub, which is the periodic check of all files, therefore reads them here. The WAL remembers a
//! damaged file until the shard has written a checkpoint and purged it.
//!
//! These are methods of `Wal` (`wal.rs`). A *segment* is one of its files, and is known by `first_seq`, the number of
//! its first record. `index` says where each entry is, and a `Run` is a range of consecutive entries in one segment.
//! `damage` has the newest damaged segment and the entry that could not be read. `spares` reuses purged files, which it
//! must not do with a damaged one. The *hard state* is the file with Raft's vote, of which memory has a copy. `inspect`
//! checks the header of a segment.

use std::sync::Arc;

use daybook_types::Lsn;
use daybook_world::{DiskError, DiskFile};

use super::Wal;
use crate::directory::inspect;
use crate::error::{Failure, OpenError, ReadError};
use crate::index::{Run, SegmentFile};
use crate::read_entries::read_run;
use crate::segment_reader::Source;
use crate::{hard_state, provisional};

impl Wal {
    /// Checks about `bytes_max` of the kept entries from `from` on. Returns where to continue and the bytes that were read,
    /// or `None` at the end of the log, where it also restores a damaged hard state. See [`Self::damaged`] for the result.
    pub fn verify(&self, from: Lsn, bytes_max: usize) -> Option<(Lsn, u64)> {
        let run = {
            let index = self.index.read();
            index.first().and_then(|first| index.run(from.max(first), Lsn(u64::MAX), bytes_max))
        };
        let Some(run) = run else {
            self.restore_hard_state();
            return None;
        };

        let first = run.first;
        let segment = Arc::clone(&run.segment);
        let progress = (first.plus(run.positions.len() as u64), run.end - u64::from(run.positions[0]));
        match self.reopen(&segment) {
            Ok(file) => {
                let reopened = Arc::new(SegmentFile { path: segment.path.clone(), file: file.clone(), ..*segment });
                if let Err(error) = inspect(&segment.path, Source::File(file)) {
                    self.note_damage(first, &error);
                } else if let Err(error) = read_run(&Run { segment: reopened, ..run }, bytes_max, &mut Vec::new()) {
                    self.note_failed_read(first, &error);
                }
            }
            Err(error) if error.is_missing() => self.note_damage(first, &error),
            Err(error) => tracing::warn!(%error, "cannot verify a file of the log"),
        }
        Some(progress)
    }

    /// The last entry that could not be read, for as long as its file is part of the log.
    pub fn damaged(&self) -> Option<Lsn> {
        let (first_seq, lsn) = (*self.damage.lock())?;
        (self.index.read().segments().next()?.first_seq <= first_seq).then_some(lsn)
    }

    /// Stops writing to the damaged file, so that a purge can remove it.
    pub fn leave_damaged_file(&self) -> Result<(), Failure> {
        let Some((first_seq, _)) = *self.damage.lock() else { return Ok(()) };

        let mut writer = self.writer.lock();
        self.syncer.check()?;
        writer.leave(first_seq)
    }

    pub(super) fn note_failed_read(&self, from: Lsn, error: &ReadError) {
        match error {
            ReadError::Damage(damage) => self.note_damage(damage.lsn.unwrap_or(from), error),
            ReadError::Disk(_) => self.note_damage(from, error),
            ReadError::Purged { .. } => {}
        }
    }

    fn note_damage(&self, lsn: Lsn, error: &dyn std::error::Error) {
        // A file that was purged during the read is not damaged.
        let Some(run) = self.index.read().run(lsn, lsn.next(), 1) else { return };
        let first_seq = run.segment.first_seq;
        self.spares.never_reuse_before(first_seq.next());

        let mut damage = self.damage.lock();
        if damage.is_none_or(|(known, _)| known < first_seq) {
            tracing::warn!(%error, "a file of the log is damaged and will be replaced; check the disk");
        }
        *damage = (*damage).max(Some((first_seq, lsn)));
    }

    /// Opens a segment by its name, as the next start will. The open file does not show that it was removed or replaced.
    fn reopen(&self, segment: &SegmentFile) -> Result<Arc<dyn DiskFile>, DiskError> {
        // A new segment can still have a temporary name, which the sync thread replaces with the final one. Trying the
        // temporary name first therefore cannot miss both.
        self.disk.open(&provisional::path_of(&segment.path)).or_else(|_| self.disk.open(&segment.path))
    }

    fn restore_hard_state(&self) {
        let saved = self.hard_state.lock();
        let Some(content) = saved.as_ref().filter(|_| self.syncer.check().is_ok()) else { return };
        let is_damaged = match hard_state::load(&*self.disk, &self.dir) {
            Ok(stored) => stored != *saved,
            Err(error) => matches!(error, OpenError::Damage(_)),
        };

        if is_damaged {
            tracing::warn!(dir = %self.dir.display(), "the stored vote is damaged and is written again; check the disk");
            if let Err(error) = hard_state::save(&*self.disk, &self.dir, content) {
                self.syncer.fail(error);
            }
        }
    }
}
