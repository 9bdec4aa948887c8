//! Lets a member receive a snapshot although its disk has no room for a second copy of the shard.
//!
//! A member that returns after a long time already has most of the leader's segments in its *old state*. Those become
//! hard links in the new directory. This file calculates whether the rest fits, and deletes old files as a last resort.
//!
//! Invariants:
//! - A file is linked only if the sender has confirmed its content, and no byte of a linked file is changed or cut off.
//! - While the old shard is open, its files are only read and linked.
//! - An old file is deleted only if the snapshot does not contain it, and fits only without it. A shard that opens
//!   afterwards reports the file as damaged, so an interruption never leads to a wrong answer.
//!
//! The *index store* is the key-value store with all state other than records. `missing_index` is the size of the new
//! one if there was no room to store it, and otherwise 0.
//!
//! `pull.rs` calls these methods. `files` lists the segment files of the snapshot, and `to` is the new directory. A
//! *margin* is the space that must stay free afterwards. An old file is *obsolete* if the snapshot cannot use it.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use daybook_segment::PARTITIONS_DIR;
use daybook_world::{DiskError, Verb};

use crate::snapshot::error::{SnapshotError, cannot};
use crate::snapshot::file::{OpenFile, list, remove};
use crate::snapshot::pin::PINS_DIR;
use crate::snapshot::pull::INDEX_DIR;

const MIB: u64 = 1024 * 1024;
/// With less free space, the shards of the process count the disk as full.
const MARGIN_BYTES: u64 = 32 * MIB;
/// A member may return with a full disk, because the others can be full too. This is enough to store a deletion.
const RETURN_MARGIN_BYTES: u64 = 16 * MIB;
/// No transfer leaves less, even for a moment.
const FREE_BYTES_MIN: u64 = 4 * MIB;

/// The single values of a snapshot's index store, by key.
pub type Meta = BTreeMap<Bytes, Bytes>;

/// The shard directory whose checkpoint a snapshot replaces. It is on the same disk as the new directory.
pub struct OldState<'a> {
    pub dir: &'a Path,
    /// Its shard is running. If the snapshot does not fit beside it, the pull fails with `OldStateInUse`.
    pub is_open: bool,
    /// The log could bring it up to date too, so the snapshot is pulled only if it frees space.
    pub must_shrink: bool,
    /// Says why the snapshot cannot be used. It is called before any old file is changed.
    pub check: &'a dyn Fn(&Meta) -> Result<(), String>,
    pub free_bytes: &'a dyn Fn() -> u64,
    /// Called when the snapshot is known to fit.
    pub on_fit: &'a dyn Fn(),
}

/// A file of the snapshot that must be on this disk.
pub(crate) struct WantedFile {
    pub number: u64,
    /// Below the shard's directory.
    pub path: PathBuf,
    pub bytes: u64,
    /// The length of the old file, at most `bytes`. It is 0 if that file is missing or known to differ.
    pub old_bytes: u64,
}

/// The space that a snapshot takes and frees, in bytes.
#[derive(Default)]
struct Demand {
    /// The size of the segments that must be received.
    missing: u64,
    /// The size of the new index store, if there was no room for it.
    missing_index: u64,
    /// The size of the old files that the snapshot contains unchanged.
    equal: u64,
    /// The size of the old files that must be extended. They are copied if the shard is open.
    extended: u64,
    /// The size of the old segments that the snapshot does not contain.
    obsolete: u64,
    old_index: u64,
}

impl OldState<'_> {
    /// Whether `bytes` can be added to the new index store. The running shards keep their margin.
    pub(crate) fn fits_index(&self, bytes: u64) -> bool {
        (self.free_bytes)() >= bytes + if self.is_open { MARGIN_BYTES } else { FREE_BYTES_MIN }
    }

    /// Fails if other writers have taken the space for the `remaining` bytes of a file since the transfer began.
    pub(crate) fn require_room(&self, remaining: u64) -> Result<(), SnapshotError> {
        let free = (self.free_bytes)();
        let margin = if self.is_open { RETURN_MARGIN_BYTES } else { FREE_BYTES_MIN };
        if free >= margin { Ok(()) } else { Err(SnapshotError::NoRoom { needed: remaining + margin, free }) }
    }

    /// Fails unless the snapshot fits. `to` has the files of an earlier attempt.
    pub(crate) fn require_fit(&self, files: &[WantedFile], to: &Path, missing_index: u64) -> Result<(), SnapshotError> {
        let demand = self.demand(files, to, missing_index)?;
        let free = (self.free_bytes)();
        // The snapshot shrinks the state if it frees more than it adds. If it must do so and does not, `needed` is
        // reported above `free`, so that the caller sees a shortage and pauses.
        let shrinks = demand.obsolete >= demand.missing + MIB;
        if self.must_shrink && !shrinks {
            let needed = demand.missing.saturating_sub(demand.obsolete) + MARGIN_BYTES;
            return Err(SnapshotError::NoRoom { needed: needed.max(free + MIB), free });
        }
        // The simple case: everything fits beside the old state, with the full margin.
        if missing_index == 0 && demand.missing + demand.extended + MARGIN_BYTES <= free {
            return Ok(());
        }

        // A member without any old segments can free nothing, so it needs the full margin. Any other member can close
        // its shard, and then counts the obsolete segments and the old index store as free space.
        let is_new = self.is_open && demand.equal + demand.extended + demand.obsolete == 0;
        let needed = if is_new {
            (demand.missing + missing_index + MARGIN_BYTES).max(free + 1)
        } else {
            let margin = if shrinks { 2 * FREE_BYTES_MIN } else { RETURN_MARGIN_BYTES };
            (demand.missing + missing_index + margin).saturating_sub(demand.obsolete + demand.old_index)
        };

        if needed > free {
            Err(SnapshotError::NoRoom { needed, free })
        } else if self.is_open {
            Err(SnapshotError::OldStateInUse)
        } else {
            Ok(())
        }
    }

    /// Deletes the obsolete segments of a closed shard if they are in the way, and then its index store if that still is.
    pub(crate) fn make_room(&self, files: &[WantedFile], to: &Path, missing_index: u64) -> Result<(), SnapshotError> {
        assert!(!self.is_open, "the files of a running shard are not deleted");
        let demand = self.demand(files, to, missing_index)?;
        let fits = |margin: u64| (self.free_bytes)() >= demand.missing + demand.missing_index + margin;
        if fits(RETURN_MARGIN_BYTES) {
            return Ok(());
        }

        tracing::info!(bytes = demand.obsolete, "deleting the old segments that the snapshot does not contain");
        // The hard links of an earlier transfer from this member would keep the deleted segments on the disk.
        remove(&self.dir.join(PINS_DIR))?;
        for (path, _) in self.obsolete_files(files)? {
            remove(&path)?;
        }

        let index = self.dir.join(INDEX_DIR);
        if !fits(2 * FREE_BYTES_MIN) && index.exists() {
            // It must disappear as a whole. The next open then sees that the checkpoint is missing.
            let discarded = to.join("old-index");
            remove(&discarded)?;
            fs::rename(&index, &discarded).map_err(cannot(Verb::Remove, &index))?;
            OpenFile::read_only(self.dir)?.sync()?;
            remove(&discarded)?;
        }
        Ok(())
    }

    /// The length of each old file that can be linked, by its path below the shard's directory.
    pub(crate) fn linkable(&self, files: &[WantedFile]) -> HashMap<PathBuf, u64> {
        let can_link = |file: &&WantedFile| file.old_bytes == file.bytes || (file.old_bytes > 0 && !self.is_open);
        files.iter().filter(can_link).map(|file| (file.path.clone(), file.old_bytes)).collect()
    }

    fn demand(&self, files: &[WantedFile], to: &Path, missing_index: u64) -> Result<Demand, DiskError> {
        let mut demand =
            Demand { missing_index, old_index: used_bytes(&self.dir.join(INDEX_DIR)), ..Demand::default() };
        for file in files {
            let earlier = file_bytes(&to.join(&file.path)).min(file.bytes);
            demand.missing += file.bytes - file.old_bytes.max(earlier);
            if file.old_bytes == file.bytes {
                demand.equal += file.bytes;
            } else {
                demand.extended += file.old_bytes.saturating_sub(earlier);
            }
        }

        demand.obsolete = self.obsolete_files(files)?.iter().map(|(_, bytes)| bytes).sum();
        Ok(demand)
    }

    /// The old segment files that the snapshot cannot use. This omits the chunk lists, which name the objects of a
    /// segment in the bucket. They are small, and keep those objects from being deleted.
    fn obsolete_files(&self, files: &[WantedFile]) -> Result<Vec<(PathBuf, u64)>, DiskError> {
        let mut obsolete = HashMap::new();
        for dir in list(&self.dir.join(PARTITIONS_DIR))?.iter().filter(|dir| dir.is_dir()) {
            for path in list(dir)? {
                if path.extension().is_some_and(|end| end == "seg" || end == "idx") {
                    let bytes = file_bytes(&path);
                    obsolete.insert(path, bytes);
                }
            }
        }

        for file in files.iter().filter(|file| file.old_bytes > 0) {
            obsolete.remove(&self.dir.join(&file.path));
        }
        Ok(obsolete.into_iter().collect())
    }
}

/// 0 if the file does not exist.
pub(crate) fn file_bytes(path: &Path) -> u64 {
    path.metadata().map_or(0, |file| file.len())
}

/// The space that a file or a directory takes on the disk.
fn used_bytes(path: &Path) -> u64 {
    if path.is_dir() {
        list(path).unwrap_or_default().iter().map(|below| used_bytes(below)).sum()
    } else {
        path.metadata().map_or(0, |file| file.blocks() * 512)
    }
}
