//! Events with extreme fields.

use std::sync::Arc;

use daybook_command::state_machine::StateMachine;
use daybook_command::{
    AlterTopicConfigs, AppendBatch, AppendCondition, AppendRefusal, Appended, CreateTopic, Entry, EventBatch,
    Proposable, TermQuery,
};
use daybook_kv::{Options, Store};
use daybook_record::event::header::{TAG, TYPE};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{PartitionId, Position, StreamVersion, Term, TopicId, TopicName};
use tempfile::TempDir;

use super::*;
use crate::event_stream::{Located, Order};

/// One event topic. The state is stored and restored after every command.
struct Fixture {
    state: ShardState,
    kv: Arc<Store>,
    _dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let kv = Arc::new(Store::open(dir.path(), Options::default()).unwrap());
        let mut fixture = Self { state: ShardState::empty(), kv, _dir: dir };

        fixture.apply(create(0, 1)).unwrap();
        fixture.set_streams(true);
        fixture
    }

    fn apply<C: Proposable>(&mut self, command: C) -> C::Answer {
        let entry = Entry { time: TimestampMs(1), commands: vec![command.into()] };
        let mut outcomes = self.state.apply(EntryId { term: Term(1), lsn: self.state.applied.next() }, &entry).unwrap();

        let content = self.state.take_checkpoint();
        let deferred = content.deferred_ops.into_iter().flat_map(|ops| ops(&self.kv).unwrap());
        self.kv.commit(deferred.chain(content.ops).collect()).unwrap();
        self.state = ShardState::restore(&self.kv).unwrap();

        C::answer(outcomes.remove(0)).unwrap()
    }

    fn set_streams(&mut self, is_on: bool) {
        let changes = vec![("daybook.streams".to_owned(), Some(is_on.to_string()))];
        self.apply(AlterTopicConfigs { id: TopicId::default(), changes }).unwrap();
    }

    fn produce(&mut self, batch: Bytes) -> Result<Appended, AppendRefusal> {
        self.apply(AppendBatch { partition: PartitionId::default(), batch })
    }

    fn index(&mut self, batch: Bytes) {
        self.apply(IndexRecords { partition: PartitionId::default(), from: Offset(0), to: Offset(2), batch });
    }

    fn events(&self) -> Vec<Located> {
        self.state.streams.index().located(Position(0), Order::Ascending, 10).unwrap()
    }
}

fn create(id: u8, partitions: i32) -> CreateTopic {
    let name = TopicName::new(&id.to_string()).unwrap();
    CreateTopic { id: TopicId::from_bytes([id; 16]), name, partitions, configs: Vec::new() }
}

/// One record for each key length. 0 means no key.
fn batch(key_lengths: &[usize], headers: &[(&'static str, &'static str)]) -> Bytes {
    let headers: Vec<_> = headers.iter().map(|&(name, value)| (name.into(), Some(value.into()))).collect();

    let mut builder = BatchBuilder::new(Compression::None);
    for &length in key_lengths {
        builder.push(TimestampMs(1), (length > 0).then(|| vec![b'k'; length]).as_deref(), Some(b"{}"), &headers);
    }
    builder.build().unwrap()
}

fn based_at(offset: i64, batch: &[u8]) -> Bytes {
    [&offset.to_be_bytes(), &batch[8..]].concat().into()
}

#[test]
fn a_key_that_cannot_name_a_stream_is_refused_and_not_found() {
    let mut fixture = Fixture::new();
    let max = STREAM_KEY_BYTES_MAX;
    assert_eq!(fixture.produce(batch(&[1, max + 1], &[])), Err(AppendRefusal::KeyTooLong { bytes: max + 1, max }));
    assert_eq!(fixture.produce(batch(&[max], &[])).unwrap().base_offset, Offset(0));

    let index = fixture.state.streams.index();
    let topic = TopicId::default();
    let names = [max - 1, max, 70_000].map(|length| vec![b'k'; length]);
    assert_eq!(names.each_ref().map(|name| index.stream(topic, name).unwrap().is_some()), [false, true, false]);
    assert_eq!(names.map(|after| index.streams(topic, &after, 10).unwrap().len()), [1, 0, 0]);
}

#[test]
fn an_earlier_record_with_such_a_key_becomes_an_event_without_a_stream() {
    let mut fixture = Fixture::new();
    let records = batch(&[70_000, 1], &[]);
    fixture.set_streams(false);
    fixture.produce(records.clone()).unwrap();
    fixture.set_streams(true);
    fixture.produce(records.clone()).unwrap_err();

    fixture.index(records);
    assert!(fixture.events().iter().map(|event| event.version).eq([None, Some(StreamVersion(0))]));
}

#[test]
fn an_event_topic_stays_one_after_the_upgrade_of_the_rules() {
    let mut fixture = Fixture::new();
    fixture.set_streams(false);
    fixture.set_streams(true);
    fixture.apply(daybook_command::UpgradeRules { version: daybook_types::RulesVersion::SAFE_DEFAULTS }).unwrap();

    for value in [Some("false".to_owned()), None] {
        let changes = vec![("daybook.streams".to_owned(), value)];
        let refusal = fixture.apply(AlterTopicConfigs { id: TopicId::default(), changes }).unwrap_err();
        assert!(matches!(refusal, daybook_command::TopicRefusal::EventTopic { .. }), "{refusal}");
    }
    fixture.set_streams(true);
}

#[test]
fn a_type_is_not_mistaken_for_a_tag() {
    let last_match = |fixture: &Fixture, tag: &'static str| {
        let items = vec![TermQuery { types: Vec::new(), tags: vec![tag.into()] }];
        fixture.state.streams.index().last_match(&AppendCondition { items, after: None }).unwrap().map(|at| at.0)
    };

    let mut fixture = Fixture::new();
    fixture.produce(batch(&[0], &[(TYPE, "abc"), (TAG, "other")])).unwrap();
    assert_eq!(["abb", "other"].map(|tag| last_match(&fixture, tag)), [None, Some(0)]);
}

#[test]
fn the_base_offset_of_a_producer_does_not_affect_the_index() {
    let mut fixture = Fixture::new();
    fixture.produce(based_at(i64::MAX, &batch(&[1, 2], &[]))).unwrap();

    assert!(fixture.events().iter().map(|event| event.offset.0).eq([0, 1]));
}

#[test]
fn records_after_the_end_of_a_partition_are_not_indexed() {
    for base in [5, i64::MAX] {
        let mut fixture = Fixture::new();
        fixture.produce(batch(&[1], &[])).unwrap();
        fixture.set_streams(false);
        fixture.set_streams(true);

        fixture.index(based_at(base, &batch(&[1], &[])));
        assert_eq!(fixture.events().iter().filter(|event| event.topic.is_some()).count(), 0);
    }
}

#[test]
fn a_refused_append_writes_none_of_its_batches() {
    let mut transactional = BatchBuilder::new(Compression::None).transactional(true);
    transactional.push(TimestampMs(1), None, None, &[]);
    let batches = [batch(&[0], &[]), transactional.build().unwrap()];
    let batches = batches.map(|batch| EventBatch { partition: PartitionId::default(), batch }).into();

    let mut fixture = Fixture::new();
    fixture.apply(AppendEvents { streams: Vec::new(), condition: None, batches }).unwrap_err();
    assert_eq!(fixture.produce(batch(&[0], &[])).unwrap().base_offset, Offset(0));
}

#[test]
fn a_topic_needs_a_possible_number_of_partitions() {
    let mut fixture = Fixture::new();

    fixture.apply(create(1, i32::MAX)).unwrap_err();
    fixture.apply(create(1, 0)).unwrap_err();
}
