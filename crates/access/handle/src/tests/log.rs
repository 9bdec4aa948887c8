//! A log of one partition and three transactional producers, and a simple model of what is visible in it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{
    AppendBatch, AppendToTransaction, Command, CreateTopic, EndTransaction, Entry, InitProducer, Outcome,
    ProducerIdAllocated, TransactionalProducer, TrimPartition,
};
use daybook_record::{BatchBuilder, Compression};
use daybook_segment::PartitionStore;
use daybook_state::apply::ShardState;
use daybook_types::{
    Lsn, Offset, PartitionId, PartitionIndex, ShardId, Term, TimestampMs, TopicId, TopicName, TransactionalId,
};
use daybook_world::RealDisk;
use tempfile::TempDir;

use crate::ShardHandle;

pub struct Log {
    pub shard: ShardHandle,
    pub partition: PartitionId,
    other: PartitionId,
    state: ShardState,
    lsn: Lsn,
    producers: Vec<ProducerIdAllocated>,
    sequences: [i32; 3],
    /// Offsets of open transactions, and those that are visible.
    open: BTreeMap<usize, Vec<i64>>,
    visible: Vec<i64>,
    _dir: TempDir,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Plain,
    OtherTopic,
    InTransaction(usize),
    End(usize, bool),
    Trim(i64),
}

impl Log {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let files = PartitionStore::open(Arc::new(RealDisk::open(dir.path()).unwrap()), dir.path()).unwrap();
        let state = ShardState::empty();
        let shard = ShardHandle::read_only(ShardId(0), state.derived(), Arc::new(files));
        let partition = |topic| PartitionId { topic: TopicId::from_bytes([topic; 16]), index: PartitionIndex(0) };
        let mut log = Self {
            shard,
            partition: partition(1),
            other: partition(2),
            state,
            lsn: Lsn(0),
            producers: Vec::new(),
            sequences: [0; 3],
            open: BTreeMap::new(),
            visible: Vec::new(),
            _dir: dir,
        };
        for (id, name) in [(log.partition.topic, "one"), (log.other.topic, "other")] {
            let name = TopicName::new(name).unwrap();
            log.entry(Command::CreateTopic(CreateTopic { id, name, partitions: 1, configs: Vec::new() }));
        }
        for producer in 0..3 {
            let outcome = log.entry(Command::InitProducer(InitProducer {
                transactional_id: id_of(producer),
                timeout_ms: 60_000,
                expected: None,
            }));
            let Outcome::InitProducer(Ok(allocated)) = outcome else { panic!("{outcome:?}") };
            log.producers.push(allocated);
        }
        log
    }

    pub fn apply(&mut self, action: Action) -> Lsn {
        match action {
            Action::Plain => {
                let batch = batch(BatchBuilder::new(Compression::None));
                let outcome = self.entry(Command::AppendBatch(AppendBatch { partition: self.partition, batch }));
                let Outcome::AppendBatch(Ok(appended)) = outcome else { panic!("{outcome:?}") };
                self.visible.push(appended.base_offset.0);
            }
            Action::OtherTopic => {
                let batch = batch(BatchBuilder::new(Compression::None));
                self.entry(Command::AppendBatch(AppendBatch { partition: self.other, batch }));
            }
            Action::InTransaction(producer) => {
                let ProducerIdAllocated { id, epoch } = self.producers[producer];
                let builder = BatchBuilder::new(Compression::None).transactional(true);
                let outcome = self.entry(Command::AppendToTransaction(AppendToTransaction {
                    transactional_id: id_of(producer),
                    partition: self.partition,
                    joins: true,
                    batch: batch(builder.producer(id, epoch, self.sequences[producer])),
                }));
                let Outcome::AppendToTransaction(Ok(appended)) = outcome else { panic!("{outcome:?}") };
                self.sequences[producer] += 1;
                self.open.entry(producer).or_default().push(appended.base_offset.0);
            }
            Action::End(producer, commits) => {
                let ProducerIdAllocated { id, epoch } = self.producers[producer];
                let of = TransactionalProducer { transactional_id: id_of(producer), id, epoch };
                self.entry(Command::EndTransaction(EndTransaction {
                    producer: of,
                    commits,
                    bumps_epoch: false,
                    seen: None,
                }));
                let offsets = self.open.remove(&producer).unwrap_or_default();
                if commits {
                    self.visible.extend(offsets);
                }
            }
            Action::Trim(to) => {
                self.entry(Command::TrimPartition(TrimPartition { partition: self.partition, to: Some(Offset(to)) }));
            }
        }
        self.lsn
    }

    pub fn append(&mut self, batch: Bytes) {
        self.entry(Command::AppendBatch(AppendBatch { partition: self.partition, batch }));
    }

    /// Ascending.
    pub fn visible_offsets(&self) -> Vec<i64> {
        let mut offsets = self.visible.clone();
        offsets.sort_unstable();
        offsets
    }

    fn entry(&mut self, command: Command) -> Outcome {
        self.lsn = Lsn(self.lsn.0 + 1);
        let entry = Entry { time: TimestampMs(self.lsn.0 as i64 * 10), commands: vec![command] };
        self.state.apply(EntryId { term: Term(1), lsn: self.lsn }, &entry).unwrap().remove(0)
    }
}

fn id_of(producer: usize) -> TransactionalId {
    TransactionalId::new(&format!("producer-{producer}"))
}

fn batch(mut builder: BatchBuilder) -> Bytes {
    builder.push(TimestampMs(5), Some(b"key"), Some(b"value"), &[]);
    builder.build().unwrap()
}
