//! Checkpoints of followers, the log that is kept for them, and continuing from another member's checkpoint.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::{DeleteGroup, ProposeError, Terms};
use daybook_shard::Storage;
use daybook_test_harness::disk::FaultDisk;
use daybook_types::{GroupId, Lsn};
use daybook_wal::{SyncPolicy, UNSYNCED_BYTES_MAX};
use daybook_world::{Disk, RealDisk};
use tokio::time::{sleep, timeout};

use crate::group::{Group, MS, SECOND, id};

async fn keeping_50_entries() -> Group {
    Group::with(3, |group| {
        group.options.log_keep_bytes = 56 << 10;
        group.checkpoint_wal_bytes = 4 << 10;
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_follower_needs_a_snapshot_only_beyond_the_kept_bytes() {
    let mut group = keeping_50_entries().await;
    group.stop(2).await;
    group.write_all(0, 0..30).await;
    assert!(group.status(1).checkpoint > Lsn(20), "followers write checkpoints");
    group.start(2).await;
    group.agree_on(30).await;

    group.stop(2).await;
    group.until("it is missed", || !group.status(0).members[2].in_sync).await;
    group.write_all(0, 30..130).await;
    group.start(2).await;
    group.install_snapshot(2).await;
    group.write_all(2, 130..140).await;
    group.agree_on(140).await;
}

#[tokio::test(start_paused = true)]
async fn a_hold_keeps_more_of_the_log_but_not_all() {
    for (end, is_kept) in [(150, true), (250, false)] {
        let mut group = keeping_50_entries().await;
        let _hold = group.control(0).hold_log();
        group.stop(2).await;
        group.until("it is missed", || !group.status(0).members[2].in_sync).await;
        group.write_all(0, 0..end).await;
        group.start(2).await;
        if !is_kept {
            group.install_snapshot(2).await;
        }
        group.agree_on(end).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_node_keeps_no_log_so_a_new_member_begins_with_a_snapshot() {
    let mut group = Group::of(1).await;
    group.write_all(0, 0..5).await;
    group.control(0).checkpoint().await.unwrap();
    group.add_learner().await;
    group.until("a snapshot is needed", || group.status(1).snapshot_needed.is_some()).await;
    assert_eq!(group.write(1, 99).await, Err(ProposeError::NotLeader));
    group.install_snapshot(1).await;
    group.write_all(1, 5..6).await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_a_wholly_purged_log_replaces_a_conflicting_tail() {
    let mut group = Group::of(3).await;
    group.isolate(0);
    let _first = group.submit(0, 98, Terms::default()).await;
    sleep(MS).await;
    assert_eq!(group.write(0, 99).await, Err(ProposeError::Unknown));
    let leader = group.leader().await;
    group.write_all(leader, 0..1).await;
    group.control(leader).purge_log().await.unwrap();
    group.heal();
    group.install_snapshot(0).await;
    group.write_all(0, 1..3).await;
    group.agree_on(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_without_a_log_can_start_a_new_group() {
    let mut group = Group::of(3).await;
    group.write_all(1, 0..3).await;
    let term = group.status(1).term;
    group.stop(1).await;
    group.isolate(1);
    group.nodes[1].disk = FaultDisk::new();
    Storage::make_sole_voter(&group.nodes[1].kv, id(1)).unwrap();
    group.start(1).await;
    assert!(group.status(1).leadership.unwrap().term > term);
    group.write_all(1, 3..4).await;
}

/// On real threads, so that a checkpoint can block. With one voter, no delay can cause an election.
#[tokio::test]
async fn a_follower_takes_no_more_entries_while_its_checkpoint_is_far_behind() {
    let mut group = Group::with(1, |group| {
        group.has_threads = true;
        group.checkpoint_wal_bytes = 4 << 10;
    })
    .await;
    group.add_learner().await;
    group.until("it is in sync", || group.status(0).members[1].in_sync).await;
    let (release, gate) = tokio::sync::oneshot::channel();
    group.nodes[1].state.lock().checkpoint_gate = Some(gate);
    group.write_all(0, 0..8).await;
    group.until("its checkpoint begins", || group.nodes[1].state.lock().checkpoint_gate.is_none()).await;
    for value in 8..32 {
        group.write_all(0, value..value + 1).await;
        let is_handled = || group.values(1).len() > value.into() || !group.status(0).members[1].in_sync;
        group.until("it has the entry or falls behind", is_handled).await;
    }
    assert!(group.values(1).len() < 32);
    drop(release);
    group.agree_on(32).await;
    group.stop(1).await;
    group.stop(0).await;
}

#[tokio::test(start_paused = true)]
async fn proposals_wait_before_unsynced_bytes_would_block_the_thread() {
    const ENTRY_BYTES: usize = 8 << 20;
    let dir = tempfile::TempDir::new().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).unwrap());
    let mut group = Group::with(1, |group| {
        group.sync = SyncPolicy::Os;
        group.real_disk = Some(disk);
    })
    .await;
    group.add_learner().await;
    group.kill(1).await;
    *group.nodes[0].sync_time.lock() = Duration::MAX;
    let large = DeleteGroup { group: GroupId("0".repeat(ENTRY_BYTES).into()) };
    let sender = group.shard(0).sender();
    for _ in 0..UNSYNCED_BYTES_MAX as usize / ENTRY_BYTES {
        let mut pending = sender.send(vec![large.clone().into()], None, Some).await.unwrap();
        if timeout(SECOND, &mut pending).await.is_err() {
            *group.nodes[0].sync_time.lock() = MS;
            pending.await.unwrap();
            return;
        }
    }
    panic!("no proposal had to wait");
}
