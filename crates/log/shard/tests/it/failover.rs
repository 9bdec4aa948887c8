//! Changes of the leader. All durations are on the paused clock, so they do not depend on the machine.

use std::io::ErrorKind;
use std::time::Duration;

use daybook_command::{ProposeError, Terms};
use daybook_shard::ControlError;
use daybook_test_harness::disk::FaultPoint;
use tokio::time::{Instant, sleep, timeout};

use crate::group::{Group, MS, SECOND, id};

#[tokio::test(start_paused = true)]
async fn a_minority_can_fail_and_return() {
    for voters in [3, 5] {
        let mut group = Group::of(voters).await;
        group.write_all(0, 0..10).await;
        let mut failed = Vec::new();
        for _ in 0..voters / 2 {
            let leader = group.leader().await;
            group.cut_power(leader).await;
            failed.push(leader);
        }
        let leader = group.leader().await;
        assert_eq!(group.values(leader).len(), 10, "leadership is published after the earlier terms are applied");
        group.write_all(leader, 10..20).await;
        assert!(group.nodes[leader].state.lock().times.is_sorted(), "the new leader's clock is behind");
        for node in failed {
            group.start(node).await;
            assert!(!group.status(node).caught_up, "a follower starts without waiting for a leader");
            group.until("it catches up", || group.status(node).caught_up).await;
            assert_eq!(group.values(node).len(), 20);
        }
        group.agree_on(20).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_before_the_election_timeout() {
    let mut group = Group::of(3).await;
    group.kill(0).await;
    assert_eq!(timeout(500 * MS, group.write(1, 0)).await, Ok(Ok(0)));
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_answers_unknown_and_its_entry_may_survive() {
    let group = Group::of(3).await;
    group.network.lock().cut.extend([(1, 0), (2, 0)]);
    assert_eq!(timeout(2 * SECOND, group.write(0, 0)).await, Ok(Err(ProposeError::Unknown)));
    assert_eq!(group.status(0).leadership, None);
    group.write_all(group.leader().await, 1..2).await;
    group.heal();
    group.agree_on(2).await;
}

#[tokio::test(start_paused = true)]
async fn the_entries_of_an_isolated_leader_are_replaced() {
    let group = Group::of(3).await;
    group.isolate(0);
    assert_eq!(group.write(0, 99).await, Err(ProposeError::Unknown));
    group.write_all(group.leader().await, 0..3).await;
    group.heal();
    group.agree_on(3).await;
}

#[tokio::test(start_paused = true)]
async fn one_member_that_loses_the_leader_does_not_depose_it() {
    let group = Group::of(3).await;
    let before = group.status(0).leadership;
    group.network.lock().cut.insert((0, 2));
    sleep(5 * MS).await;
    group.shard(2).inbound().disconnected(id(0));
    sleep(20 * SECOND).await;
    assert_eq!(group.status(2).leader, None);
    group.heal();
    group.write_all(2, 0..1).await;
    assert_eq!(group.status(0).leadership, before);
}

#[tokio::test(start_paused = true)]
async fn a_round_trip_longer_than_the_heartbeat_interval_causes_no_election() {
    let group = Group::of(3).await;
    let before = group.status(0).leadership;
    group.network.lock().delay = 150 * MS;
    sleep(10 * SECOND).await;
    assert_eq!(group.status(0).leadership, before);
}

#[tokio::test(start_paused = true)]
async fn transfers_under_load_fail_no_write_and_keep_the_order() {
    let group = Group::of(3).await;
    let write = async {
        let mut all = Vec::new();
        for value in 0..250 {
            all.push(group.submit(1, value, Terms::default()).await);
            sleep(MS).await;
        }
        for (value, pending) in (0..).zip(all) {
            assert_eq!(pending.await.unwrap().answer, value);
        }
    };
    let transfer = async {
        for to in [1, 2, 0, 2, 1, 0] {
            sleep(20 * MS).await;
            group.control(group.leader().await).transfer_leadership(Some(id(to))).await.unwrap();
            assert_eq!(group.leader().await, to);
        }
    };
    tokio::join!(write, transfer);
    group.agree_on(250).await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_dead_member_is_refused_and_the_term_continues() {
    let mut group = Group::of(3).await;
    let before = group.status(0).leadership;
    group.cut_power(1).await;
    sleep(5 * MS).await;
    assert!(matches!(group.control(0).transfer_leadership(Some(id(1))).await, Err(ControlError::Refused { .. })));
    group.write_all(0, 0..1).await;
    assert_eq!(group.status(0).leadership, before);
}

#[tokio::test(start_paused = true)]
async fn an_orderly_stop_hands_over_and_does_not_wait_long_for_stopped_members() {
    let mut group = Group::of(3).await;
    let began = Instant::now();
    group.stop(0).await;
    group.write_all(2, 0..1).await;
    assert!(began.elapsed() < 90 * MS);
    let stops = group.nodes.iter_mut().filter_map(|node| Some(node.shard.take()?.stop()));
    timeout(2 * SECOND, futures::future::join_all(stops)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_fails_is_replaced() {
    let group = Group::of(3).await;
    group.nodes[0].disk.fail_after(FaultPoint::Write, 0, ErrorKind::Other);
    assert_eq!(group.write(0, 99).await, Err(ProposeError::Unknown));
    assert!(matches!(group.write(0, 99).await, Err(ProposeError::Poisoned { .. })));
    assert_ne!(timeout(SECOND, group.leader()).await.unwrap(), 0);
    group.write_all(1, 0..1).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_fsync_hangs_replicates_meanwhile_and_hands_over() {
    let group = Group::of(3).await;
    *group.nodes[0].sync_time.lock() = Duration::MAX;
    let syncs = group.nodes[0].disk.syncs();
    timeout(20 * MS, group.write_all(0, 0..1)).await.unwrap();
    assert_eq!(group.nodes[0].disk.syncs(), syncs);
    group.until("another member leads", || group.leading() > Some(0)).await;
    group.write_all(1, 1..2).await;
    *group.nodes[0].sync_time.lock() = MS;
    group.agree_on(2).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_slow_disk_hands_over() {
    let group = Group::of(3).await;
    *group.nodes[0].sync_time.lock() = 800 * MS;
    for value in 0..250 {
        group.write_all(1, value..value + 1).await;
        sleep(280 * MS).await;
        assert!(value > 150 || group.leading() == Some(0));
    }
    assert_ne!(group.leader().await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_same_seeds_give_the_same_history() {
    let mut histories = Vec::new();
    for _ in 0..2 {
        let began = Instant::now();
        let mut group = Group::of(5).await;
        let mut history = Vec::new();
        for _ in 0..4 {
            let old = group.leader().await;
            group.cut_power(old).await;
            history.push((group.leader().await, began.elapsed()));
            group.start(old).await;
        }
        histories.push(history);
    }
    assert_eq!(histories[0], histories[1]);
}

#[tokio::test(start_paused = true)]
async fn one_slow_fsync_on_all_members_does_not_end_the_term() {
    let group = Group::of(3).await;
    let before = group.status(0).leadership;
    group.nodes.iter().for_each(|node| *node.sync_time.lock() = 3 * SECOND);
    group.write_all(0, 0..1).await;
    sleep(SECOND).await;
    assert_eq!(group.status(0).leadership, before);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_never_waits_for_a_heartbeat() {
    let mut group = Group::of(3).await;
    for value in 0..6 {
        let leader = group.leader().await;
        let began = Instant::now();
        group.stop(leader).await;
        group.write_all((leader + 1) % 3, value..value + 1).await;
        assert!(began.elapsed() < 90 * MS);
        group.start(leader).await;
        sleep(3 * SECOND + 17 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_message_of_a_replaced_leader_is_not_taken_for_lost_writes() {
    let group = Group::of(3).await;
    group.isolate(1);
    let term = group.status(1).term.0;
    let long = |value: u64| value.to_be_bytes().to_vec();
    for (from, term, previous) in [(0, term + 2, vec![0]), (2, term + 1, [vec![1], long(term + 1), long(1)].concat())] {
        let header =
            [vec![1], long(id(from).to_u64()), vec![0, 0, 0, 1, b'0' + from as u8], long(id(1).to_u64()), long(0)];
        let heartbeat = [header.concat(), vec![1], long(0), long(term), previous, vec![0; 5]].concat();
        group.shard(1).inbound().deliver(heartbeat.into()).unwrap();
        sleep(200 * MS).await;
    }
    assert_eq!((group.status(1).term.0, group.status(1).failure), (term + 2, None));
}
