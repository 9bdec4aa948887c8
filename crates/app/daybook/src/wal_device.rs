//! Keeps the write-ahead log (WAL) on another device than the data directory, so that its fsyncs do not wait for other
//! writes. `shard-N/wal` is then a symbolic link, so every tool finds the log.
//!
//! A move copies the log to `wal.new`. Renaming `wal` to `wal.old` commits it, and every open completes or discards it.
//! A file beside the link's target names the data directory, so that a copy of the link is never used.
//!
//! The methods extend `DataDir` (`data_dir.rs`), the locked data directory at `path`. Each *shard*, or replicated log,
//! has its own WAL. `wal.new` is itself a link to the copy on the new device.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use daybook_shard::Storage;
use daybook_types::ShardId;
use daybook_wal::SPARE_SUFFIX;
use uuid::Uuid;

use crate::data_dir::{DataDir, DataDirError, create_private, io_error};
use crate::install_snapshot::{remove, sync};

impl DataDir {
    /// Ends an interrupted move. Refuses a link that leads nowhere, or to the log of another data directory.
    pub(crate) fn check_wal(&self, shard: ShardId) -> Result<(), DataDirError> {
        let dir = self.path.join(Storage::shard_dir(shard));
        let [wal, new, old] = names(&dir);

        // The move was committed, but the new link does not have its name yet. In every other case, `wal` is the log,
        // and `wal.new` and `wal.old` are left over.
        if !is_present(&wal) && is_present(&old) {
            fs::rename(&new, &wal).and_then(|()| sync(&dir)).map_err(io_error("rename", &new))?;
        }
        if let Some(target) = target_of(&wal) {
            self.check_owner(target)?;
        }

        [new, old].iter().try_for_each(|unused| remove_log(unused).map_err(io_error("remove", unused)))
    }

    /// Moves the log of a stopped shard into the directory `device`, unless it is there.
    pub(crate) fn move_wal(&self, shard: ShardId, device: &Path) -> Result<(), DataDirError> {
        // It is not created, because its device may not be mounted.
        let device = fs::canonicalize(device).map_err(io_error("use wal.dir", device))?;
        let dir = self.path.join(Storage::shard_dir(shard));
        let [wal, new, old] = names(&dir);

        self.check_wal(shard)?;
        if fs::canonicalize(&wal).is_ok_and(|target| target.parent() == Some(&device)) {
            return Ok(());
        }

        // A new name, so that no log of another data directory is ever adopted or overwritten.
        let target = device.join(format!("shard-{shard}-{}", Uuid::new_v4().simple()));
        let commit = || {
            fs::create_dir_all(&wal)?;
            sync(&self.path)?;
            symlink(&target, &new)?;
            sync(&dir)?;

            copy_log(&wal, &target)?;
            sync(&device)?;
            fs::rename(&wal, &old)
        };
        commit().map_err(io_error("move the write-ahead log to", &target))?;

        tracing::info!(dir = %target.display(), "moved the write-ahead log");
        self.check_wal(shard)
    }

    /// Fails unless the log at `wal` exists and belongs to this data directory. One without an owner is claimed.
    fn check_owner(&self, wal: PathBuf) -> Result<(), DataDirError> {
        if !wal.try_exists().map_err(io_error("inspect", &wal))? {
            return Err(DataDirError::WalMissing { wal });
        }

        let own = fs::canonicalize(&self.path).map_err(io_error("inspect", &self.path))?;
        let file = owner_file(&wal);
        match fs::read(&file) {
            Ok(owner) if owner == own.as_os_str().as_bytes() => Ok(()),
            Ok(owner) if !owner.is_empty() => {
                Err(DataDirError::WalOfOther { wal, owner: OsString::from_vec(owner).into() })
            }
            Err(error) if error.kind() != ErrorKind::NotFound => Err(io_error("read", &file)(error)),
            _ => fs::write(&file, own.as_os_str().as_bytes())
                .and_then(|()| sync(&file))
                .map_err(io_error("write", &file)),
        }
    }
}

/// Removes the log of the shard directory `dir`, wherever it is.
pub(crate) fn remove_logs(dir: &Path) -> io::Result<()> {
    names(dir).iter().try_for_each(|name| remove_log(name))
}

/// A missing file is not an error.
pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn copy_log(from: &Path, to: &Path) -> io::Result<()> {
    create_private(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        // Spare files are kept for reuse, and are not part of the log.
        if !name.as_bytes().ends_with(SPARE_SUFFIX.as_bytes()) {
            fs::copy(from.join(&name), to.join(&name))?;
            File::open(to.join(&name))?.sync_all()?;
        }
    }
    sync(to)
}

fn remove_log(name: &Path) -> io::Result<()> {
    let Some(target) = target_of(name) else { return remove(name) };
    remove(&target)?;
    remove_file(&owner_file(&target))?;
    fs::remove_file(name)
}

/// The log, its copy during a move, and the original after the move.
fn names(dir: &Path) -> [PathBuf; 3] {
    ["", "new", "old"].map(|extension| Storage::wal_dir(dir).with_extension(extension))
}

fn target_of(link: &Path) -> Option<PathBuf> {
    Some(link.parent()?.join(fs::read_link(link).ok()?))
}

fn owner_file(target: &Path) -> PathBuf {
    target.with_added_extension("owner")
}

fn is_present(name: &Path) -> bool {
    name.symlink_metadata().is_ok()
}

#[cfg(test)]
mod tests;
