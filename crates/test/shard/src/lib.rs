//! A real shard in a temporary directory, for the tests of all layers above the log.

mod replica;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use daybook_handle::{ShardHandle, Shards};
use daybook_shard::{Shard, ShardOptions, Storage, StorageOptions};
use daybook_state::apply::ShardState;
use daybook_types::{NodeId, ShardId};
use daybook_world::{Clock, Disk, RealClock, RealDisk};
use tempfile::TempDir;

pub use crate::replica::TestReplica;

/// A running shard. It writes a checkpoint when it stops, and otherwise only after 64 MiB of entries.
pub struct TestShard {
    handle: ShardHandle,
    shard: Shard,
    dir: TempDir,
}

impl TestShard {
    /// Starts an empty shard.
    pub async fn start() -> Self {
        Self::start_in(tempfile::tempdir().expect("a temporary directory can be created")).await
    }

    /// Starts the shard in a directory that [`Self::stop`] returned. All handles of the earlier run must have been dropped.
    pub async fn start_in(dir: TempDir) -> Self {
        Self::open(ShardId(0), dir).await
    }

    /// Like [`Self::start_in`], with `system` as the system clock. The handle has the shard's clock, as in a server.
    pub async fn start_with_clock(dir: TempDir, system: Arc<dyn Clock>) -> Self {
        let started = Self::open_with_clock(ShardId(0), dir, system).await;
        Self { handle: started.handle.with_clock(started.shard.clock()), ..started }
    }

    async fn open(id: ShardId, dir: TempDir) -> Self {
        Self::open_with_clock(id, dir, Arc::new(RealClock)).await
    }

    async fn open_with_clock(id: ShardId, dir: TempDir, system: Arc<dyn Clock>) -> Self {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).expect("the directory opens"));
        let wal = daybook_wal::Options { segment_bytes: 4 * 1024 * 1024, ..daybook_wal::Options::default() };
        let options = StorageOptions { wal, kv: daybook_kv::Options::default() };
        let storage = Storage::open(&disk, dir.path(), &Storage::shard_dir(id), options).expect("the files open");
        let state = ShardState::restore(&storage.kv).expect("the checkpoint is readable");
        let handle = ShardHandle::read_only(id, state.derived(), Arc::clone(&storage.files));
        let options = ShardOptions {
            node: NodeId(0),
            shard: id,
            in_flight_bytes_max: 64 * 1024 * 1024,
            checkpoint_wal_bytes: 64 * 1024 * 1024,
            checkpoint_interval: Duration::from_secs(3600),
        };
        let shard = Shard::start(storage, state, system, options).await.expect("the shard starts");
        Self { handle: handle.connected(shard.sender(), shard.status()).running_on(shard.runtime()), shard, dir }
    }

    pub fn handle(&self) -> ShardHandle {
        self.handle.clone()
    }

    pub fn shards(&self) -> Shards {
        Shards::single(self.handle())
    }

    /// The temporary directory. Tests may put their own files in it.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Takes leadership away.
    pub async fn step_down(&self) {
        self.shard.step_down().await.expect("the shard runs");
    }

    /// Gives leadership back, in a new term.
    pub async fn campaign(&self) {
        self.shard.campaign().await.expect("the shard runs");
    }

    /// Moves all applied batches to files.
    pub async fn checkpoint(&self) {
        self.shard.control().checkpoint().await.expect("the shard runs");
    }

    /// Writes a last checkpoint and stops.
    pub async fn stop(self) -> TempDir {
        self.shard.stop().await;
        self.dir
    }
}

#[cfg(test)]
mod tests;
