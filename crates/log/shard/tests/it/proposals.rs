//! Forwarding, replicas and acknowledgement stages.

use std::time::Duration;

use daybook_command::{Acknowledged, ProposeError, Stage, Terms};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::group::{Group, MS, SECOND};

#[tokio::test(start_paused = true)]
async fn each_caller_gets_its_own_outcome_and_can_read_it_even_if_messages_are_repeated() {
    let group = &Group::of(3).await;
    group.network.lock().duplicates = true;
    let write = async |writer: u8| {
        let node = usize::from(writer % 3);
        for value in writer * 10..writer * 10 + 10 {
            let position = group.write(node, value).await.unwrap();
            assert_eq!(group.values(node)[position as usize], value);
        }
    };
    join_all((0..12).map(write)).await;
    sleep(SECOND).await;
    assert_eq!(group.values(0).len(), 120);
}

#[tokio::test(start_paused = true)]
async fn fenced_proposals_are_not_forwarded_and_others_wait_for_a_limited_time() {
    let group = Group::of(3).await;
    let fenced = Terms { term: Some(group.status(0).term), ..Terms::default() };
    assert_eq!(group.submit(1, 99, fenced).await.await, Err(ProposeError::NotLeader));
    group.isolate(1);
    assert_eq!(group.write(1, 99).await, Err(ProposeError::Unknown));
    assert_eq!(timeout(11 * SECOND, group.write(1, 99)).await, Ok(Err(ProposeError::NotLeader)));
    group.heal();
    group.write_all(1, 0..1).await;
}

#[tokio::test(start_paused = true)]
async fn an_answer_can_wait_for_more_replicas_than_the_quorum() {
    let mut group = Group::of(3).await;
    group.add_learner().await;
    let all = Terms { replicas: 3, ..Terms::default() };
    for node in [0, 1] {
        *group.nodes[2].sync_time.lock() = Duration::MAX;
        let mut pending = group.submit(node, 0, all).await;
        assert!(timeout(SECOND, &mut pending).await.is_err());
        group.write(0, 0).await.expect("other proposals do not wait");
        *group.nodes[2].sync_time.lock() = MS;
        timeout(20 * MS, pending).await.unwrap().unwrap();
    }
    group.isolate(2);
    assert_eq!(group.submit(0, 0, all).await.await, Err(ProposeError::Unknown));
}

#[tokio::test(start_paused = true)]
async fn a_killed_single_node_keeps_what_was_written_but_not_what_was_only_accepted() {
    for (stage, kept) in [(Stage::Accepted, 0), (Stage::Written, 1)] {
        let mut group = Group::of(1).await;
        *group.nodes[0].sync_time.lock() = Duration::MAX;
        let mut pending =
            group.submit(0, 0, Terms { reports_written: stage == Stage::Written, ..Terms::default() }).await;
        assert_eq!(pending.reached(stage).await, Ok(Acknowledged::Early(stage)));
        group.kill(0).await;
        *group.nodes[0].sync_time.lock() = MS;
        group.start(0).await;
        assert_eq!(group.values(0).len(), kept);
    }
}

#[tokio::test(start_paused = true)]
async fn durable_and_later_stages_survive_the_loss_of_the_leader_and_of_all_power() {
    for stage in [Stage::Durable, Stage::Replicated, Stage::Committed, Stage::Applied] {
        let mut group = Group::of(3).await;
        group.submit(0, 0, Terms::default()).await.reached(stage).await.unwrap();
        for node in 0..3 {
            group.cut_power(node).await;
        }
        group.start(1).await;
        group.start(2).await;
        group.agree_on(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_command_stops_the_member_with_advice() {
    let mut group = Group::of(1).await;
    group.add_learner().await;
    group.write_all(0, 0..1).await;
    group.agree_on(1).await;
    let mut message = group.network.lock().captured.to_vec();
    // The tag precedes the length of the command and the length of its text.
    let text = message.windows(100).position(|bytes| bytes == [b' '; 100]).unwrap();
    message[text - 9] = 255;
    group.shard(1).inbound().deliver(message.into()).unwrap();
    group
        .until("it fails", || group.status(1).failure.is_some_and(|cause| cause.contains("upgrade this member")))
        .await;
}

#[tokio::test(start_paused = true)]
async fn the_next_entry_reports_a_commit_and_the_last_one_is_reported_before_a_heartbeat() {
    let group = Group::of(3).await;
    tokio::time::sleep(SECOND).await;
    let before = group.network.lock().appends;
    group.write_all(0, 0..50).await;
    tokio::time::sleep(10 * MS).await;
    assert_eq!([1, 2].map(|node| group.values(node).len()), [50, 50]);
    let appends = group.network.lock().appends - before;
    assert!(appends < 2 * 55, "{appends}");
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_apply_fails_the_shard_and_names_the_entry() {
    let mut group = Group::of(1).await;
    let lsn = group.submit(0, 0, Terms::default()).await.await.unwrap().lsn.next();

    group.nodes[0].state.lock().has_bug = true;
    group.write(0, 1).await.unwrap_err();
    group.until("it fails", || group.status(0).has_crashed).await;

    let cause = group.status(0).failure.unwrap();
    assert!([&format!("LSN {lsn} "), "delete_group", "planted"].iter().all(|part| cause.contains(part)), "{cause}");

    group.nodes[0].state.lock().has_bug = false;
    group.stop(0).await;
    group.start(0).await;
    group.agree_on(2).await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_a_checkpoint_fails_the_shard() {
    let group = Group::of(1).await;
    group.write_all(0, 0..1).await;

    group.nodes[0].state.lock().has_bug = true;
    group.control(0).checkpoint().await.unwrap_err();
    group.until("it fails", || group.status(0).has_crashed).await;
}
