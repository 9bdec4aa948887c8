//! Learners, voters and removal.

use daybook_shard::{ControlError, Role};
use tokio::time::{sleep, timeout};

use crate::group::{Group, MS, SECOND, id, member};

#[tokio::test(start_paused = true)]
async fn the_only_voter_starts_and_commits_without_its_learner() {
    let mut group = Group::of(1).await;
    group.add_learner().await;
    group.write_all(1, 0..3).await;
    group.stop(1).await;
    group.stop(0).await;
    group.start(0).await;
    assert!(group.status(0).leadership.is_some() && group.status(0).caught_up);
    group.write_all(0, 3..5).await;
    sleep(3 * SECOND).await;
    let learner = &group.status(0).members[1];
    assert!(learner.role == Role::Learner && !learner.in_sync && learner.silent_for > Some(2 * SECOND));
    group.start(1).await;
    group.until("it is in sync", || group.status(0).members[1].in_sync).await;
    group.agree_on(5).await;
}

#[tokio::test(start_paused = true)]
async fn changes_that_would_stop_the_group_are_refused() {
    let mut group = Group::of(3).await;
    assert_eq!(group.control(1).add_learner(member(9)).await, Err(ControlError::NotLeader));
    group.kill(2).await;
    group.write_all(0, 0..1).await;
    for voters in [vec![], vec![0, 1, 9], vec![0, 2]] {
        let result = group.control(0).set_voters(voters.into_iter().map(id).collect()).await;
        assert!(matches!(result, Err(ControlError::Refused { .. })), "{result:?}");
    }
    for _ in 0..2 {
        group.control(0).remove(id(2)).await.unwrap();
    }
    let before = group.status(0).leadership;
    group.start(2).await;
    sleep(10 * SECOND).await;
    assert_eq!((group.status(0).leadership, group.status(0).members.len()), (before, 2));
}

#[tokio::test(start_paused = true)]
async fn a_leader_can_remove_itself() {
    let group = Group::of(3).await;
    group.control(0).remove(id(0)).await.unwrap();
    group.until("another member leads", || group.leading() > Some(0)).await;
    group.write_all(1, 0..1).await;
    assert_eq!(group.status(1).members.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_joint_change_survives_the_loss_of_its_leader_at_any_moment() {
    for moment in 0..8 {
        let mut group = Group::of(3).await;
        group.add_learner().await;
        group.add_learner().await;
        group.write_all(0, 0..3).await;
        sleep(SECOND).await;
        let _ = timeout(moment * MS, group.control(0).set_voters([2, 3, 4].map(id).into())).await;
        group.cut_power(0).await;
        let is_complete =
            |node: usize| !group.status(node).changing_members && group.status(node).members[node].role == Role::Voter;
        group.until("the change is complete", || group.leading().is_some_and(is_complete)).await;
        group.write_all(3, 3..5).await;
        group.agree_on(5).await;
    }
}
