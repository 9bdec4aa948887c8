//! Who may write to a captured topic.

use bytes::Bytes;
use daybook_command::state_machine::StateMachine;
use daybook_command::*;
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{Offset, Term};

use super::*;

/// The sources `s` and `other`, the sink `sink`, and the topic `t`, which `s` is copying.
struct Fixture(ShardState);

impl Fixture {
    fn new() -> Self {
        let mut fixture = Self(ShardState::empty());
        let kinds = [DefinitionKind::Source, DefinitionKind::Source, DefinitionKind::Sink];
        for (name, kind) in ["s", "other", "sink"].into_iter().zip(kinds) {
            fixture.apply(CreateDefinition { kind, name: name.into(), text: "-".into(), uses: vec![] }).unwrap();
        }

        fixture.apply(topic("t")).unwrap();
        fixture.apply(AdvanceCopies { complete: vec![], copying: vec!["t".into()], step: step("s", 1) }).unwrap();
        fixture
    }

    fn apply<C: Proposable>(&mut self, command: C) -> C::Answer {
        let entry = Entry { time: TimestampMs(9), commands: vec![command.into()] };
        let mut outcomes = self.0.apply(EntryId { term: Term(1), lsn: self.0.applied.next() }, &entry).unwrap();
        C::answer(outcomes.remove(0)).unwrap()
    }

    fn append_in_transaction(&mut self, id: &str) -> AppendToTransaction {
        let transactional_id = TransactionalId::new(id);
        let init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: 1000, expected: None };
        let ProducerIdAllocated { id, epoch } = self.apply(init).unwrap();

        let batch = record(BatchBuilder::new(Compression::None).transactional(true).producer(id, epoch, 0));
        AppendToTransaction { transactional_id, partition: PartitionId::default(), joins: true, batch }
    }
}

fn topic(name: &str) -> CreateTopic {
    CreateTopic { id: TopicId::default(), name: TopicName::new(name).unwrap(), partitions: 1, configs: vec![] }
}

fn step(source: &str, step: u64) -> AdvanceSource {
    AdvanceSource { source: source.into(), step, ..AdvanceSource::default() }
}

fn record(mut builder: BatchBuilder) -> Bytes {
    builder.push(TimestampMs(1), None, Some(b"v"), &[]);
    builder.build().unwrap()
}

fn append() -> AppendBatch {
    AppendBatch { partition: PartitionId::default(), batch: record(BatchBuilder::new(Compression::None)) }
}

#[test]
fn a_captured_topic_refuses_other_writers_until_its_source_releases_it() {
    let dropped = DropDefinition { kind: DefinitionKind::Source, name: "s".into(), cascade: false };
    let deselected = AdvanceCopies { complete: vec![], copying: vec![], step: step("s", 2) };

    for release in [Command::from(dropped), deselected.into()] {
        let mut fixture = Fixture::new();
        let created = fixture.0.derived.definitions.borrow().get("sink").unwrap().created;
        let change = SinkChange::Append { epoch: 0, position: Bytes::new(), batches: vec![append()] };
        let writes: [Command; 8] = [
            append().into(),
            fixture.append_in_transaction("client").into(),
            CommitWrites { batches: vec![append()], ..CommitWrites::default() }.into(),
            CommitWrites { truncate_topics: vec![TopicId::default()], ..CommitWrites::default() }.into(),
            CommitWrites { create_topics: vec![topic("renamed")], ..CommitWrites::default() }.into(),
            UpdateSink { sink: "sink".into(), created, change }.into(),
            AdvanceSource { batches: vec![append()], ..step("other", 1) }.into(),
            AdvanceCopies { complete: vec![], copying: vec!["t".into()], step: step("other", 1) }.into(),
        ];
        for write in writes {
            let outcome = format!("{:?}", fixture.apply(write));
            assert!(outcome.contains("ReadOnly(Captured"), "{outcome}");
        }

        fixture.apply(release);
        assert_eq!(fixture.apply(append()).unwrap().base_offset, Offset(0));
    }
}

#[test]
fn a_source_writes_to_its_topic_in_steps_and_in_transactions() {
    let mut fixture = Fixture::new();
    fixture.apply(AdvanceSource { batches: vec![append()], ..step("s", 2) }).unwrap();

    let large = fixture.append_in_transaction("daybook.source.s");
    assert_eq!(fixture.apply(large).unwrap().base_offset, Offset(1));
}
