//! Begins a segment of the WAL in a new file, without filling it with zeros and without a sync. The writer does this
//! when it has no prepared file, as with `wal.sync=os`, so that it does not wait for the disk.
//!
//! Such a segment has a provisional name until its header is durable. A bad header is therefore an unfinished write under
//! that name, and damage under the final name.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use daybook_world::{Disk, DiskError, DiskFile};

use crate::directory::inspect;
use crate::error::OpenError;
use crate::format::SEGMENT_HEADER_BYTES;
use crate::segment_reader::Source;

pub(crate) const PROVISIONAL_SUFFIX: &str = ".wal.new";

/// The provisional name of the segment at `path`.
pub(crate) fn path_of(path: &Path) -> PathBuf {
    path.with_extension("wal.new")
}

/// Creates a file of `bytes` for the segment at `path`, without writing to it.
pub(crate) fn create(disk: &dyn Disk, path: &Path, bytes: u64) -> Result<Arc<dyn DiskFile>, DiskError> {
    let file = disk.create(&path_of(path))?;
    match file.allocate(bytes) {
        // Not every file system can allocate.
        Err(error) if !error.is_full() => file.set_len(bytes)?,
        allocated => allocated?,
    }
    Ok(file)
}

/// Gives `file` its final name `path`, which is durable with the next sync of the directory.
pub(crate) fn confirm(disk: &dyn Disk, file: &dyn DiskFile, path: &Path) -> Result<(), DiskError> {
    file.sync_data()?;
    disk.rename(&path_of(path), path)
}

/// Whether the provisional file at `path` has its header and its length.
pub(crate) fn is_complete(disk: &dyn Disk, path: &Path) -> Result<bool, OpenError> {
    match inspect(path, Source::File(disk.open(path)?)) {
        Err(OpenError::Damage(_)) => Ok(false),
        found => found.map(|_| true),
    }
}

/// After a crash, confirms the complete provisional files in `dir` and removes the others, which hold no durable record.
pub(crate) fn settle(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    for name in disk.list(dir)?.iter().filter(|name| name.ends_with(PROVISIONAL_SUFFIX)) {
        let path = dir.join(name);
        if is_complete(disk, &path)? {
            // After a failed sync, the header can be in a page that the kernel considers clean.
            let file = disk.open(&path)?;
            let mut header = [0; SEGMENT_HEADER_BYTES as usize];
            file.read_at(&mut header, 0)?;
            file.write_all_at(&[IoSlice::new(&header)], 0)?;
            confirm(disk, &*file, &path.with_extension(""))?;
        } else {
            disk.remove(&path)?;
        }
    }
    Ok(())
}
