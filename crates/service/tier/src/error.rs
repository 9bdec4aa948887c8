//! The errors of object storage: of the periodic uploads and deletions, of splitting a file into chunks, and of a
//! restore.
//!
//! Operators see these messages in the log or from `daybook restore`, so each includes its cause. A failed round of the
//! periodic work loses nothing, and the next round repeats it.
//!
//! The *tier* is the part that keeps segments, checkpoints (*restore points*) and the log in a bucket. Files are stored
//! there in pieces called *chunks*, and each member's *reference list* names those that it uses. A *data shard* is a
//! further Raft group with the records of some partitions.

use std::io;
use std::path::PathBuf;

use daybook_bucket::{BucketError, BucketUrl, ConnectError};
use daybook_kv::KvError;
use daybook_record::BatchError;
use daybook_shard::snapshot::SnapshotError;
use daybook_shard::{ControlError, OpenStorageError};
use daybook_types::{Lsn, ShardId, Term};
use daybook_upkeep::rewrite::Stopped;
use daybook_world::DiskError;
use thiserror::Error;

/// Why the tier cannot open, or a round of its work has failed. The next round repeats the work.
#[derive(Debug, Error)]
pub enum TierError {
    #[error(
        "this data directory was copied, so it does not write to the bucket; use `daybook restore` for an \
         independent copy, or create the file {take_over} if no other copy will run again"
    )]
    CopiedDirectory { take_over: PathBuf },
    #[error(
        "the bucket does not have the segments of this data directory; correct tier.url, or create the file \
         {take_over} to continue without them"
    )]
    OtherBucket { take_over: PathBuf },
    #[error("{url} does not have the segments of this data directory; correct tier.url")]
    UnusedBucket { url: BucketUrl },
    #[error("{path} is only in the bucket; set tier.url as on the server")]
    NeedsBucket { path: PathBuf },
    #[error("the other members do not use {url}; give all members the same tier.url")]
    NotShared { url: BucketUrl },
    #[error("node {node} has no reference list in {url}; give all members the same tier.url")]
    NoReferences { node: u32, url: BucketUrl },
    #[error("{url} has references that this version of daybook cannot read: {names:?}")]
    UnknownReferences { url: BucketUrl, names: Vec<String> },
    #[error("the references changed during each of {attempts} attempts to read them")]
    ChangingReferences { attempts: usize },
    #[error(
        "{url} was written by another leader in term {term} or later; if this persists, restore a backup as a \
         new cluster"
    )]
    TermInUse { url: BucketUrl, term: Term },
    #[error(transparent)]
    Segment(#[from] daybook_segment::ReadError),
    #[error("the leader has changed")]
    LeaderChanged,
    #[error("data shard {shard} has not stored its log up to LSN {lsn}; see the messages of its leader")]
    DataShardBehind { shard: ShardId, lsn: Lsn },
    #[error("a data shard was added or abandoned meanwhile")]
    DataShardsChanged,
    #[error("there is no checkpoint")]
    NoCheckpoint,
    #[error("can't read the entry at LSN {lsn}")]
    MissingEntry { lsn: Lsn },
    #[error("a pinned file is missing")]
    MissingPinnedFile,
    #[error("{path} has changed after byte {at}; check the disk")]
    ChangedFile { path: PathBuf, at: u64 },
    #[error("can't {verb} {path}: {cause}")]
    File { verb: &'static str, path: PathBuf, cause: io::Error },
    #[error("can't find the objects of {file}: {cause}")]
    ChunkList { file: PathBuf, cause: io::Error },
    #[error("can't upload {path}: {cause}")]
    Split { path: PathBuf, cause: SplitError },
    #[error("can't read the materialized views: {0}")]
    Views(String),
    #[error("can't take a restore point: {0}")]
    RestorePoint(Box<TierError>),
    #[error("can't delete unneeded objects: {0}")]
    Collect(Box<TierError>),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Index(#[from] KvError),
    #[error(transparent)]
    ReadLog(#[from] daybook_wal::ReadError),
    #[error(transparent)]
    SyncLog(#[from] daybook_wal::Failure),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Why a file cannot be split into chunks.
#[derive(Debug, Error)]
pub enum SplitError {
    #[error("can't read the batch at byte {at}; run `daybook log verify`: {cause}")]
    AtBatch { at: u64, cause: Box<SplitError> },
    #[error("a batch of {bytes} bytes extends past the written data")]
    Truncated { bytes: u64 },
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Why a shard cannot be built from a bucket.
#[derive(Debug, Error)]
pub enum RestoreError {
    #[error("{url} cannot restore that LSN or time; --list shows what it can")]
    OutOfRange { url: BucketUrl },
    #[error("the log in the bucket has a gap after LSN {lsn}; use --to-lsn {lsn}, or see --list")]
    Gap { lsn: Lsn },
    #[error("the bucket does not have the records of data shard {shard} after LSN {lsn}; use --to-lsn {lsn}")]
    DataShardBehind { shard: ShardId, lsn: Lsn },
    #[error(
        "the bucket cannot restore data shard {shard} at that LSN or time, because its log has a gap there or its first \
         restore point is later; use --to-lsn with a FROM LSN of --list"
    )]
    DataShardGap { shard: ShardId },
    #[error("can't restore beyond LSN {lsn}: {cause}")]
    UnreadableLog { lsn: Lsn, cause: BucketError },
    #[error("can't apply the entry at LSN {lsn}: {cause}")]
    Apply { lsn: Lsn, cause: io::Error },
    #[error("can't restore the materialized views: {0}")]
    Views(Box<dyn std::error::Error + Send + Sync>),
    #[error("can't restore {path}: {cause}")]
    File { path: PathBuf, cause: Box<TierError> },
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Index(#[from] KvError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Storage(#[from] OpenStorageError),
    #[error(transparent)]
    State(#[from] daybook_state::apply::RestoreError),
}
