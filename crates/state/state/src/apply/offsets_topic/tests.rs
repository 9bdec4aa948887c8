//! Creation and replay. The scenarios `offsets_topic*` in `tests/clients` read the records with Kafka's own decoder.

use daybook_command::state_machine::StateMachine;
use daybook_command::{
    AddToTransaction, AppendBatch, Command, CommitOffsets, CreateTopic, DeleteTopic, Entry, OffsetToCommit, Outcome,
    TransactionRefusal, TransactionalProducer,
};
use daybook_kv::{Options, Store};
use daybook_types::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Term, TopicId, TopicName, TransactionalId};

use super::*;

const ORDERS: u8 = 1;
const OFFSETS: u8 = 2;

fn partition(topic: u8) -> PartitionId {
    PartitionId { topic: TopicId::from_bytes([topic; 16]), index: PartitionIndex(0) }
}

fn create(topic: u8) -> Command {
    let name = TopicName::new(if topic == ORDERS { "o" } else { OFFSETS_TOPIC }).unwrap();
    CreateTopic { id: partition(topic).topic, name, partitions: 1, configs: Vec::new() }.into()
}

fn delete(topic: u8) -> Command {
    DeleteTopic { id: partition(topic).topic }.into()
}

fn commit(group: &str) -> Command {
    let offset =
        OffsetToCommit { partition: partition(ORDERS), offset: Offset(5), leader_epoch: 6, metadata: "m".into() };
    CommitOffsets { group: GroupId::new(group), protocol_type: String::new(), offsets: vec![offset] }.into()
}

fn apply(state: &mut ShardState, commands: &[Command]) -> Vec<Outcome> {
    let entry = Entry { time: TimestampMs(7), commands: commands.to_vec() };
    state.apply(EntryId { term: Term(1), lsn: state.applied.next() }, &entry).unwrap()
}

/// Whether the topic accepts a record from a client.
fn produce(state: &mut ShardState, topic: u8) -> bool {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(TimestampMs(7), Some(b"own"), None, &[]);
    let append = AppendBatch { partition: partition(topic), batch: batch.build().unwrap() };
    matches!(apply(state, &[append.into()])[0], Outcome::AppendBatch(Ok(_)))
}

fn batches(state: &ShardState, topic: u8) -> Vec<bytes::Bytes> {
    state.partitions[&partition(topic)]
        .log()
        .look(|tail| tail.batches.iter().map(|batch| batch.bytes.clone()).collect())
}

fn records(state: &ShardState, topic: u8) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let batches = batches(state, topic);
    let records = batches.iter().flat_map(|batch| daybook_record::records(batch).unwrap()).map(Result::unwrap);
    records.map(|record| (record.key.unwrap().to_vec(), record.value.map(|value| value.to_vec()))).collect()
}

#[test]
fn the_topic_is_read_only_and_begins_with_the_existing_offsets() {
    let mut state = ShardState::empty();
    apply(&mut state, &[create(ORDERS), commit("g")]);
    apply(&mut state, &[create(OFFSETS)]);
    assert!(!produce(&mut state, OFFSETS));
    apply(&mut state, &[delete(ORDERS)]);
    let key = vec![0, 1, 0, 1, b'g', 0, 1, b'o', 0, 0, 0, 0];
    let value = vec![0, 3, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 6, 0, 1, b'm', 0, 0, 0, 0, 0, 0, 0, 7];
    assert_eq!(records(&state, OFFSETS), [(key.clone(), Some(value)), (key, None), (vec![0, 2, 0, 1, b'g'], None)]);
}

#[test]
fn a_transaction_cannot_add_the_topic() {
    let producer = TransactionalProducer {
        transactional_id: TransactionalId::new("t"),
        id: ProducerId(0),
        epoch: ProducerEpoch(0),
    };
    let add = AddToTransaction { producer, partitions: vec![partition(OFFSETS)], groups: Vec::new(), seen: None };
    let outcomes = apply(&mut ShardState::empty(), &[create(OFFSETS), add.into()]);
    assert!(matches!(outcomes[1], Outcome::AddToTransaction(Err(TransactionRefusal::InternalTopic { .. }))));
}

#[test]
fn batches_and_keys_have_a_bounded_size() {
    let mut state = ShardState::empty();
    apply(&mut state, &[create(ORDERS), commit(&"g".repeat(GROUP_NAME_BYTES_MAX + 1))]);
    apply(&mut state, &(0..600).map(|group| commit(&format!("{group:GROUP_NAME_BYTES_MAX$}"))).collect::<Vec<_>>());
    apply(&mut state, &[create(OFFSETS)]);
    assert_eq!((records(&state, OFFSETS).len(), batches(&state, OFFSETS).len()), (600, 3));
}

#[test]
fn replay_from_any_checkpoint_writes_the_same_records() {
    let log = [
        vec![create(ORDERS), commit("a")],
        vec![commit("b"), create(OFFSETS)],
        vec![commit("a"), commit("a")],
        vec![commit("c"), delete(ORDERS)],
    ];
    let run = |mut state: ShardState, entries: &[Vec<Command>]| {
        for commands in entries {
            apply(&mut state, commands);
        }
        state
    };
    let expected = run(ShardState::empty(), &log).digest();
    for checkpoint in 1..=log.len() {
        let dir = tempfile::tempdir().unwrap();
        let kv = Arc::new(Store::open(dir.path(), Options::default()).unwrap());
        let mut content = run(ShardState::empty(), &log[..checkpoint]).take_checkpoint();
        content.ops.extend(content.deferred_ops.into_iter().flat_map(|ops| ops(&kv).unwrap()));
        kv.commit(content.ops).unwrap();
        assert_eq!(run(ShardState::restore(&kv).unwrap(), &log[checkpoint..]).digest(), expected);
    }
}

#[test]
fn checkpoints_and_digests_leave_the_encoding_of_offsets_to_other_threads() {
    let with_groups = |count: usize| {
        let mut state = ShardState::empty();
        apply(&mut state, &[create(ORDERS)]);
        apply(&mut state, &Vec::from_iter((0..count).map(|group| commit(&group.to_string()))));
        state
    };
    assert_eq!(with_groups(100).take_checkpoint().ops.len(), with_groups(0).take_checkpoint().ops.len());

    let mut state = with_groups(100);
    let unread = state.digest();
    assert!(state.derived.groups.read().groups().all(|(_, group)| Arc::strong_count(group) == 2));
    apply(&mut state, &[delete(ORDERS)]);
    assert_eq!(unread, with_groups(100).digest());
    assert_ne!(unread, with_groups(99).digest());
}
