//! The options with which a program or the server opens the engine, such as when the write-ahead log is synced and how
//! much memory the caches get. This file has their defaults, and converts them into the options of each component.
//!
//! A *shard* is one replicated log with its state. Every node has shard 0. A member of a cluster can also have a
//! *replica* of each of many *data shards*, which store the records of some partitions. All are opened with these
//! options.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use daybook_kv::BlockCache;
use daybook_shard::{ArchivedLog, ShardOptions, StorageOptions};
use daybook_types::{NodeId, RulesVersion, ShardId};
use daybook_wal::SyncPolicy;
use daybook_world::Disk;

use crate::cache_budget::CacheBudget;

/// The defaults are those of the server.
///
/// ```
/// use daybook::{Options, SyncPolicy};
///
/// // A power cut may take the last moments, a crash of the process nothing.
/// let options = Options { sync: SyncPolicy::Os, ..Options::default() };
/// assert_eq!(options.default_partitions, 1);
/// ```
#[derive(Clone, Debug)]
pub struct Options {
    /// Id of this node. It is written to the directory at the first start and must never change.
    pub node_id: u32,
    /// The version of the *apply rules*, which define what each command in the log does. An older log is upgraded to
    /// it, if this program supports it.
    pub rules_max: u32,
    /// When an append counts as durable.
    pub sync: SyncPolicy,
    /// An existing directory on another device, to which opening moves the log.
    pub wal_dir: Option<PathBuf>,
    /// Size to which a file of the log is preallocated.
    pub wal_segment_bytes: u64,
    /// Maximum bytes of accepted but unanswered appends; further appends wait.
    pub in_flight_bytes_max: usize,
    /// Memory for all caches together: recent records, events and index blocks. At least 16 MiB is used.
    pub cache_bytes_max: u64,
    /// Bytes of log between checkpoints; roughly the maximum that is replayed at startup. At most a fifth of
    /// `cache_bytes_max` takes effect.
    pub checkpoint_wal_bytes: u64,
    /// Age at which a checkpoint is taken if anything was written.
    pub checkpoint_interval: Duration,
    /// Number of partitions with which a category's topic is created; Kafka consumers can divide them among themselves.
    pub default_partitions: u32,
}

/// How the server connects the engine to its object-store tier.
#[derive(Clone, Debug)]
pub struct TierConnection {
    /// The data directory, including the segments that are only in the bucket.
    pub disk: Arc<dyn Disk>,
    /// How far the log is uploaded to the bucket. The shard keeps the later entries for that upload.
    pub archived: ArchivedLog,
    /// What a scavenge, which removes deleted events from the disk, reports about the copies in the bucket.
    pub copies: String,
}

const MIB: u64 = 1024 * 1024;
/// A member has one shard 0, but can have many replicas of data shards. Their WAL files and memtables cannot be resized
/// while they run, so they are always this many times smaller than those of shard 0.
const REPLICA_DIVISOR: u64 = 8;

impl Default for Options {
    fn default() -> Self {
        Self {
            node_id: 1,
            rules_max: RulesVersion::LATEST.0,
            sync: SyncPolicy::Always,
            wal_dir: None,
            wal_segment_bytes: 64 * MIB,
            in_flight_bytes_max: 64 * MIB as usize,
            cache_bytes_max: 240 * MIB,
            checkpoint_wal_bytes: 48 * MIB,
            checkpoint_interval: Duration::from_secs(60),
            default_partitions: 1,
        }
    }
}

impl Options {
    pub(crate) fn storage(&self, shard: ShardId, cache: BlockCache) -> StorageOptions {
        let segment_bytes = self.wal_segment_bytes;
        let mut wal = daybook_wal::Options { segment_bytes, sync: self.sync, ..Default::default() };
        let mut kv = daybook_kv::Options { cache, ..Default::default() };
        kv.memtable_bytes_max = kv.memtable_bytes_max.min(self.budget().memtable_bytes);

        if shard != crate::SHARD {
            wal.segment_bytes = (segment_bytes / REPLICA_DIVISOR).max(segment_bytes.min(MIB));
            wal.first_segment_bytes /= REPLICA_DIVISOR;
            // A *spare* is the next WAL file, which is filled with zeros in advance. Under equal load, all replicas
            // would fill theirs at the same time, and delay each other's fsyncs.
            wal.spare_segments_max = 0;
            kv.memtable_bytes_max /= REPLICA_DIVISOR;
        }
        StorageOptions { wal, kv }
    }

    /// Divides `cache_bytes_max` among the caches.
    pub(crate) fn budget(&self) -> CacheBudget {
        CacheBudget::of(self.cache_bytes_max.max(16 * MIB))
    }

    pub(crate) fn shard(&self, shard: ShardId) -> ShardOptions {
        ShardOptions {
            node: NodeId(self.node_id),
            shard,
            in_flight_bytes_max: self.in_flight_bytes_max,
            // The *tails* are the records that stay in memory until they are written to segments. During a checkpoint,
            // they can grow to three times this size.
            checkpoint_wal_bytes: self.checkpoint_wal_bytes.min(self.budget().tail_bytes / 3),
            checkpoint_interval: self.checkpoint_interval,
        }
    }

    pub(crate) fn store(&self) -> daybook_event_store::Options {
        let default_partitions = i32::try_from(self.default_partitions).unwrap_or(i32::MAX);
        daybook_event_store::Options { default_partitions, cache_bytes_max: self.budget().event_bytes }
    }
}
