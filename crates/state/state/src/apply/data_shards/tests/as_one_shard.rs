//! The ordered commands, applied to a single shard, give the same answers, records and cuts. Orders and placements are
//! delayed, repeated and lost, and every shard restarts.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use daybook_kv::Space;
use proptest::prelude::*;

use super::*;
use crate::partition::Partition;

const PRODUCERS: [&str; 2] = ["a", "b"];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn answers_records_and_cuts_are_equal(steps in proptest::collection::vec(any::<u64>(), 300..600)) {
        let mut comparison = Comparison::new();
        steps.into_iter().for_each(|choices| comparison.step(&mut Choices(choices)));
        comparison.compare_replicas();
    }
}

#[test]
fn a_long_history_has_every_kind_of_decision() {
    let mut comparison = Comparison::new();
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    (0..3000).for_each(|step| comparison.step(&mut Choices(hasher.hash_one(step))));
    comparison.compare_replicas();

    let decisions = comparison.sent.iter().flat_map(|(_, command)| match command {
        Command::PlaceDecisions(placing) => &placing.decisions[..],
        _ => &[],
    });
    assert_eq!(decisions.map(std::mem::discriminant).collect::<HashSet<_>>().len(), 10);
}

/// The random choices of one step.
struct Choices(u64);

impl Choices {
    fn below(&mut self, end: usize) -> usize {
        let chosen = self.0 % end as u64;
        self.0 /= end as u64;
        chosen as usize
    }

    fn of<T: Clone>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())].clone()
    }
}

struct Comparison {
    cluster: Cluster,
    /// Gets one entry for each entry of the main shard.
    single: TestShard,
    staged: BTreeMap<(ShardId, BatchNumber), StageBatch>,
    /// Every order and placement so far. Any of them can arrive at any time.
    sent: Vec<(ShardId, Command)>,
    /// A topic that is spread from its creation. Topic 1 is spread later.
    newest: u8,
}

impl Comparison {
    fn new() -> Self {
        let cluster = Cluster::new();
        let mut single = TestShard::new();
        while single.state.applied < cluster.main.state.applied {
            single.apply(SyncLog);
        }

        let mut new = Self { cluster, single, staged: BTreeMap::new(), sent: Vec::new(), newest: 1 };
        new.both(create(1, &[]));
        new.create_spread();
        PRODUCERS.iter().for_each(|name| new.both(init(name)));
        new
    }

    fn step(&mut self, choose: &mut Choices) {
        let shard = choose.of(&SHARDS);
        let number = choose.of(&[1, self.newest]);
        let id = partition(number, choose.of(&[0, 0, 1, 1, 2]));
        let producer = self.single.producer(choose.of(&PRODUCERS));

        match choose.below(20) {
            0..7 => {
                let stage = self.batch(id, producer, choose);
                match self.cluster.main.state.shard_of(id).filter(|_| choose.below(5) > 0) {
                    Some(shard) => {
                        _ = self.staged.insert((shard, self.cluster.data(shard).apply(stage.clone())), stage)
                    }
                    None => self.both(direct(stage)),
                }
            }
            7..14 => self.relay(shard, choose),
            14 | 15 => {
                let commits = choose.below(2) == 0;
                let bumps_epoch = choose.below(3) == 0;
                self.both(EndTransaction { producer, commits, bumps_epoch, seen: None });
            }
            16 => {
                let shard = if choose.below(2) == 0 { &mut self.cluster.main } else { self.cluster.data(shard) };
                if choose.below(2) == 0 { shard.restart() } else { shard.checkpoint() }
            }
            _ => self.administer(shard, number, id, choose),
        }

        let cuts = |shard: &TestShard| shard.state.derived.steps.read().at(shard.state.applied, None).unwrap();
        assert_eq!(cuts(&self.cluster.main), cuts(&self.single));
    }

    fn batch(&self, partition: PartitionId, producer: TransactionalProducer, choose: &mut Choices) -> StageBatch {
        let kind = choose.below(4);
        let seen = self.single.state.applied;
        let (id, epoch) = if kind < 2 { (ProducerId(99), ProducerEpoch(0)) } else { (producer.id, producer.epoch) };

        let windows = self.single.state.partitions.get(&partition).map(|found| found.producers()).unwrap_or_default();
        let window = windows.iter().find(|(known, window)| (*known, window.epoch()) == (id, epoch));
        let next = window.and_then(|(_, window)| window.last_sequence()).map_or(0, |last| last + 1);
        let sequence = (next + choose.of(&[0, 0, 0, 0, -2, 2])).max(0);

        let builder = if kind == 0 { builder() } else { builder().producer(id, epoch, sequence) };
        let transaction = StagedTransaction { id: producer.transactional_id, joins: choose.below(5) > 0, seen };
        let batch = two_records(builder.transactional(kind >= 2), choose.below(1000) as u64);
        StageBatch { partition, transaction: (kind >= 2).then_some(transaction), batch }
    }

    fn relay(&mut self, shard: ShardId, choose: &mut Choices) {
        self.sent.extend(self.cluster.next_decisions(shard, choose.below(1000)).map(|placing| (shard, placing.into())));
        self.sent.push((shard, self.cluster.next_order(shard, choose.below(6)).into()));

        let age = choose.of(&[0, 0, 0, 1, 1, 1, 2, 3, 4, 5, 20, 21]);
        match self.sent[self.sent.len().saturating_sub(1 + age)].clone() {
            (_, Command::OrderBatches(order)) => self.order(order),
            (shard, placing) => drop(self.cluster.data(shard).apply(placing)),
        }
    }

    fn administer(&mut self, shard: ShardId, number: u8, id: PartitionId, choose: &mut Choices) {
        let end = self.single.state.partitions.get(&id).map_or(0, |partition| partition.stored().end.0);
        let to = Offset(choose.below(end as usize + 2) as i64);
        let timestamps = choose.of(&["CreateTime", "LogAppendTime"]);

        match choose.below(12) {
            0 => self.both(TrimPartition { partition: id, to: Some(to) }),
            1 | 2 => self.both(CompactedTo { partition: id, to, done_to: to }),
            3 => self.both(init(choose.of(&PRODUCERS))),
            4 => self.both(CreatePartitions { id: id.topic, total: 3 }),
            5 => self.both(set(number, ("message.timestamp.type", timestamps))),
            6 => self.both(AlterConfigs {
                resource: ConfigResource { kind: ResourceKind::Broker, name: "1".into() },
                changes: vec![("log.cleaner.delete.retention.ms".into(), choose.of(&[None, Some("9".into())]))],
            }),
            7 => self.only_main(report(shard, self.single.state.applied.0)),
            8 => self.both(CommitWrites {
                truncate_topics: choose.of(&[vec![], vec![id.topic]]),
                batches: vec![AppendBatch { partition: id, batch: plain(id).batch }],
                ..CommitWrites::default()
            }),
            9 if choose.below(3) == 0 => {
                self.both(DeleteTopic { id: topic(self.newest) });
                self.create_spread();
            }
            10 => self.compare_replicas(),
            _ => self.only_main(set(1, SPREAD)),
        }
    }

    fn create_spread(&mut self) {
        self.newest += 1;
        self.cluster.main.apply(create(self.newest, &[SPREAD, COMPACT])).unwrap();
        self.single.apply(create(self.newest, &[COMPACT])).unwrap();
    }

    fn both(&mut self, command: impl Into<Command>) {
        let command = command.into();
        assert_eq!(self.cluster.main.apply(command.clone()), self.single.apply(command));
    }

    fn only_main(&mut self, command: impl Into<Command>) {
        self.cluster.main.apply(command.into());
        self.single.apply(SyncLog);
    }

    /// A late batch corresponds to a request that never arrives.
    fn order(&mut self, order: OrderBatches) {
        let shard = order.shard;
        let Ordered { from, answers } = self.cluster.main.apply(order).unwrap();
        let batches = (0..).map(|index| direct(self.staged.remove(&(shard, from.plus(index))).unwrap()));
        let timely = answers.into_iter().zip(batches).filter(|(answer, _)| *answer != Err(AppendRefusal::Late));
        let (answers, commands): (Vec<_>, _) = timely.unzip();

        for (outcome, answer) in self.single.apply_all(commands).unwrap().into_iter().zip(answers) {
            let (Outcome::AppendBatch(expected) | Outcome::AppendToTransaction(expected)) = outcome else { panic!() };
            assert_eq!(answer, expected);
        }
    }

    fn compare_replicas(&mut self) {
        // The second order reports that everything is placed.
        for shard in SHARDS.repeat(2) {
            let order = self.cluster.next_order(shard, usize::MAX);
            self.order(order);
            self.cluster.place(shard);
        }

        assert!(self.staged.is_empty());
        let Self { cluster: Cluster { main, data }, single, .. } = self;
        for shard in data.iter_mut().chain([&mut *main, &mut *single]) {
            shard.checkpoint();
            assert_eq!([Space::Staged, Space::Decisions].map(|space| shard.kv.scan(space, &[]).count()), [0, 0]);
        }

        let spread: Vec<_> = main.state.partitions.iter().filter_map(|(id, it)| Some((id, it.placement()?))).collect();
        assert_eq!(data.iter().map(|shard| shard.state.partitions.len()).sum::<usize>(), spread.len());
        for (id, placement) in spread {
            let replica = &data[placement.shard.0 as usize - 1];
            let expected = &single.state.partitions[id];
            assert_eq!(records(&[main, replica], id), records(&[single], id));
            assert_eq!(summary(&main.state.partitions[id], Offset(0)), summary(expected, Offset(0)));
            assert_eq!(summary(&replica.state.partitions[id], Offset(0)), summary(expected, placement.from));

            let settings = |of: &TestShard| of.state.derived.catalog().topic_by_id(id.topic).unwrap().settings.clone();
            assert_eq!(settings(replica), settings(main));
            assert_eq!(main.state.partitions[id].log().look(|tail| tail.memory_start), placement.from);
        }
    }
}

/// The batches without their leader epochs, which must not decrease.
fn records(shards: &[&TestShard], id: &PartitionId) -> Vec<(Offset, Bytes)> {
    const AFTER_CRC: usize = 21;
    /// The coordinator's epoch and the number of headers.
    const MARKER_END_BYTES: usize = 5;

    let batches = shards.iter().filter_map(|shard| shard.files.get(id)).flatten();
    assert!(batches.clone().is_sorted_by_key(|batch| batch.header.leader_epoch));

    let end = |batch: &StampedBatch| batch.bytes.len() - if batch.header.is_control() { MARKER_END_BYTES } else { 0 };
    batches.map(|batch| (batch.header.base_offset, batch.bytes.slice(AFTER_CRC..end(batch)))).collect()
}

/// What readers use from the offset `from` on.
fn summary(partition: &Partition, from: Offset) -> String {
    let bounds = partition.log().look(|tail| (tail.start.max(from), tail.stable, tail.compaction));
    format!("{bounds:?} {:?} {:?}", partition.cut(), partition.log().aborted(from..Offset(i64::MAX)))
}
