//! The time of entries never decreases, even if the clock is set back while the shard is stopped.

use std::path::Path;
use std::sync::Arc;

use daybook_command::AllocateProducerId;
use daybook_handle::ShardHandle;
use daybook_sim::history::Journal;
use daybook_types::{ShardId, TimestampMs};
use daybook_world::Clock;

use crate::history::upgrade::{open, start_with_clock};

#[tokio::test]
async fn time_continues_from_the_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run(dir.path(), 5000, 1).await, [TimestampMs(5000)]);
    assert_eq!(run(dir.path(), 1000, 0).await, [], "nothing is replayed");
    assert_eq!(run(dir.path(), 1000, 1).await, [TimestampMs(5000)]);
    assert_eq!(run(dir.path(), 6000, 1).await, [TimestampMs(6000)]);
}

#[tokio::test]
async fn time_continues_from_the_last_replayed_entry() {
    let dir = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let (storage, state) = open(dir.path());
    let handle = ShardHandle::read_only(ShardId(0), state.derived(), Arc::clone(&storage.files));
    let shard = start_with_clock(storage, state, FixedClock(5000)).await.unwrap();
    handle.connected(shard.sender(), shard.status()).propose(AllocateProducerId).await.unwrap();

    // A stop takes a checkpoint, so only a copy from before it must replay the entry.
    let copied = std::process::Command::new("cp").arg("-R").arg(dir.path().join(".")).arg(copy.path()).status();
    assert!(copied.unwrap().success());
    shard.stop().await;

    let times = run(copy.path(), 1, 1).await;
    let [.., replayed, new] = times[..] else { panic!("{times:?}") };
    assert!(replayed > TimestampMs(1));
    assert_eq!(new, replayed);
}

/// Starts the shard, writes `entries` entries and stops. Returns the times of all entries that this run applied.
async fn run(root: &Path, now_ms: i64, entries: usize) -> Vec<TimestampMs> {
    let journal = Journal::default();
    let (storage, state) = open(root);
    let handle = ShardHandle::read_only(ShardId(0), state.derived(), Arc::clone(&storage.files));
    let shard = start_with_clock(storage, journal.over(state), FixedClock(now_ms)).await.unwrap();
    let handle = handle.connected(shard.sender(), shard.status());
    for _ in 0..entries {
        handle.propose(AllocateProducerId).await.unwrap();
    }
    shard.stop().await;
    journal.times()
}

#[derive(Debug)]
struct FixedClock(i64);

impl Clock for FixedClock {
    fn now_ms(&self) -> i64 {
        self.0
    }
}
