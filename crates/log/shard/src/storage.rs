//! Opens the three stores of a shard after a start, and makes them agree.
//!
//! The *index store* has the last checkpoint, including the valid length of each segment file. The *segments* are
//! truncated to those lengths, because later bytes are from an unfinished checkpoint or a flush. The *WAL* must
//! continue the checkpoint without a gap, so that the shard can apply the later entries again. This file also defines
//! the paths below a shard's directory.
//!
//! A *flush* moves records from memory to segments between checkpoints. The *witness* is a small file with the last
//! entry that the member has acknowledged. It exists only while the shard has another voter.
//!
//! A *checkpoint* stores the applied state as of one entry of the log. The index store (`kv`) is a key-value store,
//! which is divided into *spaces*. `recover_wal`, in `repair_log.rs`, opens the WAL and removes damage from it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::EntryId;
use daybook_command::{Member, MemberId};
use daybook_consensus::RaftMeta;
use daybook_kv::{KvError, Op, Space, Store};
use daybook_segment::{FileEnds, PartitionStore, RestoreError};
use daybook_types::{FaultKind, Lsn, PartitionId, ShardId, Term, TimestampMs};
use daybook_wal::{Damage, Options as WalOptions, Salvage, Wal, Witness};
use daybook_world::{Disk, DiskError};
use thiserror::Error;

use crate::archived_log::ArchivedLog;
use crate::disk_space::DiskSpace;
use crate::log_time::LogTime;

/// Keys of the index store that belong to the shard itself. Disk format.
pub(crate) mod key {
    /// Consensus metadata: the checkpoint's log id and the membership.
    pub const RAFT: &[u8] = b"raft";
    /// The latest time of an entry that the checkpoint covers.
    pub const TIME: &[u8] = b"time";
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
    pub wal: Arc<Wal>,
    /// Does not measure, unless the caller replaces it.
    pub space: DiskSpace,
    pub archived: ArchivedLog,
    pub(crate) witness: Witness,
    pub(crate) raft_meta: Option<Bytes>,
    pub(crate) log_time: LogTime,
}

#[derive(Debug, Error)]
pub enum OpenStorageError {
    #[error(transparent)]
    Wal(daybook_wal::OpenError),
    #[error("{damage}; run `daybook log repair` to see what is lost")]
    Damaged { damage: Damage },
    #[error(
        "entries are missing: the checkpoint needs the log from LSN {next} on, but the log begins at {first}; \
         run `daybook log repair`, or restore a backup"
    )]
    Gap { next: Lsn, first: Lsn },
    #[error(transparent)]
    Index(#[from] KvError),
    #[error("{0}; run `daybook log repair` to see what is lost")]
    Segment(RestoreError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("can't read the file ends of partition {partition} from the index store")]
    Ends { partition: PartitionId },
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
        let kv = Self::open_index(disk, root, dir, options.kv)?;
        Self::with_index(disk, dir, Arc::new(kv), &options.wal)
    }

    /// Like [`Self::open`], with an index store that is already open.
    pub fn with_index(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        kv: Arc<Store>,
        options: &WalOptions,
    ) -> Result<Self, OpenStorageError> {
        let open_wal = || Wal::open(Arc::clone(disk), &Self::wal_dir(dir), options.clone());
        let (wal, _) = Self::recover_wal(disk, dir, &kv, open_wal)?;
        Self::from_parts(disk, dir, kv, wal)
    }

    /// Like [`Self::open`], with an index store and a WAL that are already open.
    pub fn from_parts(disk: &Arc<dyn Disk>, dir: &Path, kv: Arc<Store>, wal: Wal) -> Result<Self, OpenStorageError> {
        // Check this before the segments are truncated. If the index store has lost a checkpoint, its lengths are too
        // short, and truncating would destroy the only copy of records that the WAL has purged.
        Self::check_continuity(Self::checkpoint_lsn(&kv)?, wal.purged().map(|(_, lsn)| lsn))?;
        let witness = Witness::open(Arc::clone(disk), Self::witness_path(dir))?;
        let files = Arc::new(Self::restore_partitions(disk, dir, &kv, witness.get().is_some())?);
        let raft_meta = kv.get(Space::Meta, key::RAFT)?;
        let log_time = LogTime::restore(&kv)?;
        Ok(Self {
            kv,
            files,
            wal: Arc::new(wal),
            space: DiskSpace::default(),
            archived: ArchivedLog::default(),
            witness,
            raft_meta,
            log_time,
        })
    }

    /// Opens only the index store.
    pub fn open_index(
        disk: &Arc<dyn Disk>,
        root: &Path,
        dir: &Path,
        options: daybook_kv::Options,
    ) -> Result<Store, OpenStorageError> {
        // The store makes its files durable, not the name of its directory.
        let index = dir.join("index");
        disk.create_dir_all(&index)?;
        Ok(Store::open(&root.join(index), options)?)
    }

    /// Plans the removal of `damage` from the WAL. Fails with `Damaged` if that would lose anything.
    pub fn salvage(
        disk: &dyn Disk,
        dir: &Path,
        checkpoint: Option<(Term, Lsn)>,
        damage: Damage,
    ) -> Result<Salvage, OpenStorageError> {
        let salvage = Salvage::plan(disk, &Self::wal_dir(dir), checkpoint)?;
        if salvage.is_complete() { Ok(salvage) } else { Err(OpenStorageError::Damaged { damage }) }
    }

    /// Fails with `Gap` if the log was purged beyond the checkpoint.
    pub fn check_continuity(checkpoint: Option<Lsn>, purged: Option<Lsn>) -> Result<(), OpenStorageError> {
        let [next, first] = [checkpoint, purged].map(|last| last.map_or(Lsn(0), Lsn::next));
        if first > next { Err(OpenStorageError::Gap { next, first }) } else { Ok(()) }
    }

    /// Opens the partition files, and truncates them to the checkpoint in `kv`.
    pub fn open_partitions(disk: &Arc<dyn Disk>, dir: &Path, kv: &Store) -> Result<PartitionStore, OpenStorageError> {
        Self::restore_partitions(disk, dir, kv, false)
    }

    /// A voter starts with incomplete segments, because the others may need its vote and its intact records.
    fn restore_partitions(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        kv: &Store,
        has_other_voter: bool,
    ) -> Result<PartitionStore, OpenStorageError> {
        let files = PartitionStore::open(Arc::clone(disk), dir)?;
        for (partition, ends) in Self::file_ends(kv)? {
            files.restore_with(partition, &ends, has_other_voter).map_err(|error| match error {
                RestoreError::Disk(error) => error.into(),
                damage => OpenStorageError::Segment(damage),
            })?;
        }
        files.sweep()?;
        Ok(files)
    }

    /// The files that the checkpoint in `kv` records for each partition.
    pub fn file_ends(kv: &Store) -> Result<Vec<(PartitionId, FileEnds)>, OpenStorageError> {
        let mut all = Vec::new();
        for item in kv.scan(Space::Partitions, &[]) {
            let (key, value) = item?;
            if let Some(partition) = FileEnds::partition_of(&key) {
                all.push((partition, FileEnds::decode(&value).map_err(|_| OpenStorageError::Ends { partition })?));
            }
        }
        Ok(all)
    }

    /// The LSN of the checkpoint in an index store, if it has one.
    pub fn checkpoint_lsn(kv: &Store) -> Result<Option<Lsn>, KvError> {
        Ok(Self::checkpoint_id(kv)?.map(|(_, lsn)| lsn))
    }

    /// The term and the LSN of the last entry in the checkpoint.
    pub fn checkpoint_id(kv: &Store) -> Result<Option<(Term, Lsn)>, KvError> {
        let meta = kv.get(Space::Meta, key::RAFT)?;
        Self::checkpoint_id_in(|_| meta)
    }

    /// The same, for a copy of an index store. `meta` looks up a key in the space of single values.
    pub fn checkpoint_id_in(meta: impl FnOnce(&[u8]) -> Option<Bytes>) -> Result<Option<(Term, Lsn)>, KvError> {
        meta(key::RAFT).map_or(Ok(None), |meta| RaftMeta(meta).last_entry().map_err(malformed_meta))
    }

    /// The latest time of an entry in the checkpoint; 0 if there is none.
    pub fn checkpoint_time(kv: &Store) -> Result<TimestampMs, KvError> {
        Ok(LogTime::restore(kv)?.get())
    }

    /// Makes `member` the only member in the checkpoint of a stopped shard, so that a copy of it can start a new group.
    pub fn make_sole_voter(kv: &Store, member: MemberId) -> Result<(), KvError> {
        Self::make_sole_voter_of(kv, member, &[])
    }

    /// Like [`Self::make_sole_voter`], but all other `members` are learners of the new group.
    pub fn make_sole_voter_of(kv: &Store, member: MemberId, members: &[Member]) -> Result<(), KvError> {
        let Some(meta) = kv.get(Space::Meta, key::RAFT)? else { return Ok(()) };
        let value = RaftMeta(meta).with_sole_voter(member, members).map_err(malformed_meta)?.0;
        kv.commit(vec![Op::Put { space: Space::Meta, key: Bytes::from_static(key::RAFT), value }])
    }

    /// Raises the term of the checkpoint of a stopped shard. Its log must then be rewritten to begin after the checkpoint.
    pub fn skip_terms(kv: &Store, count: u64) -> Result<(), KvError> {
        let Some((meta, (term, lsn))) = kv.get(Space::Meta, key::RAFT)?.zip(Self::checkpoint_id(kv)?) else {
            return Ok(());
        };
        let at = EntryId { term: Term(term.0.saturating_add(count)), lsn };
        let value = RaftMeta(meta).advanced_to(at).map_err(malformed_meta)?.0;
        kv.commit(vec![Op::Put { space: Space::Meta, key: Bytes::from_static(key::RAFT), value }])
    }

    /// The directory of a shard, relative to the data directory.
    pub fn shard_dir(shard: ShardId) -> PathBuf {
        format!("shard-{shard}").into()
    }

    /// It is outside the shard's directory, so that it can show that all of that directory is missing or old.
    pub fn witness_path(dir: &Path) -> PathBuf {
        dir.with_extension("witness")
    }

    pub fn wal_dir(dir: &Path) -> PathBuf {
        dir.join("wal")
    }
}

fn malformed_meta(error: std::io::Error) -> KvError {
    KvError::Malformed { space: Space::Meta, cause: error.to_string() }
}

impl From<daybook_wal::OpenError> for OpenStorageError {
    fn from(error: daybook_wal::OpenError) -> Self {
        match error {
            daybook_wal::OpenError::Damage(damage) => Self::Damaged { damage },
            other => Self::Wal(other),
        }
    }
}

impl OpenStorageError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Wal(error) => error.kind(),
            Self::Index(error) => error.kind(),
            Self::Segment(error) => error.kind(),
            Self::Disk(_) => FaultKind::RetryLater,
            Self::Ends { .. } | Self::Damaged { .. } | Self::Gap { .. } => FaultKind::Corrupt,
        }
    }
}
