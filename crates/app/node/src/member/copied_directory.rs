//! Recognizes a copy of a member's data directory, by the creation time of the directory of shard 0.
//!
//! A copy can be older than what the member has acknowledged, and could then help to elect a leader that lacks
//! committed writes. The *witness*, the file that normally detects lost entries, is equally old. So the log of a copy
//! is marked as incomplete, which restricts its vote until it has caught up. A directory that was renamed, or mounted
//! on another machine, is not a copy.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use daybook::SHARD;
use daybook_membership::MemberFile;
use daybook_shard::Storage;
use daybook_wal::Witness;
use daybook_world::RealDisk;

/// Marks the log of shard 0 as incomplete, if its directory is not the one that `file` remembers. Call it before the
/// shard opens.
pub(crate) fn distrust_copy(data: &Path, file: &MemberFile) -> anyhow::Result<()> {
    if file.get().directory.is_none_or(|known| Some(known) == identity(data)) {
        return Ok(());
    }

    // Without another voter there is no witness, and no election to protect.
    let witness = Witness::open(Arc::new(RealDisk::open(data)?), Storage::witness_path(&Storage::shard_dir(SHARD)))?;
    if witness.get().is_some() {
        tracing::warn!("the data directory is a copy, and can be older than what this member has acknowledged");
        witness.update(|known| known.is_log_incomplete = true)?;
        witness.sync()?;
    }
    Ok(())
}

/// Makes this directory the original. Call it after the shard has opened.
pub(crate) fn remember_directory(data: &Path, file: &MemberFile) -> anyhow::Result<()> {
    Ok(file.update(|file| file.directory = identity(data))?)
}

/// The time of creation if the file system has one, because inode numbers are reused.
fn identity(data: &Path) -> Option<String> {
    let metadata = data.join(Storage::shard_dir(SHARD)).metadata().ok()?;
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Some(created.map_or_else(|| format!("inode {}", metadata.ino()), |time| format!("created {}", time.as_nanos())))
}
