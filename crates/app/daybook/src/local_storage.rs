//! Gives scavenges and erasures access to the files of a running shard.
//!
//! A *scavenge* removes deleted events from the disk, and an *erasure* the records of a person. Both must also reach
//! the copies in the write-ahead log and the index store. Their code is in a lower layer, which knows only the trait
//! `LocalStorage`. This file implements it: it writes a checkpoint, replaces those files, and lists what still holds
//! old ones.
//!
//! The *index store* is the key-value store in which a checkpoint saves all state other than records. A *shard* is one
//! replicated log with its files: shard 0, which every node has, or this node's *replica* of a *data shard*, which
//! stores the records of some partitions. A *fold* is a stored state that an embedding program computes from events.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use daybook_command::Command;
use daybook_handle::ShardHandle;
use daybook_kv::Store;
use daybook_shard::snapshot::{PINS_DIR, Pins};
use daybook_shard::{ShardControl, Storage};
use daybook_upkeep::rewrite::LocalStorage;
use daybook_wal::Wal;
use daybook_world::{Disk, RealDisk};
use tokio::runtime::Handle;

use crate::fold::FOLDS_DIR;
use crate::install_snapshot::incoming_snapshot_dir;

/// Begins the name of a directory, in the data directory, in which a repair keeps damaged files.
pub const DAMAGED_PREFIX: &str = "damaged-";
/// The file in the directory of a shard that records the last erasure that is done there.
pub(crate) const ERASED_FILE: &str = "erased";

/// The files of shard 0 or of a replica.
#[derive(Clone, Debug)]
pub struct EngineStorage {
    pub shard: ShardHandle,
    pub control: ShardControl,
    /// Weak, so that a remaining handle of the event store does not keep the log open.
    pub wal: Weak<Wal>,
    pub index: Weak<Store>,
    /// The checkpoints that running backups and transfers keep readable, by hard links to the old files.
    pub pins: Pins,
    pub data: PathBuf,
    /// Describes the copies in the bucket, if there is one.
    pub in_bucket: Option<String>,
    /// The WAL allows one erasure at a time.
    pub erasing_log: Arc<Mutex<()>>,
}

impl EngineStorage {
    fn shard_dir(&self) -> PathBuf {
        self.data.join(Storage::shard_dir(self.shard.id()))
    }

    fn names(&self) -> impl Iterator<Item = String> {
        let entries = std::fs::read_dir(&self.data).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok())
    }
}

impl LocalStorage for EngineStorage {
    fn checkpoint(&self, runtime: &Handle) -> Result<(), String> {
        // A follower must know all deletions that were acknowledged before the scavenge began.
        runtime.block_on(self.shard.read_barrier()).map_err(text)?;
        runtime.block_on(self.control.checkpoint()).map(drop).map_err(text)
    }

    fn erase_log(&self, runtime: &Handle) -> Result<(), String> {
        let _turn = self.erasing_log.lock().unwrap_or_else(PoisonError::into_inner);
        let wal = || self.wal.upgrade().ok_or("the log is closed");
        wal()?.begin_erasure().map_err(text)?;
        // The WAL has begun a new file. Once an entry in that file is applied, a checkpoint covers all earlier files,
        // so that they can be removed. An empty proposal provides that entry.
        runtime.block_on(self.shard.propose_all::<Command>(Vec::new())).map_err(text)?;
        runtime.block_on(self.control.purge_log()).map_err(text)?;
        if self.shard.follows_bucket() {
            // No entry was written, so the log may have been purged to its end before.
            wal()?.repeat_purge().map_err(text)?;
        }
        match wal()?.finish_erasure().map_err(text)? {
            true => Ok(()),
            false => Err("old files of the write-ahead log were not removed; see the server's log".to_owned()),
        }
    }

    fn rewrite_index(&self, worked: &mut dyn FnMut(u64) -> bool) -> Result<bool, String> {
        let index = self.index.upgrade().ok_or("the index store is closed")?;
        if RealDisk::open(&self.data).map_err(text)?.bytes_free().map_err(text)? < index.rewrite_bytes() {
            return Ok(false);
        }

        index.rewrite(worked).map(|()| true).map_err(text)
    }

    fn remove_old_index(&self) -> bool {
        self.index.upgrade().is_some_and(|index| index.remove_old_files())
    }

    fn pinned(&self) -> Vec<PathBuf> {
        std::fs::read_dir(self.shard_dir().join(PINS_DIR))
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .collect()
    }

    fn left_over(&self) -> Vec<String> {
        let incoming = incoming_snapshot_dir(&self.data, self.shard.id());
        let is_main = !self.shard.is_data_shard();
        self.names().filter(|name| incoming.ends_with(name) || (is_main && name.starts_with(DAMAGED_PREFIX))).collect()
    }

    fn erased_file(&self) -> PathBuf {
        self.shard_dir().join(ERASED_FILE)
    }

    fn copies(&self) -> Vec<String> {
        let damaged = self.names().filter(|name| name.starts_with(DAMAGED_PREFIX));
        let pinned = (self.pins.count() > 0)
            .then(|| "in a running backup or transfer: the old segments and index store".to_owned());
        let has_folds = self.shard_dir().join(FOLDS_DIR).exists();
        let folds =
            has_folds.then(|| "in the files of folds: states derived from the events; use daybook erase".to_owned());
        damaged
            .map(|name| format!("in {name}: the files that a repair replaced, until you delete them"))
            .chain(pinned)
            .chain(folds)
            .chain(self.in_bucket.clone())
            .collect()
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
