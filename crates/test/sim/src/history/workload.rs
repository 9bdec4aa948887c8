//! Random commands and their outcomes.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_command::{
    AdvanceRefusal, AdvanceSource, AllocateProducerId, AlterConfigs, AlterDefinition, AlterGroupConfigs,
    AlterTopicConfigs, AppendBatch, AppendCondition, AppendEvents, AppendRefusal, Applied, Command, CommitOffsets,
    CompactedTo, ConfigResource, CreateDefinition, CreatePartitions, CreateTopic, DefinitionKind, DeleteGroup,
    DeleteOffsets, DeleteShareState, DeleteTopic, DropDefinition, EventBatch, ExpectedVersion, OffsetToCommit, Outcome,
    ProducerIdAllocated, PutSharePartition, ResourceKind, SharePartitionState, ShareRun, StreamCheck, TermQuery,
    TrimPartition,
};
use daybook_handle::ShardHandle;
use daybook_record::event::{NewEvent, StreamSettings, header, push, push_tombstone};
use daybook_record::{BatchBuilder, BatchHeader, Compression, STAMP_BYTES};
use daybook_types::{
    GroupId, Offset, PartitionId, PartitionIndex, Position, ProducerEpoch, ProducerId, StreamVersion, TimestampMs,
    TopicId, TopicName,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::history::transactions::{self, Decided, Step, Subject, Transactions, producer_of};

const TOPICS: u8 = 4;
const PARTITIONS: i32 = 3;
const GROUPS: u8 = 3;
const PRODUCERS: i64 = 5;
/// Far above the producer ids that the shard allocates.
const FIRST_PRODUCER: i64 = 1_000_000;
const STREAMS: u8 = 8;

/// The data that the shard acknowledged. Batch contents exclude the bytes that the log sets.
#[derive(Clone, Debug, Default)]
pub struct Acknowledged {
    pub appends: BTreeMap<(PartitionId, Offset), Bytes>,
    /// Topics whose deletion was acknowledged or at least asked for: nothing is known of their records.
    pub maybe_deleted: Vec<TopicId>,
    /// The number of accepted event appends.
    pub event_appends: usize,
    /// Appends of transactions.
    pub decided: Decided,
}

/// A source of random commands. Topic ids grow, since an id is never reused.
#[derive(Debug)]
pub struct Workload {
    random: StdRng,
    sequences: BTreeMap<(PartitionId, ProducerId, ProducerEpoch), i32>,
    transactions: Transactions,
    topics: Vec<TopicId>,
    /// The last topic created without streams, which accepts transactions.
    plain_topic: Option<TopicId>,
    next_topic: u64,
    /// The next step of the source.
    next_step: u64,
    sent: u64,
}

impl Workload {
    pub fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            sequences: BTreeMap::new(),
            transactions: Transactions::default(),
            topics: Vec::new(),
            plain_topic: None,
            next_topic: 1,
            next_step: 1,
            sent: 0,
        }
    }

    /// Sends `count` proposals, some at once, and notes the answers. Stops at the first that is not answered.
    pub async fn run(&mut self, shard: &ShardHandle, count: usize, acknowledged: &mut Acknowledged) {
        let mut left = count;
        while left > 0 {
            let mut pending = Vec::new();
            for _ in 0..self.random.random_range(1..12).min(left) {
                left -= 1;
                let commands: Vec<Command> =
                    (0..self.random.random_range(1..4)).map(|_| self.command(acknowledged)).collect();
                let Ok(answer) = shard.submit_all(commands.clone()).await else { return };
                pending.push((commands, answer));
            }
            for (commands, answer) in pending {
                let Ok(Applied { answer: outcomes, .. }) = answer.await else { return };
                assert_eq!(outcomes.len(), commands.len());
                for (command, outcome) in commands.into_iter().zip(outcomes) {
                    self.catch_up(&command, &outcome);
                    self.learn(&command, &outcome);
                    note(command, outcome, acknowledged);
                }
            }
        }
    }

    fn command(&mut self, acknowledged: &mut Acknowledged) -> Command {
        let roll = self.random.random_range(0..100);
        if self.topics.len() < 2 || roll < 3 {
            return self.create_topic();
        }
        match roll {
            3..5 => {
                let id = self.topics.swap_remove(self.random.random_range(0..self.topics.len()));
                acknowledged.maybe_deleted.push(id);
                Command::DeleteTopic(DeleteTopic { id })
            }
            5..8 => {
                let value = ["LogAppendTime", "CreateTime"][self.random.random_range(0..2)];
                let value = self.random.random_bool(0.8).then(|| value.to_owned());
                Command::AlterTopicConfigs(AlterTopicConfigs {
                    id: self.topic(),
                    changes: vec![("message.timestamp.type".to_owned(), value)],
                })
            }
            29..32 => {
                let value = self.random.random_bool(0.7).then(|| "true".to_owned());
                let changes = vec![("daybook.streams".to_owned(), value)];
                Command::AlterTopicConfigs(AlterTopicConfigs { id: self.topic(), changes })
            }
            32..60 => self.append_events(),
            66..69 => self.trim(),
            69..72 => self.compact(),
            63..66 => self.define(),
            60..63 => {
                let kind = ResourceKind::ALL[self.random.random_range(0..ResourceKind::ALL.len())];
                let resource = ConfigResource { kind, name: ["", "0"][self.random.random_range(0..2)].to_owned() };
                let value = self.random.random_bool(0.6).then(|| "LogAppendTime".to_owned());
                let changes = vec![("log.message.timestamp.type".to_owned(), value)];
                Command::AlterConfigs(AlterConfigs { resource, changes })
            }
            8..10 => Command::CreatePartitions(CreatePartitions {
                id: self.topic(),
                total: self.random.random_range(1..PARTITIONS + 2),
            }),
            10..13 => Command::AllocateProducerId(AllocateProducerId),
            13..15 => self.group_state(),
            22..25 => self.advance(),
            15..22 => {
                let group = self.group();
                Command::CommitOffsets(self.offsets(group))
            }
            72..90 => self.transact(),
            25..27 => Command::DeleteGroup(DeleteGroup { group: self.group() }),
            27..29 => Command::DeleteOffsets(DeleteOffsets { group: self.group(), partitions: vec![self.partition()] }),
            _ => self.append(),
        }
    }

    /// A SQL definition command. There are few names, so each kind is sometimes refused.
    fn define(&mut self) -> Command {
        let name = |random: &mut StdRng| format!("view{}", random.random_range(0..4));
        let kind = DefinitionKind::ALL[self.random.random_range(0..2)];
        let this = name(&mut self.random);
        let used = name(&mut self.random);
        let uses = if self.random.random_bool(0.3) { vec![used] } else { Vec::new() };
        let text = format!("CREATE VIEW {this} AS SELECT {}", self.sent);
        match self.random.random_range(0..6) {
            0 => Command::AlterDefinition(AlterDefinition { kind, name: this, text, uses }),
            1 => Command::DropDefinition(DropDefinition { kind, name: this, cascade: self.random.random_bool(0.5) }),
            _ => Command::CreateDefinition(CreateDefinition { kind, name: this, text, uses }),
        }
    }

    /// A step of the only source, which is created if missing and sometimes dropped.
    fn advance(&mut self) -> Command {
        const SOURCE: &str = "shop";
        let kind = DefinitionKind::Source;
        match self.random.random_range(0..12) {
            0 => return Command::DropDefinition(DropDefinition { kind, name: SOURCE.to_owned(), cascade: true }),
            1..4 => {
                let name = SOURCE.to_owned();
                let text = "CREATE SOURCE shop".to_owned();
                return Command::CreateDefinition(CreateDefinition { kind, name, text, uses: Vec::new() });
            }
            _ => {}
        }
        let partition = self.partition();
        let batches = (0..self.random.random_range(0..3)).map(|_| {
            let batch = self.fill(BatchBuilder::new(Compression::None), 2);
            AppendBatch { partition, batch }
        });
        let batches = batches.collect();
        let events = match self.append_events() {
            Command::AppendEvents(events) if self.random.random_bool(0.3) => vec![events],
            _ => Vec::new(),
        };
        let step = self.next_step;
        let progress = Bytes::from(format!("so far: {}", self.sent));
        Command::AdvanceSource(AdvanceSource { source: SOURCE.to_owned(), step, progress, end: None, batches, events })
    }

    fn offsets(&mut self, group: GroupId) -> CommitOffsets {
        let offset = |workload: &mut Self| OffsetToCommit {
            partition: workload.partition(),
            offset: Offset(workload.random.random_range(0..1000)),
            leader_epoch: -1,
            metadata: format!("m{}", workload.sent),
        };
        let offsets = (0..self.random.random_range(1..3)).map(|_| offset(self)).collect();
        CommitOffsets { group, protocol_type: "consumer".to_owned(), offsets }
    }

    /// A command for share groups or membership. Apply refuses many of these, so both paths are tested.
    fn group_state(&mut self) -> Command {
        let group = self.group();
        let partition = self.partition();
        match self.random.random_range(0..8) {
            0 => Command::DeleteShareState(DeleteShareState { group, partitions: None }),
            1 => Command::AlterGroupConfigs(AlterGroupConfigs {
                group,
                changes: vec![("share.record.lock.duration.ms".to_owned(), Some(format!("{}", 15_000 + self.sent)))],
            }),
            2 => {
                let record = self.random.random_bool(0.7).then(|| self.sent.to_string().into());
                let members = vec![(partition.index.0.to_string(), record.clone())];
                Command::PutGroupMembership(daybook_command::PutGroupMembership { group, state: record, members })
            }
            3 => Command::DeleteGroupMembership(daybook_command::DeleteGroupMembership { group }),
            way => {
                let start = self.random.random_range(0..1000);
                let run = ShareRun { first: Offset(start), last: Offset(start + 2), is_done: way > 4, deliveries: 1 };
                let state = SharePartitionState { epoch: 0, start: Offset(start), runs: vec![run] };
                let only_if = self.random.random_bool(0.5).then_some(0);
                Command::PutSharePartition(PutSharePartition { group, partition, only_if, state })
            }
        }
    }

    fn learn(&mut self, command: &Command, outcome: &Outcome) {
        self.transactions.learn(command, outcome);
        match outcome {
            Outcome::AdvanceSource(Ok(_)) => self.next_step += 1,
            Outcome::AdvanceSource(Err(AdvanceRefusal::OutOfStep { last, .. })) => self.next_step = last + 1,
            _ => {}
        }
        if let (Command::CreateTopic(create), Outcome::CreateTopic(Ok(()))) = (command, outcome)
            && create.configs.iter().all(|(name, _)| name != "daybook.streams")
        {
            self.plain_topic = Some(create.id);
        }
    }

    /// After a sequence gap is refused, the producer continues at the log's sequence.
    fn catch_up(&mut self, command: &Command, outcome: &Outcome) {
        let ((partition, batch), refusal) = match (command, outcome) {
            (Command::AppendBatch(append), Outcome::AppendBatch(Err(refusal))) => {
                ((append.partition, &append.batch), refusal)
            }
            (Command::AppendToTransaction(append), Outcome::AppendToTransaction(Err(refusal))) => {
                ((append.partition, &append.batch), refusal)
            }
            _ => return,
        };
        if let AppendRefusal::OutOfOrderSequence { last, .. } = refusal {
            let (producer, epoch) = producer_of(batch);
            self.sequences.insert((partition, producer, epoch), last + 1);
        }
    }

    fn append(&mut self) -> Command {
        let partition = self.partition();
        let mut builder = BatchBuilder::new(Compression::None);
        let producer = self.random.random_range(0..PRODUCERS * 2);
        let count = self.random.random_range(1..5);
        if producer < PRODUCERS {
            let producer = ProducerId(FIRST_PRODUCER + producer);
            let sequence = self.sequences.entry((partition, producer, ProducerEpoch(0))).or_default();
            // Now and then a batch is sent again, or one is left out.
            let first = match self.random.random_range(0..20) {
                0 => (*sequence - count).max(0),
                1 => *sequence + 1,
                _ => *sequence,
            };
            *sequence = first + count;
            builder = builder.producer(producer, ProducerEpoch(0), first);
        }
        Command::AppendBatch(AppendBatch { partition, batch: self.fill(builder, count) })
    }

    fn fill(&mut self, mut builder: BatchBuilder, count: i32) -> Bytes {
        for _ in 0..count {
            self.sent += 1;
            let mut value = vec![0; self.random.random_range(0..3000)];
            self.random.fill(value.as_mut_slice());
            let key = format!("s-{}", self.random.random_range(0..STREAMS)).into_bytes();
            builder.push(TimestampMs(self.random.random_range(0..1_000_000)), Some(&key), Some(&value), &[]);
        }
        builder.build().expect("a few records make a batch")
    }

    fn transact(&mut self) -> Command {
        let any = self.partition();
        let group = self.group();
        let likely = self.plain_topic.filter(|_| self.random.random_bool(0.8)).unwrap_or(any.topic);
        let partition = PartitionId { topic: likely, ..any };
        let subject = Subject { partition, offsets: self.offsets(group.clone()), group };
        match self.transactions.step(&mut self.random, subject) {
            Step::Command(command) => command,
            Step::Append { transactional_id, producer, joins } => {
                transactions::append(transactional_id, partition, joins, self.transactional_batch(partition, producer))
            }
        }
    }

    /// The next batch of a transactional producer. Sometimes one is skipped.
    fn transactional_batch(&mut self, partition: PartitionId, producer: ProducerIdAllocated) -> Bytes {
        let ProducerIdAllocated { id, epoch } = producer;
        let count = self.random.random_range(1..5);
        let sequence = self.sequences.entry((partition, id, epoch)).or_default();
        let first = if self.random.random_range(0..20) == 0 { *sequence + 1 } else { *sequence };
        *sequence = first + count;
        let builder = BatchBuilder::new(Compression::None).transactional(true).producer(id, epoch, first);
        self.fill(builder, count)
    }

    /// A transaction that is committed and one that is aborted, each answered at once.
    pub async fn transact_for_certain(&mut self, shard: &ShardHandle, acknowledged: &mut Acknowledged) {
        let name = TopicName::new("ledger").expect("a legal name");
        let create = CreateTopic { id: self.next_topic_id(), name, partitions: PARTITIONS, configs: Vec::new() };
        let partition = PartitionId { topic: create.id, index: PartitionIndex(0) };
        self.carry_out(shard, Command::CreateTopic(create), acknowledged).await;
        let id = transactions::id(0);
        self.carry_out(shard, transactions::init(id.clone(), None), acknowledged).await;
        for commits in [true, false] {
            let producer = self.transactions.producer(&id).expect("the producer is initialized");
            let sequence = self.sequences.entry((partition, producer.id, producer.epoch)).or_default();
            let builder = BatchBuilder::new(Compression::None).transactional(true).producer(
                producer.id,
                producer.epoch,
                *sequence,
            );
            *sequence += 1;
            let batch = self.fill(builder, 1);
            self.carry_out(shard, transactions::append(id.clone(), partition, true, batch), acknowledged).await;
            self.carry_out(shard, transactions::end(id.clone(), producer, commits, true), acknowledged).await;
        }
    }

    async fn carry_out(&mut self, shard: &ShardHandle, command: Command, acknowledged: &mut Acknowledged) {
        let answer = shard.submit_all(vec![command.clone()]).await.expect("the shard runs");
        let Applied { answer: outcomes, .. } = answer.await.expect("the shard answers");
        let [outcome] = &outcomes[..] else { panic!("{} outcomes of one command", outcomes.len()) };
        self.learn(&command, outcome);
        note(command, outcome.clone(), acknowledged);
    }

    /// Events for one or two streams of a topic, with a random expected version and sometimes a condition. Event ids
    /// come from a small set, so some appends are duplicates.
    fn append_events(&mut self) -> Command {
        let partition = self.partition();
        let mut streams: Vec<StreamCheck> = Vec::new();
        let mut builder = BatchBuilder::new(Compression::None);
        for _ in 0..self.random.random_range(1..3) {
            let stream = format!("s-{}", self.random.random_range(0..STREAMS));
            let name = Bytes::from(stream.clone());
            if streams.iter().any(|check| check.name == name) {
                continue;
            }
            let topic = partition.topic;
            streams.push(StreamCheck { topic, name, expected: self.expectation() });
            match self.random.random_range(0..40) {
                0 => push_tombstone(&mut builder, TimestampMs(1), &stream, "end".to_owned()),
                1 | 2 => {
                    let metadata = format!("$${stream}");
                    let name = Bytes::from(metadata.clone());
                    streams.push(StreamCheck { topic, name, expected: ExpectedVersion::Any });
                    let data = match self.random.random_range(0..3) {
                        0 => StreamSettings::deleted_json(),
                        1 => r#"{"$maxCount":3}"#.to_owned(),
                        _ => r#"{"$tb":2}"#.to_owned(),
                    };
                    self.push_event(&mut builder, &metadata, header::METADATA_TYPE, data.into());
                }
                3 => {}
                _ => {
                    for _ in 0..self.random.random_range(1..4) {
                        let mut data = vec![0; self.random.random_range(0..500)];
                        self.random.fill(data.as_mut_slice());
                        let event_type = ["made", "moved", "gone"][self.random.random_range(0..3)];
                        self.push_event(&mut builder, &stream, event_type, data.into());
                    }
                }
            }
        }
        let condition = self.random.random_bool(0.2).then(|| AppendCondition {
            items: vec![TermQuery { types: vec![Bytes::from_static(b"gone")], tags: vec![Bytes::from_static(b"t1")] }],
            after: self.random.random_bool(0.8).then(|| Position(self.random.random_range(0..1000))),
        });
        let batches = match builder.is_empty() {
            true => Vec::new(),
            false => vec![EventBatch { partition, batch: builder.build().expect("a few events make a batch") }],
        };
        Command::AppendEvents(AppendEvents { streams, condition, batches })
    }

    fn push_event(&mut self, builder: &mut BatchBuilder, stream: &str, event_type: &str, data: Bytes) {
        self.sent += 1;
        let id = if self.random.random_bool(0.1) { self.random.random_range(0..20) } else { self.sent };
        let event = NewEvent {
            id: id.to_string(),
            event_type: event_type.to_owned(),
            tags: (0..self.random.random_range(0..3)).map(|tag| format!("t{tag}")).collect(),
            data,
            ..NewEvent::default()
        };
        push(builder, TimestampMs(1), Some(stream), &event);
    }

    fn expectation(&mut self) -> ExpectedVersion {
        match self.random.random_range(0..8) {
            0 => ExpectedVersion::NoStream,
            1 => ExpectedVersion::Exists,
            2 => ExpectedVersion::SoftDeleted,
            3 | 4 => ExpectedVersion::Exact(StreamVersion(self.random.random_range(0..30))),
            _ => ExpectedVersion::Any,
        }
    }

    fn create_topic(&mut self) -> Command {
        let id = self.next_topic_id();
        let name = TopicName::new(&format!("topic-{}", self.random.random_range(0..TOPICS))).expect("a legal name");
        let mut configs = Vec::new();
        if self.random.random_bool(0.3) {
            configs.push(("segment.bytes".to_owned(), "1048576".to_owned()));
        }
        if self.random.random_bool(0.3) {
            configs.push(("cleanup.policy".to_owned(), "compact,delete".to_owned()));
            configs.push(("delete.retention.ms".to_owned(), "20".to_owned()));
        }
        if self.random.random_bool(0.6) {
            configs.push(("daybook.streams".to_owned(), "true".to_owned()));
        }
        Command::CreateTopic(CreateTopic { id, name, partitions: self.random.random_range(1..=PARTITIONS), configs })
    }

    fn next_topic_id(&mut self) -> TopicId {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.next_topic.to_be_bytes());
        self.next_topic += 1;
        let id = TopicId::from_bytes(id);
        self.topics.push(id);
        id
    }

    /// Sometimes past the end, or back.
    fn trim(&mut self) -> Command {
        let to = self.random.random_bool(0.9).then(|| Offset(self.random.random_range(0..200)));
        Command::TrimPartition(TrimPartition { partition: self.partition(), to })
    }

    /// Only the compaction decision; files are not rewritten here.
    fn compact(&mut self) -> Command {
        let to = Offset(self.random.random_range(0..200));
        Command::CompactedTo(CompactedTo { partition: self.partition(), to, done_to: Offset(0) })
    }

    fn topic(&mut self) -> TopicId {
        self.topics[self.random.random_range(0..self.topics.len())]
    }

    fn partition(&mut self) -> PartitionId {
        PartitionId { topic: self.topic(), index: PartitionIndex(self.random.random_range(0..PARTITIONS)) }
    }

    fn group(&mut self) -> GroupId {
        GroupId::new(&format!("group-{}", self.random.random_range(0..GROUPS)))
    }
}

fn note(command: Command, outcome: Outcome, acknowledged: &mut Acknowledged) {
    if matches!(outcome, Outcome::AppendEvents(Ok(_))) {
        acknowledged.event_appends += 1;
    }
    acknowledged.decided.note(&command, &outcome);
    let (partition, batch, appended) = match (command, outcome) {
        (Command::AppendBatch(append), Outcome::AppendBatch(Ok(appended))) => {
            (append.partition, append.batch, appended)
        }
        (Command::AppendToTransaction(append), Outcome::AppendToTransaction(Ok(appended))) => {
            (append.partition, append.batch, appended)
        }
        _ => return,
    };
    let header = BatchHeader::read(&batch).expect("we built it");
    let records = i64::from(header.record_count);
    assert_eq!(appended.next_offset.0 - appended.base_offset.0, records);
    if appended.log_append_time == TimestampMs::NONE {
        let content = batch.slice(STAMP_BYTES..);
        let before = acknowledged.appends.insert((partition, appended.base_offset), content.clone());
        // A repeat gets the first answer, so it names the same bytes or a batch with the same sequence numbers.
        if header.producer_id == ProducerId::NONE {
            assert!(before.is_none_or(|before| before == content), "one offset was given to two batches");
        } else if let Some(before) = before {
            acknowledged.appends.insert((partition, appended.base_offset), before);
        }
    }
}
