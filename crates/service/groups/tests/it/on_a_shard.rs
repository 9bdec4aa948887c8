//! The coordinator on a real shard: new terms, restarts and the retention of offsets.

use daybook_command::{
    CommitOffsets, CommitOffsetsInTransaction, DeleteOffsets, ExpireOffsets, InitProducer, OffsetToCommit,
    TransactionalProducer,
};
use daybook_groups::{
    Coordinator, Generation, GroupError, GroupService, Leaver, MemberClaim, MemberId, Propose, Settings,
};
use daybook_handle::{Services, ShardHandle};
use daybook_test_shard::TestShard;
use daybook_types::{Offset, TimestampMs, TopicName, TransactionalId};

use crate::driver::{claim, group, heartbeat, join_request, no_member, sole_member, sync_request};

const RETENTION_MS: i64 = 60_000;

fn settings() -> Settings {
    Settings { initial_rebalance_delay_ms: 0, offsets_retention_ms: RETENTION_MS as u64, ..Settings::default() }
}

fn serve(shard: &TestShard, settings: Settings) -> (Services, Coordinator) {
    let mut services = Services::new(shard.handle());
    let coordinator = services.add(GroupService(settings)).get().unwrap();
    (services, coordinator)
}

/// One offset for partition 0 of the topic, which is created if necessary.
async fn offset(log: &ShardHandle, name: &str, topic: &str) -> CommitOffsets {
    let partition = log.ensure_topic(&TopicName::new(topic).unwrap(), 1, &[]).await.unwrap().partition(0).unwrap();
    let offset = OffsetToCommit { partition, offset: Offset(1), leader_epoch: -1, metadata: String::new() };
    CommitOffsets { group: group(name), protocol_type: String::new(), offsets: vec![offset] }
}

async fn in_transaction(log: &ShardHandle, commit: CommitOffsets) -> CommitOffsetsInTransaction {
    let transactional_id = TransactionalId::new("x");
    let init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: 60_000, expected: None };
    let given = log.propose(init).await.unwrap().unwrap();
    let producer = TransactionalProducer { transactional_id, id: given.id, epoch: given.epoch };
    CommitOffsetsInTransaction { producer, joins: true, commit, seen: None }
}

fn first_consumer() -> MemberClaim {
    MemberClaim { member: MemberId::new("m"), instance: None, generation: Generation(1) }
}

fn offsets_count(log: &ShardHandle, name: &str) -> usize {
    log.group_offsets(&group(name)).map_or(0, |group| group.offsets.len())
}

fn committed_at(log: &ShardHandle, name: &str) -> i64 {
    log.group_offsets(&group(name)).unwrap().offsets.values().next().unwrap().committed_at.0
}

#[tokio::test]
async fn members_continue_after_a_restart_and_only_rebalances_write() {
    let shard = TestShard::start().await;
    let log = shard.handle();
    let commits = (offset(&log, "classic", "t").await, offset(&log, "new", "t").await);
    let (services, coordinator) = serve(&shard, settings());
    let before = log.applied().0;
    let joined = sole_member(&coordinator, "classic").await;
    assert_eq!(log.applied().0, before + 1);
    let assigned = coordinator.consumer_heartbeat(&heartbeat("new", "m", 0)).await.unwrap().assignment;
    coordinator.heartbeat(&group("classic"), &claim(&joined)).unwrap();
    coordinator.consumer_heartbeat(&heartbeat("new", "m", 1)).await.unwrap();
    assert_eq!(log.applied().0, before + 2);
    let described = coordinator.describe(&group("classic"));
    services.stop().await;
    drop((coordinator, log));

    let shard = TestShard::start_in(shard.stop().await).await;
    let (_services, coordinator) = serve(&shard, settings());
    assert_eq!(coordinator.describe(&group("classic")), described);
    assert_eq!(coordinator.commit(&claim(&joined), false, commits.0).await, Ok(()));
    assert_eq!(coordinator.commit(&first_consumer(), true, commits.1).await, Ok(()));
    let answer = coordinator.consumer_heartbeat(&heartbeat("new", "m", 1)).await.unwrap();
    assert_eq!((answer.epoch, answer.assignment), (Generation(1), assigned));
}

#[tokio::test]
async fn a_coordinator_of_an_earlier_term_cannot_commit() {
    let shard = TestShard::start().await;
    let log = shard.handle();
    let commit = offset(&log, "g", "t").await;
    let transactional = in_transaction(&log, commit.clone()).await;
    // This coordinator is never stopped, like one that is slow to notice the end of its term.
    let fenced = log.fenced(log.leads().unwrap().term);
    let catalog = log.catalog();
    let propose: Propose = Box::new(move |commands| {
        let fenced = fenced.clone();
        Box::pin(async move { fenced.propose_all(commands).await })
    });
    let old = Coordinator::start(settings(), std::sync::Arc::new(move || catalog.clone()), [], propose);
    let member = claim(&sole_member(&old, "g").await);
    shard.step_down().await;
    shard.campaign().await;
    assert_eq!(old.commit(&member, true, commit).await, Err(GroupError::NotCoordinator));
    assert_eq!(old.commit_in_transaction(&member, transactional.clone()).await, Err(GroupError::NotCoordinator));
    assert_eq!((offsets_count(&log, "g"), log.unstable_offsets(&group("g")).len()), (0, 0));
    let (_services, new) = serve(&shard, settings());
    assert_eq!(new.commit_in_transaction(&member, transactional).await, Ok(Ok(())));
}

#[tokio::test]
async fn a_stored_group_above_a_lowered_size_limit_shrinks() {
    let shard = TestShard::start().await;
    let (services, coordinator) = serve(&shard, settings());
    let (first, second) = tokio::join!(coordinator.join(join_request("g")), coordinator.join(join_request("g")));
    let first = first.unwrap();
    let second = second.unwrap();
    coordinator.sync(sync_request("g", &first, &[])).await.unwrap();
    services.stop().await;
    let (_services, coordinator) = serve(&shard, Settings { group_size_max: 1, ..settings() });
    assert_eq!(coordinator.heartbeat(&group("g"), &claim(&first)), Err(GroupError::RebalanceInProgress));
    let rejoin = |member| coordinator.join(daybook_groups::JoinRequest { member, ..join_request("g") });
    let (first, second) = tokio::join!(rejoin(first.member), rejoin(second.member));
    assert_eq!((first.unwrap().members.len(), second.unwrap_err().error), (1, GroupError::GroupMaxSizeReached));
}

#[tokio::test]
async fn offsets_in_use_never_expire() {
    let shard = TestShard::start().await;
    let log = shard.handle();
    let (_services, coordinator) = serve(&shard, settings());
    for (name, topic) in [("manual", "t"), ("active", "t"), ("active", "unsubscribed"), ("pending", "t")] {
        coordinator.commit(&no_member(), true, offset(&log, name, topic).await).await.unwrap();
    }
    coordinator.consumer_heartbeat(&heartbeat("active", "m", 0)).await.unwrap();
    log.propose(in_transaction(&log, offset(&log, "pending", "t").await).await).await.unwrap().unwrap();
    let counts = || ["manual", "active", "pending"].map(|name| offsets_count(&log, name));
    let first = committed_at(&log, "manual");
    coordinator.expire_offsets(&log, TimestampMs(first + RETENTION_MS - 1)).await.unwrap();
    // A commit that overtakes the expiry is kept by apply.
    let partition = offset(&log, "manual", "t").await.offsets[0].partition;
    let offsets = DeleteOffsets { group: group("manual"), partitions: vec![partition] };
    log.propose(ExpireOffsets { offsets, committed_until: TimestampMs(first - 1) }).await.unwrap();
    assert_eq!(counts(), [1, 2, 1]);
    coordinator.expire_offsets(&log, TimestampMs(i64::MAX)).await.unwrap();
    assert_eq!(counts(), [0, 1, 1]);
    assert!(log.group_offsets(&group("active")).unwrap().offsets.contains_key(&partition));
}

#[tokio::test]
async fn retention_starts_when_the_group_becomes_empty() {
    let shard = TestShard::start().await;
    let log = shard.handle();
    let (services, coordinator) = serve(&shard, settings());
    let joined = sole_member(&coordinator, "g").await;
    coordinator.commit(&claim(&joined), true, offset(&log, "g", "t").await).await.unwrap();
    // Offsets without membership. They are written until the time of the log advances.
    let earlier = CommitOffsets { protocol_type: "consumer".into(), ..offset(&log, "earlier", "t").await };
    while offsets_count(&log, "earlier") == 0 || committed_at(&log, "earlier") == committed_at(&log, "g") {
        log.propose(earlier.clone()).await.unwrap();
    }
    coordinator.leave(&group("g"), &[Leaver { member: joined.member, instance: None }]).await.unwrap();
    services.stop().await;
    let (_services, coordinator) = serve(&shard, settings());
    let expires = log.inspect_memberships(|all| all.groups()[&group("g")].changed_at.0) + RETENTION_MS;
    coordinator.expire_offsets(&log, TimestampMs(expires - 1)).await.unwrap();
    assert_eq!((offsets_count(&log, "g"), offsets_count(&log, "earlier")), (1, 1));
    coordinator.expire_offsets(&log, TimestampMs(expires)).await.unwrap();
    assert_eq!((offsets_count(&log, "g"), coordinator.listed(&group("g"))), (0, Ok(None)));
    assert_eq!(coordinator.delete(&group("missing")).await, Err(GroupError::UnknownGroup));
    let stored: Vec<_> = log.inspect_memberships(|all| all.groups().keys().cloned().collect());
    assert!(!stored.contains(&group("g")));
}
