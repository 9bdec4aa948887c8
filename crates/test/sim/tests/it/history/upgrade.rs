//! A shard does not replay a log whose rules it does not implement.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::UpgradeRules;
use daybook_command::state_machine::StateMachine;
use daybook_handle::ShardHandle;
use daybook_shard::{Shard, ShardOptions, StartShardError, Storage, StorageOptions};
use daybook_state::apply::ShardState;
use daybook_types::{NodeId, RulesVersion, ShardId, UnsupportedRules};
use daybook_world::{Clock, Disk, RealClock, RealDisk};
use tempfile::TempDir;

const SHARD: &str = "shard-0";

#[tokio::test]
async fn a_log_that_requires_newer_rules_does_not_start() {
    let dir = TempDir::new().unwrap();
    let version = RulesVersion(RulesVersion::LATEST.0 + 1);
    let (storage, state) = open(dir.path());
    let handle = ShardHandle::read_only(ShardId(0), state.derived(), Arc::clone(&storage.files));
    let shard = start(storage, state).await.unwrap();
    handle.connected(shard.sender(), shard.status()).propose(UpgradeRules { version }).await.unwrap_err();
    shard.stop().await;

    let (storage, state) = open(dir.path());
    let message = start(storage, state).await.unwrap_err().to_string();
    let expected = UnsupportedRules::Newer { found: version, supported: RulesVersion::LATEST };
    assert!(message.contains(&expected.to_string()), "{message}");
}

fn disk(root: &Path) -> Arc<dyn Disk> {
    Arc::new(RealDisk::open(root).unwrap())
}

fn wal_options() -> daybook_wal::Options {
    daybook_wal::Options { segment_bytes: 64 * 1024, spare_segments_max: 0, ..Default::default() }
}

pub fn open(root: &Path) -> (Storage, ShardState) {
    let options = StorageOptions { wal: wal_options(), kv: daybook_kv::Options::default() };
    let storage = Storage::open(&disk(root), root, Path::new(SHARD), options).unwrap();
    let state = ShardState::restore(&storage.kv).unwrap();
    (storage, state)
}

async fn start(storage: Storage, state: impl StateMachine) -> Result<Shard, StartShardError> {
    start_with_clock(storage, state, RealClock).await
}

pub async fn start_with_clock(
    storage: Storage,
    state: impl StateMachine,
    clock: impl Clock,
) -> Result<Shard, StartShardError> {
    let options = ShardOptions {
        node: NodeId(1),
        shard: ShardId(0),
        in_flight_bytes_max: 1 << 20,
        checkpoint_wal_bytes: 1 << 30,
        checkpoint_interval: Duration::from_secs(3600),
    };
    Shard::start(storage, state, Arc::new(clock), options).await
}
