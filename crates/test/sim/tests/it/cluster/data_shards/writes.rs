//! Directed runs for faults between the three commands of a write: stage, order and place.

use std::sync::Arc;

use daybook_command::{
    AlterTopicConfigs, AppendBatch, AppendRefusal, Appended, Command, CreateTopic, Decision, DeleteTopic,
    EndTransaction, InitProducer, PlaceDecisions, Proposable, StageBatch, StagedTransaction, TransactionRefusal,
    TransactionalProducer, TrimPartition,
};
use daybook_handle::{Isolation, ShardHandle, Staging};
use daybook_membership::{Change, abandon_shard};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{NodeId, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId, TopicName, TransactionalId};

use super::random::repeat_commands;
use super::{NEVER, Sharded, destroy};
use crate::cluster::damage::Files;
use crate::cluster::operator::Cluster;
use crate::cluster::run::{check_once, simulate, sleep_ms, within};
use crate::cluster::scenarios::write_for_a_moment;
use crate::cluster::workload::{Topic, Workload, read};
use crate::cluster::world::{Crash, Link, Settings};

/// Three members, and a topic with one partition in each of two data shards. Each shard has another leader.
struct Setup {
    cluster: Arc<Sharded>,
    partitions: [PartitionId; 2],
    /// The data shard of the first partition, and its first leader.
    group: Arc<Cluster>,
    leader: NodeId,
}

const MAIN_LEADER: NodeId = NodeId(3);

impl Setup {
    async fn start(settings: Settings) -> Self {
        let cluster = Sharded::start(settings, 2, NEVER).await;
        cluster.change(|| Change::Lead(MAIN_LEADER)).await.unwrap();
        cluster.main.progress().await;

        let partitions = create_topic(&cluster.handle(), 10).await;
        let group = cluster.group(cluster.handle().placement(partitions[0]).unwrap().shard);
        let leader = group.leader().unwrap().id.node;
        assert_ne!(leader, MAIN_LEADER);
        Self { cluster, partitions, group, leader }
    }

    async fn propose<C: Proposable>(&self, command: C) -> C::Answer {
        self.cluster.handle().propose(command).await.unwrap()
    }

    fn replica(&self, partition: PartitionId) -> Option<ShardHandle> {
        let main = self.cluster.main.machine(MAIN_LEADER)?.running()?.shard;
        Some(self.cluster.group(main.placement(partition)?.shard).leader()?.up().shard)
    }

    /// Returns when the batch is staged.
    async fn stage(&self, batch: StageBatch) -> Staging {
        let stager = || {
            let replica = self.replica(batch.partition)?;
            self.cluster.main.machine(replica.node())?.running()?.shard.stager(replica.id()).ok()
        };
        self.cluster.main.until("the data shard takes writes", || stager().is_some()).await;

        let staging = stager().unwrap().submit(vec![batch.clone()], 0).await.unwrap();
        let is_staged = || {
            self.cluster
                .data_groups()
                .iter()
                .any(|group| group.journal.commands().any(|one| one == batch.clone().into()))
        };
        self.cluster.main.until("the batch is staged", is_staged).await;
        staging
    }

    async fn write(&self, batch: StageBatch) -> Offset {
        self.stage(batch).await.await.unwrap().remove(0).unwrap().base_offset
    }

    /// Stages a batch of the first partition, and lets it be ordered only after `between`.
    async fn overtake(&self, batch: StageBatch, between: impl Future) -> Result<Appended, AppendRefusal> {
        self.cluster.main.network.set(&[self.leader], &[MAIN_LEADER], Link::Stalled);
        let staging = self.stage(batch).await;
        between.await;

        self.cluster.main.network.heal();
        staging.await.unwrap().remove(0)
    }

    async fn producer(&self) -> TransactionalProducer {
        let transactional_id = TransactionalId::new("directed");
        let init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: 600_000, expected: None };
        let given = self.propose(init).await.unwrap();
        TransactionalProducer { transactional_id, id: given.id, epoch: given.epoch }
    }

    fn transactional(&self, producer: &TransactionalProducer, index: usize, sequence: i32, value: &str) -> StageBatch {
        let builder =
            BatchBuilder::new(Compression::None).transactional(true).producer(producer.id, producer.epoch, sequence);
        let id = producer.transactional_id.clone();
        let seen = self.cluster.handle().applied();
        let transaction = Some(StagedTransaction { id, joins: true, seen });
        StageBatch { transaction, ..build(builder, self.partitions[index], value) }
    }

    /// Keeps the epoch, as clients before Kafka 4 do.
    async fn end(&self, producer: &TransactionalProducer, commits: bool) {
        self.propose(EndTransaction { producer: producer.clone(), commits, bumps_epoch: false, seen: None })
            .await
            .unwrap();
    }

    async fn expect_committed(&self, partition: PartitionId, expected: &[&str]) {
        let has_them = |replica: ShardHandle| {
            let from = replica.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
            let values =
                read(&replica, partition, from, Isolation::Committed).into_iter().map(|record| record.value.unwrap());
            values.eq(expected.iter().copied())
        };
        let what = format!("{partition} has {expected:?}");
        self.cluster.main.until(&what, || self.replica(partition).is_some_and(has_them)).await;
    }
}

async fn create_topic(main: &ShardHandle, id: u8) -> [PartitionId; 2] {
    let id = TopicId::from_bytes([id; 16]);
    let configs = vec![("daybook.spread".to_owned(), "true".to_owned())];
    let create = CreateTopic { id, name: TopicName::new("directed").unwrap(), partitions: 2, configs };
    main.propose(create).await.unwrap().unwrap();
    [0, 1].map(|index| PartitionId { topic: id, index: PartitionIndex(index) })
}

fn plain(partition: PartitionId, value: &str) -> StageBatch {
    build(BatchBuilder::new(Compression::None), partition, value)
}

fn build(mut builder: BatchBuilder, partition: PartitionId, value: &str) -> StageBatch {
    builder.push(TimestampMs(1), None, Some(value.as_bytes()), &[]);
    StageBatch { partition, transaction: None, batch: builder.build().unwrap() }
}

fn disturb_all(group: &Cluster, link: Link) {
    group.network.set(&group.nodes(), &group.nodes(), link);
}

/// Crashes `victims` after each of the three commands. They are chosen from the data leader.
fn crash_after_each_command(crash: Crash, victims: fn(NodeId) -> Vec<NodeId>) {
    let commands: [fn(&Command) -> bool; 3] = [
        |command| matches!(command, Command::StageBatch(_)),
        |command| matches!(command, Command::OrderBatches(order) if !order.headers.is_empty()),
        |command| matches!(command, Command::PlaceDecisions(_)),
    ];

    for command in commands {
        check_once(async || {
            let setup = Setup::start(Settings::default()).await;
            let cluster = &setup.cluster;
            let partition = setup.partitions[0];
            setup.write(plain(partition, "before")).await;
            setup.expect_committed(partition, &["before"]).await;

            let victims = victims(setup.leader);
            for group in [&cluster.main, &setup.group] {
                let machines = victims.iter().flat_map(|node| cluster.machines_of(*node));
                let processes: Vec<_> = machines.map(|machine| machine.up().process).collect();
                group.journal.after_next(command, move || processes.iter().for_each(|process| process.crash(crash)));
            }
            drop(setup.stage(plain(partition, "interrupted")).await);
            let has_crashed = || cluster.main.machine(victims[0]).unwrap().running().is_none();
            cluster.main.until("the command is applied", has_crashed).await;

            cluster.repair().await;
            setup.expect_committed(partition, &["before", "interrupted"]).await;
            assert_eq!(setup.write(plain(partition, "after")).await, Offset(2));
            setup.expect_committed(partition, &["before", "interrupted", "after"]).await;
        });
    }
}

#[test]
fn either_leader_or_both_crash_after_each_command() {
    crash_after_each_command(Crash::Kill, |data_leader| vec![data_leader]);
    crash_after_each_command(Crash::Kill, |_| vec![MAIN_LEADER]);
    crash_after_each_command(Crash::Kill, |data_leader| vec![data_leader, MAIN_LEADER]);
}

#[test]
fn all_members_lose_power_after_each_command() {
    crash_after_each_command(Crash::PowerCut, |_| [1, 2, 3].map(NodeId).into());
}

#[test]
fn orders_and_decisions_are_repeated_delayed_and_lost() {
    check_once(async || {
        let cluster = Setup::start(Settings::default()).await.cluster;
        let workload = Workload::start(&cluster.main, 2000).await;
        let data = cluster.group(cluster.handle().placement(Topic::Records.partition(0)).unwrap().shard);

        for link in [Link::Stalled, Link::Lossy, Link::Cut] {
            for group in [&cluster.main, &data] {
                write_for_a_moment(&workload).await;
                repeat_commands(group);
                disturb_all(group, link);
                sleep_ms(700).await;
                group.network.heal();
                sleep_ms(700).await;
            }
        }
        cluster.finish(&workload).await;
    });
}

/// A deliberate bug, which the final check must find. All replicas have it, so their digests are equal.
#[test]
fn discarding_an_acknowledged_batch_is_found() {
    let report = simulate(0, async {
        let setup = Setup::start(Settings::default()).await;
        let workload = Workload::start(&setup.cluster.main, 2000).await;
        let partition = Topic::Records.partition(1);
        workload.stop_and_abort().await;
        setup.cluster.balanced().await;

        disturb_all(&setup.cluster.main, Link::Stalled);
        drop(setup.stage(plain(partition, "discarded")).await);
        let replica = setup.replica(partition).unwrap();
        let from = replica.stage_progress().borrow().placed;
        replica.propose(PlaceDecisions { from, decisions: vec![Decision::Discard] }).await.unwrap();
        setup.cluster.finish(&workload).await;
    });
    assert!(report.violation.as_ref().is_some_and(|text| text.contains("a replica has other ends")), "{report}");
}

#[test]
fn a_data_leader_without_shard_0_hands_over() {
    check_once(async || {
        let setup = Setup::start(Settings::default()).await;
        let main = &setup.cluster.main;
        let partition = setup.partitions[0];
        main.isolate(&main.machine(setup.leader).unwrap(), Link::Cut);
        drop(setup.stage(plain(partition, "inherited")).await);
        setup.expect_committed(partition, &["inherited"]).await;

        let term = setup.replica(partition).unwrap().leads();
        sleep_ms(15_000).await;
        assert_eq!(setup.write(plain(partition, "next")).await, Offset(1));
        assert_eq!(setup.replica(partition).unwrap().leads(), term, "leadership returned to the isolated member");
    });
}

#[test]
fn staged_bytes_are_bounded_while_shard_0_is_down() {
    check_once(async || {
        let setup =
            Setup::start(Settings { segment_bytes: 1 << 20, checkpoint_wal_bytes: 64 << 20, ..Settings::default() })
                .await;
        let main = &setup.cluster.main;
        let replica = setup.replica(setup.partitions[0]).unwrap();
        let stager = main.machine(setup.leader).unwrap().up().shard.stager(replica.id()).unwrap();
        disturb_all(main, Link::Cut);

        let batch = plain(setup.partitions[0], &"x".repeat(1 << 19));
        let mut admitted = 0;
        while let Some(staging) = within(500, stager.submit(vec![batch.clone()], 0)).await {
            assert!(staging.is_ok() && admitted < 32, "more than 16 MiB were admitted, or a writer was refused");
            admitted += 1;
        }

        main.network.heal();
        let is_stored = || replica.partition(batch.partition).is_some_and(|ends| ends.end_offset == Offset(admitted));
        main.until("the admitted batches are stored", is_stored).await;
        assert!(admitted > 0 && replica.stage_progress().borrow().staged_bytes == 0);
    });
}

#[test]
fn a_batch_staged_before_an_abort_does_not_join_the_next_transaction() {
    check_once(async || {
        let setup = Setup::start(Settings::default()).await;
        let producer = setup.producer().await;
        setup.write(setup.transactional(&producer, 0, 0, "aborted")).await;

        let begin_next = async {
            setup.end(&producer, false).await;
            setup.write(setup.transactional(&producer, 1, 0, "next")).await
        };
        assert_eq!(
            setup.overtake(setup.transactional(&producer, 0, 1, "late"), begin_next).await,
            Err(AppendRefusal::Late)
        );

        setup.write(setup.transactional(&producer, 0, 1, "next")).await;
        setup.end(&producer, true).await;
        setup.expect_committed(setup.partitions[0], &["next"]).await;
    });
}

#[test]
fn a_batch_staged_before_its_producer_is_fenced_is_refused() {
    check_once(async || {
        let setup = Setup::start(Settings::default()).await;
        let batch = setup.transactional(&setup.producer().await, 0, 0, "fenced");
        let answer = setup.overtake(batch, setup.producer()).await;
        assert!(matches!(answer, Err(AppendRefusal::Transaction(TransactionRefusal::Fenced { .. }))), "{answer:?}");

        assert_eq!(setup.write(plain(setup.partitions[0], "next")).await, Offset(0));
        setup.expect_committed(setup.partitions[0], &["next"]).await;
    });
}

#[test]
fn a_batch_staged_for_a_deleted_topic_does_not_reach_its_successor() {
    check_once(async || {
        let setup = Setup::start(Settings::default()).await;
        let old = setup.partitions[0];
        let mut new = setup.partitions;
        let recreate = async {
            setup.propose(DeleteTopic { id: old.topic }).await.unwrap();
            new = create_topic(&setup.cluster.handle(), 11).await;
        };
        assert_eq!(
            setup.overtake(plain(old, "old"), recreate).await,
            Err(AppendRefusal::UnknownPartition { partition: old })
        );

        assert_eq!(setup.write(plain(new[0], "new")).await, Offset(0));
        setup.expect_committed(new[0], &["new"]).await;
        assert_eq!(setup.group.leader().unwrap().up().shard.partition(old), None);
    });
}

#[test]
fn a_transaction_commits_while_one_of_its_data_shards_is_down() {
    check_once(async || {
        let setup = Setup::start(Settings::default()).await;
        let producer = setup.producer().await;
        let [down, other] = setup.partitions;
        for index in 0..2 {
            setup.write(setup.transactional(&producer, index, 0, "committed")).await;
        }

        disturb_all(&setup.group, Link::Cut);
        setup.group.until("the data shard has no leader", || setup.group.leader().is_none()).await;
        setup.end(&producer, true).await;
        setup.write(plain(other, "later")).await;
        setup.expect_committed(other, &["committed", "later"]).await;

        setup.group.network.heal();
        setup.expect_committed(down, &["committed"]).await;
    });
}

#[test]
fn a_snapshot_carries_staged_batches() {
    check_once(async || {
        let setup = Setup::start(Settings::default()).await;
        let group = &setup.group;
        let partition = setup.partitions[0];
        let follower = group.machine(MAIN_LEADER).unwrap();
        disturb_all(&setup.cluster.main, Link::Cut);
        group.isolate(&follower, Link::Cut);
        drop(setup.stage(plain(partition, "staged")).await);

        group.leader().unwrap().up().control.purge_log().await.unwrap();
        group.network.heal();
        let has_snapshot = || follower.running().is_some() && follower.state.lock().snapshots > 0;
        group.until("the follower installs a snapshot", has_snapshot).await;
        assert!(follower.up().shard.stage_progress().borrow().staged_bytes > 0);

        setup.cluster.repair().await;
        let records = || read(&follower.up().shard, partition, Offset(0), Isolation::Committed);
        group.until("the follower places the batch", || !records().is_empty()).await;
        assert_eq!(records()[0].value.as_deref(), Some(&b"staged"[..]));
    });
}

#[test]
fn a_topic_that_is_spread_later_survives_trims_and_power_failures() {
    check_once(async || {
        let setup = Setup::start(Settings::default()).await;
        let cluster = &setup.cluster;
        let id = TopicId::from_bytes([12; 16]);
        let name = TopicName::new("later").unwrap();
        setup.propose(CreateTopic { id, name, partitions: 1, configs: Vec::new() }).await.unwrap();
        let partition = PartitionId { topic: id, index: PartitionIndex(0) };
        let values = ["0", "1", "2", "3", "4", "5"];
        for value in &values[..2] {
            setup.propose(AppendBatch { partition, batch: plain(partition, value).batch }).await.unwrap();
        }
        let changes = vec![("daybook.spread".to_owned(), Some("true".to_owned()))];
        setup.propose(AlterTopicConfigs { id, changes }).await.unwrap();

        // The start is before, at and after the first offset of the data shard.
        for start in 0..4_usize {
            setup.propose(TrimPartition { partition, to: Some(Offset(start as i64)) }).await.unwrap();
            assert_eq!(setup.write(plain(partition, values[start + 2])).await, Offset(start as i64 + 2));
            for machine in cluster.all_groups().iter().flat_map(|group| group.machines()) {
                machine.up().control.checkpoint().await.unwrap();
            }

            cluster.main.nodes().into_iter().for_each(|node| cluster.crash(node, Crash::PowerCut));
            cluster.repair().await;
            cluster.balanced().await;

            setup.expect_committed(partition, &values[start.max(2)..=start + 2]).await;
            let segments = cluster.handle().files().get(partition).map_or(0, |files| files.segments().len());
            assert_eq!(segments, usize::from(start < 2), "the segments of shard 0 with the start at {start}");
        }
    });
}

#[test]
fn an_older_copy_of_a_replica_elects_no_candidate_that_lacks_ordered_batches() {
    for is_main_stale in [false, true] {
        check_once(async || {
            let setup = Setup::start(Settings { checkpoint_wal_bytes: 1 << 20, ..Settings::default() }).await;
            let Setup { cluster, group, .. } = &setup;
            let partition = setup.partitions[0];
            let other = group.nodes().into_iter().find(|node| ![setup.leader, MAIN_LEADER].contains(node));
            let [intact, copied, behind] =
                [setup.leader, other.unwrap(), MAIN_LEADER].map(|node| group.machine(node).unwrap());

            setup.write(plain(partition, "first")).await;
            sleep_ms(1000).await;
            let older = Files::of(&copied);
            group.isolate(&behind, Link::Cut);
            setup.write(plain(partition, "second")).await;

            cluster.crash(copied.id.node, Crash::Kill);
            sleep_ms(100).await;
            older.put_back(&copied);
            group.network.heal();
            group.isolate(&intact, Link::Cut);

            let restarted = cluster.main.machine(copied.id.node).unwrap();
            if is_main_stale {
                // Neither the candidate nor the voter can learn what was ordered.
                cluster.crash(MAIN_LEADER, Crash::Kill);
                sleep_ms(100).await;
                cluster.main.network.set(&cluster.main.nodes(), &cluster.main.nodes(), Link::Cut);
                cluster.main.machine(MAIN_LEADER).unwrap().start(&cluster.main);
            }
            restarted.start(&cluster.main);
            sleep_ms(20_000).await;
            assert!(group.leader().is_none(), "a replica without an ordered batch leads");

            // The replica that only lags votes for the intact one.
            cluster.main.network.heal();
            group.network.heal();
            group.isolate(&copied, Link::Cut);
            setup.write(plain(partition, "third")).await;
            setup.expect_committed(partition, &["first", "second", "third"]).await;
        });
    }
}

#[test]
fn the_offsets_of_a_lost_shard_are_reported_and_never_reused() {
    check_once(async || {
        let setup = Setup::start(Settings::default()).await;
        let cluster = &setup.cluster;
        let producer = setup.producer().await;
        let [lost, other] = setup.partitions;
        setup.write(plain(lost, "lost")).await;
        for index in 0..2 {
            setup.write(setup.transactional(&producer, index, 0, "open")).await;
        }
        let epoch = cluster.handle().spread_leader(lost).unwrap().epoch;

        setup.group.machines().iter().for_each(|machine| destroy(&setup.group, machine));
        sleep_ms(2000).await;
        assert!(setup.group.machines().is_empty(), "a voter has started again without its files");

        let reported = abandon_shard(&cluster.handle(), setup.group.settings.shard).await.unwrap();
        let [(partition, offsets)] = &reported[..] else { panic!("{reported:?}") };
        assert!(*partition == lost && offsets.start == Offset(0) && offsets.end >= Offset(2), "{reported:?}");
        cluster.balanced().await;
        assert!(cluster.handle().spread_leader(lost).unwrap().epoch > epoch);

        for partition in [lost, other] {
            let offset = setup.write(plain(partition, "new")).await;
            assert!(partition == other || offset >= offsets.end);
            setup.expect_committed(partition, &["new"]).await;
        }
    });
}
