//! The names of the small files that object storage keeps in a shard's directory, and functions that write them
//! durably.
//!
//! The most important ones are the *chunk lists*, which stand beside or in place of the uploaded segments and name
//! their pieces in the bucket. A lost list would lose the segment, so these files are synced before they are relied on.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use daybook_segment::CHUNK_LIST_SUFFIX;

pub(crate) const TIER_DIR: &str = "tier";
pub(crate) const CACHE_DIR: &str = "tier/cache";
/// The proof that this directory, and not a copy of it, writes this member's objects in the bucket. There are two
/// files, so that damage does not look like a copied directory.
pub(crate) const OWNERSHIP_FILES: [&str; 2] = ["tier/ownership", "tier/ownership.copy"];
/// Permits this directory to write to the bucket without that proof. An operator or a restore creates it.
pub(crate) const TAKE_OVER_FILE: &str = "tier/take-over";
/// The chunks that this member uploaded for its last restore point, which the next one can use again.
pub(crate) const POINT_FILE: &str = "tier/point.chunks";
/// A file is written here and then renamed. Only the holder of the `Uploader` uses it.
pub(crate) const TEMPORARY_FILE: &str = "tier/temporary";

/// `None` if the file or directory does not exist.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The content is durable on return, but not the name.
pub(crate) fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// Replaces the file `name` of a shard atomically and durably.
pub(crate) fn replace(shard_dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = shard_dir.join(TEMPORARY_FILE);
    let path = shard_dir.join(name);
    write_synced(&temporary, bytes)?;
    fs::rename(temporary, &path)?;
    sync_parent(&path)
}

/// The chunk lists anywhere below `dir`. Directories may be removed meanwhile.
pub(crate) fn chunk_lists(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in if_exists(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        if entry.file_name().to_string_lossy().ends_with(CHUNK_LIST_SUFFIX) {
            found.push(entry.path());
        } else if if_exists(fs::metadata(entry.path()))?.is_some_and(|file| file.is_dir()) {
            found.extend(chunk_lists(&entry.path())?);
        }
    }
    Ok(found)
}
