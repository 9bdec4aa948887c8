//! Opens one shard of a data directory: shard 0, or a replica of a data shard.
//!
//! It opens the shard's write-ahead log, index store and segments, restores its state from the last checkpoint, and
//! starts its thread. Shard 0 has one budget for memory, and all replicas divide a second one among them.
//!
//! *Shard 0* is the Raft group of all members, which has the metadata and assigns all offsets. A *data shard* is a
//! further Raft group, which stores the records of some partitions. The *index store* is the key-value store in which a
//! checkpoint saves all state other than records.

use std::sync::{Arc, Weak};
use std::time::Duration;

use daybook_handle::ShardHandle;
use daybook_kv::{BlockCache, Store};
use daybook_segment::PartitionStore;
use daybook_shard::snapshot::Pins;
use daybook_shard::{BudgetShare, ClusterOptions, DiskSpace, Shard, Storage};
use daybook_state::apply::ShardState;
use daybook_types::ShardId;
use daybook_wal::Wal;
use daybook_world::{Disk, RealClock, RealDisk};
use tokio::task::spawn_blocking;

use crate::data_dir::{DataDir, SHARD};
use crate::error::OpenError;
use crate::options::{Options, TierConnection};

const RELEASE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The limits of shard 0, or those of all replicas together. Clones share them.
#[derive(Clone, Debug)]
pub struct ShardBudget {
    pub share: BudgetShare,
    options: Options,
    blocks: BlockCache,
}

/// A running shard without services.
#[derive(Debug)]
pub struct OpenShard {
    pub shard: Shard,
    pub handle: ShardHandle,
    /// Keeps checkpoints readable for backups and for other members.
    pub pins: Pins,
    pub stores: ShardStores,
}

/// Keeps the files of a shard open, so that it can be the one that closes them.
#[derive(Debug)]
pub struct ShardStores {
    files: Arc<PartitionStore>,
    wal: Arc<Wal>,
    index: Arc<Store>,
}

impl ShardBudget {
    pub fn new(options: Options) -> Self {
        Self { share: BudgetShare::default(), blocks: BlockCache::new(options.budget().block_bytes), options }
    }

    /// Call again after the number of shards has changed.
    pub fn limit_caches(&self, shard: &ShardHandle) {
        shard.files().limit_index_cache(self.share.of(self.options.budget().segment_index_bytes));
    }
}

impl OpenShard {
    /// Recovers the files of the shard `id`, or creates them, and starts it as in [`Shard::start_member`].
    pub async fn open(
        data: &Arc<DataDir>,
        id: ShardId,
        budget: &ShardBudget,
        cluster: ClusterOptions,
        tier: Option<&TierConnection>,
    ) -> Result<Self, OpenError> {
        let tiered_disk = tier.map(|tier| Arc::clone(&tier.disk));
        let opening = {
            let data = Arc::clone(data);
            let budget = budget.clone();
            let disk = tiered_disk.clone();
            let span = tracing::Span::current();
            spawn_blocking(move || span.in_scope(|| open_storage(&data, id, &budget, disk)))
        };
        let (mut storage, state) =
            opening.await.map_err(|error| OpenError::OpenInterrupted { cause: error.to_string() })??;
        storage.archived = tier.map(|tier| tier.archived.clone()).unwrap_or_default();

        let Storage { files, wal, kv, .. } = &storage;
        let stores = ShardStores { files: Arc::clone(files), wal: Arc::clone(wal), index: Arc::clone(kv) };
        let pins = Pins::new(&data.path.join(Storage::shard_dir(id)), kv).with_tier(tiered_disk).reporting_to(files);
        // The handle is made before the shard takes ownership of the state. It can propose once it is `connected`
        // below.
        let handle = ShardHandle::read_only(id, state.derived(), Arc::clone(files));
        budget.limit_caches(&handle);

        let options = Options { node_id: data.node_id, ..budget.options.clone() }.shard(id);
        let cluster = ClusterOptions { share: budget.share.clone(), ..cluster };
        let shard = Shard::start_member(storage, state, Arc::new(RealClock), options, cluster).await?;
        let handle =
            handle.connected(shard.sender(), shard.status()).running_on(shard.runtime()).with_clock(shard.clock());
        Ok(Self { shard, handle, pins, stores })
    }
}

impl ShardStores {
    pub fn wal(&self) -> Weak<Wal> {
        Arc::downgrade(&self.wal)
    }

    pub fn index(&self) -> Weak<Store> {
        Arc::downgrade(&self.index)
    }

    /// Waits until the shard has stopped and all its handles are dropped. Its files may then be replaced or opened again.
    pub async fn close(self) {
        drop_last(self.wal).await;
        drop_last(self.files).await;
        drop_last(self.index).await;
    }
}

async fn drop_last<T: Send + Sync + 'static>(mut shared: Arc<T>) {
    loop {
        match Arc::try_unwrap(shared) {
            Ok(last) => return spawn_blocking(move || drop(last)).await.unwrap_or(()),
            Err(in_use) => shared = in_use,
        }
        tokio::time::sleep(RELEASE_CHECK_INTERVAL).await;
    }
}

/// Restores the checkpoint first, so that unsupported rules are refused before recovery changes the WAL and the partition files.
pub(crate) fn open_storage(
    data: &DataDir,
    id: ShardId,
    budget: &ShardBudget,
    tiered_disk: Option<Arc<dyn Disk>>,
) -> Result<(Storage, ShardState), OpenError> {
    let dir = Storage::shard_dir(id);
    let options = budget.options.storage(id, budget.blocks.clone());
    let path = || data.path.join(&dir);
    let cannot_open = |source| OpenError::Storage { path: path(), source };
    let disk: Arc<dyn Disk> = match tiered_disk {
        Some(disk) => disk,
        None => Arc::new(RealDisk::open(&data.path)?),
    };

    // Only shard 0 keeps a reserve file, which holds the space for the next checkpoint against other programs.
    let space = match id {
        SHARD => DiskSpace::with_reserve(&disk, &dir, data.pending.new_part())?,
        _ => DiskSpace::new(&disk, &dir, data.pending.new_part()),
    };
    // A crash can have interrupted the replacement of this shard's files by a snapshot from another member.
    data.complete_installation(id)?;

    let kv = Arc::new(Storage::open_index(&disk, &data.path, &dir, options.kv).map_err(cannot_open)?);
    let state = ShardState::restore(&kv).map_err(|source| OpenError::Checkpoint { path: path(), source })?;

    if let Some(device) = &budget.options.wal_dir {
        data.move_wal(id, device)?;
    }
    let mut storage = Storage::with_index(&disk, &dir, kv, &options.wal).map_err(cannot_open)?;
    storage.space = space;
    Ok((storage, state))
}
