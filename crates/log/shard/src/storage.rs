//! The locations of a shard's files, and their recovery after a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::MemberId;
use daybook_consensus::RaftMeta;
use daybook_kv::{KvError, Op, Space, Store};
use daybook_segment::{FileEnds, PartitionStore, RestoreError};
use daybook_types::{FaultKind, Lsn, PartitionId, PartitionIndex, ShardId, TopicId};
use daybook_wal::{Options as WalOptions, Wal};
use daybook_world::{Disk, DiskError};
use thiserror::Error;

use crate::log_time::LogTime;

/// Keys of the index store that belong to the shard itself. Disk format.
pub(crate) mod key {
    /// Consensus metadata: the checkpoint's log id and the membership.
    pub const RAFT: &[u8] = b"raft";
    /// The latest time of an entry that the checkpoint covers.
    pub const TIME: &[u8] = b"time";
    /// Suffix after a partition id, in the space of partitions, for the partition's file ends.
    pub const ENDS: u8 = 1;
}

#[derive(Clone, Debug)]
pub struct StorageOptions {
    pub wal: WalOptions,
    pub kv: daybook_kv::Options,
}

/// The open files of one shard.
#[derive(Debug)]
pub struct Storage {
    pub kv: Arc<Store>,
    pub files: Arc<PartitionStore>,
    pub(crate) wal: Wal,
    pub(crate) raft_meta: Option<Bytes>,
    pub(crate) log_time: LogTime,
}

#[derive(Debug, Error)]
pub enum OpenStorageError {
    #[error(transparent)]
    Wal(#[from] daybook_wal::OpenError),
    #[error(transparent)]
    Index(#[from] KvError),
    #[error(transparent)]
    Segment(#[from] RestoreError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("can't read the file ends of partition {partition} from the index store")]
    Ends { partition: PartitionId },
    #[error("the index store has a malformed key in the space of partitions")]
    Key,
}

impl Storage {
    /// Opens the shard at `dir` of `disk`, whose root is `root`. Truncates partition files to the last checkpoint and
    /// recovers the WAL.
    pub fn open(
        disk: &Arc<dyn Disk>,
        root: &Path,
        dir: &Path,
        options: StorageOptions,
    ) -> Result<Self, OpenStorageError> {
        let (kv, files) = Self::open_derived_state(disk, root, dir, options.kv)?;
        let (wal, _) = Wal::open(Arc::clone(disk), &Self::wal_dir(dir), options.wal)?;
        Self::assemble(kv, files, wal)
    }

    /// Like [`Self::open`], with an index store and a WAL that are already open.
    pub fn from_parts(disk: &Arc<dyn Disk>, dir: &Path, kv: Arc<Store>, wal: Wal) -> Result<Self, OpenStorageError> {
        let files = Self::open_partitions(disk, dir, &kv)?;
        Self::assemble(kv, files, wal)
    }

    fn assemble(kv: Arc<Store>, files: Arc<PartitionStore>, wal: Wal) -> Result<Self, OpenStorageError> {
        let raft_meta = kv.get(Space::Meta, key::RAFT)?;
        let log_time = LogTime::restore(&kv)?;
        Ok(Self { kv, files, wal, raft_meta, log_time })
    }

    /// Opens only the derived state: the index store, and the partition files truncated to the last checkpoint.
    pub fn open_derived_state(
        disk: &Arc<dyn Disk>,
        root: &Path,
        dir: &Path,
        options: daybook_kv::Options,
    ) -> Result<(Arc<Store>, Arc<PartitionStore>), OpenStorageError> {
        // The store makes its files durable, not the name of its directory.
        let index = dir.join("index");
        disk.create_dir_all(&index)?;
        let kv = Store::open(&root.join(index), options)?;
        let files = Self::open_partitions(disk, dir, &kv)?;
        Ok((Arc::new(kv), files))
    }

    fn open_partitions(disk: &Arc<dyn Disk>, dir: &Path, kv: &Store) -> Result<Arc<PartitionStore>, OpenStorageError> {
        let files = PartitionStore::open(Arc::clone(disk), dir)?;
        for item in kv.scan(Space::Partitions, &[]) {
            let (key, value) = item?;
            let (partition, which) = split_key(&key).ok_or(OpenStorageError::Key)?;
            if which != key::ENDS {
                continue;
            }
            let ends = FileEnds::decode(&value).map_err(|_| OpenStorageError::Ends { partition })?;
            files.restore(partition, &ends)?;
        }
        files.sweep()?;
        Ok(Arc::new(files))
    }

    /// The LSN of the checkpoint in an index store, if it has one.
    pub fn checkpoint_lsn(kv: &Store) -> Result<Option<Lsn>, KvError> {
        kv.get(Space::Meta, key::RAFT)?.map_or(Ok(None), |meta| RaftMeta(meta).lsn().map_err(malformed_meta))
    }

    /// Makes `member` the only member in the checkpoint of a stopped shard, so that a copy of it can start a new group.
    pub fn make_sole_voter(kv: &Store, member: MemberId) -> Result<(), KvError> {
        let Some(meta) = kv.get(Space::Meta, key::RAFT)? else { return Ok(()) };
        let value = RaftMeta(meta).with_sole_voter(member).map_err(malformed_meta)?.0;
        kv.commit(vec![Op::Put { space: Space::Meta, key: Bytes::from_static(key::RAFT), value }])
    }

    /// The directory of a shard, relative to the data directory.
    pub fn shard_dir(shard: ShardId) -> PathBuf {
        format!("shard-{shard}").into()
    }

    pub fn wal_dir(dir: &Path) -> PathBuf {
        dir.join("wal")
    }
}

fn malformed_meta(error: std::io::Error) -> KvError {
    KvError::Malformed { space: Space::Meta, cause: error.to_string() }
}

/// The key of a partition's file ends.
pub(crate) fn ends_key(partition: PartitionId) -> Bytes {
    let mut key = Vec::with_capacity(21);
    key.extend_from_slice(partition.topic.as_bytes());
    key.extend_from_slice(&partition.index.0.to_be_bytes());
    key.push(key::ENDS);
    key.into()
}

/// A key in the space of partitions: the partition, and which of its values.
fn split_key(key: &[u8]) -> Option<(PartitionId, u8)> {
    let (topic, rest) = key.split_first_chunk::<16>()?;
    let (index, rest) = rest.split_first_chunk::<4>()?;
    let [which] = rest else { return None };
    let partition =
        PartitionId { topic: TopicId::from_bytes(*topic), index: PartitionIndex(i32::from_be_bytes(*index)) };
    Some((partition, *which))
}

impl OpenStorageError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Wal(error) => error.kind(),
            Self::Index(error) => error.kind(),
            Self::Segment(error) => error.kind(),
            Self::Disk(_) => FaultKind::RetryLater,
            Self::Ends { .. } | Self::Key => FaultKind::Corrupt,
        }
    }
}
