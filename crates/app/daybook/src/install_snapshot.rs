//! Replaces the checkpoint of a stopped shard by a snapshot from another member.
//!
//! Renaming the incoming directory commits the installation. Every open then completes it before it reads anything, so a
//! crash at any point leaves either the old checkpoint or the new one. The WAL, which holds the vote, is not touched.
//!
//! A *shard* is one replicated log with its state. Its *checkpoint* is that state as of one entry: a key-value store in
//! `index`, and the segments in `partitions`. A *snapshot* is a copy of both directories. The methods extend `DataDir`
//! (`data_dir.rs`), the locked data directory at `path`. A snapshot moves from `shard-N.incoming` to
//! `shard-N.accepted`, and from there part by part into `shard-N`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use daybook_shard::Storage;
use daybook_types::{Lsn, ShardId};
use daybook_wal::{Salvage, scan};
use daybook_world::RealDisk;

use crate::data_dir::{DataDir, DataDirError, io_error};
use crate::error::OpenError;
use crate::local_storage::ERASED_FILE;

/// The *column cache*, in the directory of its shard: copies of rows in Parquet files, which are called chunks. Remove
/// it whenever the log can lose entries.
pub const COLUMN_CACHE_DIR: &str = "column-cache";
/// The directory of a shard with the indexes of the tables that keep all versions.
pub const ROW_VERSIONS_DIR: &str = "row-versions";
/// The directories that make up a checkpoint.
const PARTS: [&str; 2] = ["index", "partitions"];

/// Where a snapshot is collected in the data directory `data`. An incomplete one is kept, so that a pull can resume.
pub fn incoming_snapshot_dir(data: &Path, shard: ShardId) -> PathBuf {
    data.join(Storage::shard_dir(shard)).with_extension("incoming")
}

impl DataDir {
    /// Has the next open install the incoming snapshot. It must be complete, durable, and not before [`Self::purged_lsn`].
    pub fn accept_snapshot(&self, shard: ShardId) -> Result<(), DataDirError> {
        let incoming = incoming_snapshot_dir(&self.path, shard);
        let accept = || {
            // Both parts must exist, even if they are empty, because `complete` takes a missing part as one that it has
            // already moved.
            PARTS.iter().try_for_each(|part| fs::create_dir_all(incoming.join(part)))?;
            sync(&incoming)?;
            fs::rename(&incoming, accepted_dir(&self.path, shard))?;
            sync(&self.path)
        };
        accept().map_err(io_error("accept the snapshot in", &incoming))
    }

    /// Installs the incoming snapshot now, and removes the views and chunks that were computed from the old state. The shard
    /// must not be open, or be ahead of the snapshot.
    pub fn replace_state(&self, shard: ShardId) -> Result<(), DataDirError> {
        for name in [COLUMN_CACHE_DIR, ROW_VERSIONS_DIR, "views"] {
            let derived = self.path.join(Storage::shard_dir(shard)).join(name);
            remove(&derived).map_err(io_error("remove", &derived))?;
        }
        self.install_snapshot(shard)
    }

    /// The last entry that the WAL of the stopped shard no longer has. Reads the whole WAL.
    pub fn purged_lsn(&self, shard: ShardId) -> Result<Lsn, OpenError> {
        let wal = Storage::wal_dir(&Storage::shard_dir(shard));
        let disk = RealDisk::open(&self.path)?;
        let before_first_file = scan(&disk, &wal).last_entry().map(|(_, lsn)| lsn);

        match Salvage::plan(&disk, &wal, None) {
            Ok(log) => Ok(log.purged.max(before_first_file).unwrap_or_default()),
            Err(error) => Err(OpenError::Storage { path: self.path.join(wal), source: error.into() }),
        }
    }

    /// Installs the incoming snapshot now, and keeps the views. The shard must not be open.
    pub fn install_snapshot(&self, shard: ShardId) -> Result<(), DataDirError> {
        self.accept_snapshot(shard)?;
        self.complete_installation(shard)
    }

    pub(crate) fn complete_installation(&self, shard: ShardId) -> Result<(), DataDirError> {
        complete(&self.path, shard).map_err(io_error("install the snapshot in", &self.path))
    }
}

/// Completes the installation of an accepted snapshot, if there is one.
fn complete(data: &Path, shard: ShardId) -> io::Result<()> {
    let accepted = accepted_dir(data, shard);
    let shard = data.join(Storage::shard_dir(shard));
    if !accepted.try_exists()? {
        return Ok(());
    }
    // The process that renamed it may have been killed before its own fsync.
    sync(data)?;
    // This file records the last erasure that is done in the local files. The sender may not have completed its
    // erasures, so they must run again.
    if shard.join(ERASED_FILE).try_exists()? {
        fs::remove_file(shard.join(ERASED_FILE))?;
    }
    for part in PARTS {
        if accepted.join(part).try_exists()? {
            remove(&shard.join(part))?;
            fs::rename(accepted.join(part), shard.join(part))?;
        }
    }
    sync(&shard)?;
    remove(&accepted)?;
    tracing::info!("installed a snapshot");
    sync(data)
}

pub(crate) fn accepted_dir(data: &Path, shard: ShardId) -> PathBuf {
    incoming_snapshot_dir(data, shard).with_extension("accepted")
}

pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    if directory.try_exists()? { fs::remove_dir_all(directory) } else { Ok(()) }
}

pub(crate) fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests;
