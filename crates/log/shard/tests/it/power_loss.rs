//! With `wal.sync=os`, a member that loses power forgets entries that it has acknowledged.

use daybook_command::{Stage, Terms};
use daybook_wal::SyncPolicy;
use tokio::time::sleep;

use crate::group::{Group, SECOND};

/// The membership is in a checkpoint, so that only later entries can be lost.
async fn unsynced(voters: usize) -> Group {
    let group = Group::with(voters, |group| group.sync = SyncPolicy::Os).await;
    for node in 0..voters {
        group.control(node).checkpoint().await.unwrap();
    }
    group
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lost_power_does_not_elect_one_that_lacks_confirmed_writes() {
    let mut group = unsynced(3).await;
    group.isolate(2);
    group.write_all(0, 0..50).await;
    group.cut_power(1).await;
    group.kill(0).await;
    group.heal();
    group.start(1).await;
    sleep(45 * SECOND).await;
    assert_eq!(group.leading(), None);
    group.start(0).await;
    group.agree_on(50).await;
}

#[tokio::test(start_paused = true)]
async fn it_votes_again_when_it_has_caught_up() {
    let mut group = unsynced(3).await;
    group.write_all(0, 0..50).await;
    group.cut_power(1).await;
    group.start(1).await;
    group.until("it catches up", || group.status(1).caught_up).await;
    group.kill(0).await;
    group.write_all(1, 50..51).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_majority_lost_power_the_longest_log_wins() {
    let mut group = unsynced(3).await;
    group.write_all(0, 0..50).await;
    group.cut_power(0).await;
    group.cut_power(1).await;
    group.start(0).await;
    group.start(1).await;
    group.agree_on(50).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_applied_what_the_majority_lost_stops() {
    let mut group = unsynced(3).await;
    group.write_all(0, 0..50).await;
    group.agree_on(50).await;
    group.isolate(2);
    group.cut_power(0).await;
    group.cut_power(1).await;
    group.start(0).await;
    group.start(1).await;
    assert!(group.values(group.leader().await).len() < 50);
    group.heal();
    group.until("it fails", || group.status(2).failure.is_some_and(|cause| cause.contains("join again"))).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_members_is_not_forgotten() {
    let mut group = Group::with(3, |group| group.sync = SyncPolicy::Os).await;
    group.isolate(0);
    group.cut_power(0).await;
    group.start(0).await;
    assert_eq!((group.status(0).leadership, group.status(0).members.len()), (None, 3));
}

#[tokio::test(start_paused = true)]
async fn a_durable_write_survives_the_loss_of_all_power_and_an_applied_one_need_not() {
    for (syncs, stage) in [(true, Stage::Durable), (false, Stage::Applied)] {
        // A power failure keeps a random part of what was not fsynced.
        let mut is_always_kept = true;
        for (first, second) in [(0, 1), (0, 2), (1, 2)] {
            let mut group = unsynced(3).await;
            group.write_all(0, 0..49).await;
            assert_eq!(group.submit(1, 49, Terms { syncs, ..Terms::default() }).await.await.unwrap().stage, stage);
            for node in 0..3 {
                group.cut_power(node).await;
            }
            group.start(first).await;
            group.start(second).await;
            is_always_kept &= group.values(group.leader().await).len() == 50;
        }
        assert_eq!(is_always_kept, syncs);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_becomes_durable_with_age() {
    let mut group = unsynced(1).await;
    group.write_all(0, 0..50).await;
    sleep(5 * SECOND).await;
    group.cut_power(0).await;
    group.start(0).await;
    group.agree_on(50).await;
}
