//! The errors of building the state from a checkpoint, at the start of a shard or in an offline command.
//!
//! Most mean that the *index store*, the key-value store that has the checkpoint, is damaged, or that a newer release
//! has written it. They name the key that could not be read.

use daybook_kv::{KvError, Space};
use daybook_types::codec::DecodeError;
use daybook_types::{FaultKind, PartitionId, ShardId, UnsupportedRules};
use thiserror::Error;

/// Why the state cannot be restored from a checkpoint.
#[derive(Debug, Error)]
pub enum RestoreError {
    #[error(transparent)]
    Index(#[from] KvError),
    #[error(transparent)]
    Rules(#[from] UnsupportedRules),
    #[error("invalid key in space \"{space}\" of the index store")]
    Key { space: Space },
    #[error("could not read the value of {key} in space \"{space}\" of the index store: {source}")]
    Value { space: Space, key: String, source: DecodeError },
    #[error(transparent)]
    Streams(#[from] crate::event_stream::RestoreError),
    #[error("partition {partition} does not belong to any topic")]
    Stray { partition: PartitionId },
    #[error("the files of data shard {shard} do not belong to this cluster; move them away, or restore a backup")]
    Misfit { shard: ShardId },
}

impl RestoreError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Index(error) => error.kind(),
            Self::Streams(error) => error.kind(),
            _ => FaultKind::Corrupt,
        }
    }
}
