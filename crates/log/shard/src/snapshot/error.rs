//! The errors of copying a checkpoint, for a backup or for a member that needs a snapshot. The sender, the receiver and
//! the backup directory share this type. Operators see its messages, so most of them say what to do next.
//!
//! A *checkpoint* is the stored state of a shard as of one entry. The sender *pins* it, so that its files stay readable
//! during the copy.

use std::io;
use std::path::{Path, PathBuf};

use daybook_kv::KvError;
use daybook_types::codec::DecodeError;
use daybook_world::{DiskError, Verb};
use thiserror::Error;

#[derive(Debug, Error)]
pub enum SnapshotError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Index(#[from] KvError),
    #[error("can't decode a part of the checkpoint: {0}")]
    Decode(#[from] DecodeError),
    #[error("{cause}")]
    Exchange { cause: String },
    #[error(
        "the checkpoint is no longer pinned: the transfer was idle, or the server needed to remove its files; try again"
    )]
    NotPinned,
    #[error("can't pin a checkpoint because too many transfers or checkpoints are running; try again later")]
    Busy,
    #[error("the snapshot needs {} MiB of free disk space, but {} MiB are free", needed.div_ceil(1 << 20), free >> 20)]
    NoRoom { needed: u64, free: u64 },
    #[error("the snapshot fits only in place of the old files, which are in use")]
    OldStateInUse,
    #[error("{} is damaged: its length or checksum is wrong; use another backup", file.display())]
    Damaged { file: PathBuf },
    #[error(
        "the copied records are not valid: {cause}; try again after the server has repaired them, or check its directory with `daybook log verify`"
    )]
    Records { cause: String },
    #[error("{} does not contain a complete backup; create one with `daybook backup`", dir.display())]
    NoBackup { dir: PathBuf },
    #[error("{} contains files that are not part of a backup; use an empty directory", dir.display())]
    Foreign { dir: PathBuf },
    #[error("{} is in use by another backup or restore; wait until it ends", dir.display())]
    InUse { dir: PathBuf },
    #[error("{} is a backup of cluster {found}, but the server belongs to {expected}; use another directory", dir.display())]
    OtherCluster { dir: PathBuf, found: String, expected: String },
    #[error("{} is a backup at LSN {found}, but the server is only at LSN {offered}; use another directory", dir.display())]
    Newer { dir: PathBuf, found: u64, offered: u64 },
    #[error("{} has data shard {shard}, which the server cannot read now; use another directory", dir.display())]
    OmittedShard { dir: PathBuf, shard: u32 },
}

/// Adds the operation and the path to an I/O error.
pub(crate) fn cannot(verb: Verb, path: &Path) -> impl Fn(io::Error) -> DiskError + '_ {
    move |source| DiskError { verb, path: path.to_owned(), source }
}
