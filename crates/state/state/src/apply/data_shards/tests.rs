//! A main shard and two data shards, without logs. The tests carry the commands between them.

mod aligning;
mod as_one_shard;
mod jobs;
mod plans;
mod rules;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_catalog::SPREAD_CONFIG;
use daybook_command::state_machine::{ApplyError, EntryId, StateMachine};
use daybook_command::*;
use daybook_kv::Store;
use daybook_record::{BatchBuilder, Compression};
use daybook_segment::StampedBatch;
use daybook_types::*;

use crate::apply::ShardState;
use crate::partition::OrderProgress;

const SHARDS: [ShardId; 2] = [FIRST, SECOND];
const FIRST: ShardId = ShardId(1);
const SECOND: ShardId = ShardId(2);
const SPREAD: (&str, &str) = (SPREAD_CONFIG, "true");
const COMPACT: (&str, &str) = ("cleanup.policy", "compact,delete");

struct TestShard {
    state: ShardState,
    kv: Arc<Store>,
    /// What checkpoints have written.
    files: BTreeMap<PartitionId, Vec<StampedBatch>>,
}

struct Cluster {
    main: TestShard,
    data: [TestShard; 2],
}

impl TestShard {
    fn new() -> Self {
        Self { state: ShardState::empty(), kv: Arc::new(Store::in_memory()), files: BTreeMap::new() }
    }

    fn apply<C: Proposable>(&mut self, command: C) -> C::Answer {
        C::answer(self.apply_all(vec![command.into()]).unwrap().remove(0)).unwrap()
    }

    fn apply_all(&mut self, commands: Vec<Command>) -> Result<Vec<Outcome>, ApplyError> {
        let lsn = self.state.applied.next();
        self.state.apply(EntryId { term: Term(7), lsn }, &Entry { time: TimestampMs(lsn.0 as i64), commands })
    }

    fn checkpoint(&mut self) {
        let mut content = self.state.take_checkpoint();
        for append in content.appends {
            self.files.entry(append.partition).or_default().extend(append.batches);
            (append.on_written)();
        }

        content.ops.extend(content.deferred_ops.into_iter().flat_map(|deferred| deferred(&self.kv).unwrap()));
        self.kv.commit(content.ops).unwrap();
    }

    fn restart(&mut self) {
        let before = self.state.digest();
        self.checkpoint();
        self.state = ShardState::restore(&self.kv).unwrap();
        assert_eq!(self.state.digest().to_string(), before.to_string());
    }

    fn producer(&self, name: &str) -> TransactionalProducer {
        let transactional_id = TransactionalId::new(name);
        let found = self.state.derived.transactions.read().get(&transactional_id).unwrap().clone();
        TransactionalProducer { transactional_id, id: found.producer, epoch: found.epoch }
    }
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { main: TestShard::new(), data: SHARDS.map(|_| TestShard::new()) };
        for shard in SHARDS {
            cluster.main.apply(PlanShard { shard, generation: 0, nodes: vec![NodeId(1)] }).unwrap();
            cluster.main.apply(report(shard, 1)).unwrap();
        }
        cluster
    }

    fn data(&mut self, shard: ShardId) -> &mut TestShard {
        &mut self.data[shard.0 as usize - 1]
    }

    fn progress(&self, shard: ShardId) -> OrderProgress {
        *self.main.state.derived.order_progress(shard).unwrap().borrow()
    }

    fn next_order(&mut self, shard: ShardId, max: usize) -> OrderBatches {
        let from = self.progress(shard).ordered;
        self.data(shard).state.derived.next_order(shard, from, max)
    }

    fn order(&mut self, shard: ShardId) -> Vec<Result<Appended, AppendRefusal>> {
        let order = self.next_order(shard, usize::MAX);
        self.main.apply(order).unwrap().answers
    }

    fn next_decisions(&mut self, shard: ShardId, bytes_max: usize) -> Option<PlaceDecisions> {
        let from = self.data(shard).state.derived.stage_progress().borrow().placed;
        self.main.state.derived.decisions(shard, from, bytes_max)
    }

    fn place(&mut self, shard: ShardId) {
        if let Some(placing) = self.next_decisions(shard, usize::MAX) {
            self.data(shard).apply(placing);
        }
    }
}

/// Completes the first plan of a shard of [`Cluster`].
fn report(shard: ShardId, term: u64) -> ReportShard {
    let leader = MemberId { node: NodeId(1), incarnation: shard.0 };
    let nodes = vec![NodeId(1)];
    ReportShard { shard, term: Term(term), leader, voters: nodes.clone(), in_sync: nodes, completed: 1 }
}

fn topic(number: u8) -> TopicId {
    TopicId::from_bytes([number; 16])
}

fn partition(number: u8, index: i32) -> PartitionId {
    PartitionId { topic: topic(number), index: PartitionIndex(index) }
}

fn create(number: u8, configs: &[(&str, &str)]) -> CreateTopic {
    let configs = configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    CreateTopic { id: topic(number), name: TopicName::new(&format!("t{number}")).unwrap(), partitions: 2, configs }
}

fn set(number: u8, (name, value): (&str, &str)) -> AlterTopicConfigs {
    AlterTopicConfigs { id: topic(number), changes: vec![(name.into(), Some(value.into()))] }
}

fn init(name: &str) -> InitProducer {
    InitProducer { transactional_id: TransactionalId::new(name), timeout_ms: 1000, expected: None }
}

fn builder() -> BatchBuilder {
    BatchBuilder::new(Compression::None)
}

fn two_records(mut builder: BatchBuilder, value: u64) -> Bytes {
    for _ in 0..2 {
        builder.push(TimestampMs(value as i64), None, Some(&value.to_be_bytes()), &[]);
    }
    builder.build().unwrap()
}

fn plain(partition: PartitionId) -> StageBatch {
    StageBatch { partition, transaction: None, batch: two_records(builder(), 0) }
}

/// The command that appends the batch without staging it.
fn direct(StageBatch { partition, transaction, batch }: StageBatch) -> Command {
    match transaction {
        None => AppendBatch { partition, batch }.into(),
        Some(StagedTransaction { id, joins, .. }) => {
            AppendToTransaction { transactional_id: id, partition, joins, batch }.into()
        }
    }
}
