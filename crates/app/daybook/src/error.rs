//! Why the engine cannot open a data directory, for example because another process uses it, or because its files are
//! damaged. `Daybook::open` returns this error.
//!
//! A *checkpoint* is the saved state from which a start continues by replaying the log. It is in the *index store*, an
//! embedded key-value store. The *apply rules* are the numbered version of what each command in the log does.

use std::path::PathBuf;

use daybook_command::ProposeError;
use daybook_kv::KvError;
use daybook_shard::{OpenStorageError, StartShardError};
use daybook_state::apply::RestoreError;
use daybook_types::FaultKind;
use daybook_world::DiskError;
use thiserror::Error;

use crate::data_dir::DataDirError;

#[derive(Debug, Error)]
pub enum OpenError {
    #[error("no tokio runtime is running; call open inside a runtime with its timer enabled")]
    NoRuntime,
    #[error(transparent)]
    Directory(#[from] DataDirError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("can't open {}: {source}", path.display())]
    Storage { path: PathBuf, source: OpenStorageError },
    #[error("can't read the checkpoint in {}: {source}", path.display())]
    Checkpoint { path: PathBuf, source: RestoreError },
    #[error(transparent)]
    Start(#[from] StartShardError),
    #[error("cannot upgrade the apply rules: {0}")]
    UpgradeRules(#[source] ProposeError),
    #[error("{} belongs to a member of a cluster; run it with `daybook serve`", path.display())]
    ClusterMember { path: PathBuf },
    #[error("opening was interrupted: {cause}; try again")]
    OpenInterrupted { cause: String },
}

impl OpenError {
    /// Whether the cause is damage that the member can repair by replacing its checkpoint with that of another member.
    /// That does not help against a damaged WAL, or against apply rules that this program does not support.
    pub fn is_checkpoint_damaged(&self) -> bool {
        match self {
            Self::Storage { source: OpenStorageError::Wal(_) | OpenStorageError::Damaged { .. }, .. }
            | Self::Checkpoint { source: RestoreError::Rules(_), .. } => false,
            // The version of the data directory is supported, and it determines that of the index store. So another
            // version in the index store can only be damage.
            Self::Storage { source: OpenStorageError::Index(KvError::Version { .. }), .. } => true,
            Self::Storage { source: OpenStorageError::Disk(error), .. } => daybook_world::is_damage(&error.source),
            Self::Storage { source, .. } => source.kind() == FaultKind::Corrupt,
            Self::Checkpoint { source, .. } => source.kind() == FaultKind::Corrupt,
            _ => false,
        }
    }
}
