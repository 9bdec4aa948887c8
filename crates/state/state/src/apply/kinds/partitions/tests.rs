//! The share of a checkpoint that runs on the shard's thread. `crates/test/sim/tests/it/history` tests what is restored.

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{Command, CreateTopic, DeleteTopic, Entry};
use daybook_types::{Term, TimestampMs, TopicId, TopicName};

use super::*;

/// The numbers of immediate and deferred operations in the checkpoint that follows `command`.
fn operations(state: &mut ShardState, command: impl Into<Command>) -> (usize, usize) {
    let entry = Entry { time: TimestampMs(1), commands: vec![command.into()] };
    state.apply(EntryId { term: Term(1), lsn: state.applied.next() }, &entry).unwrap();
    let mut content = CheckpointContent::default();
    PartitionsKind.checkpoint(state, &mut content);
    let deferred = content.deferred_ops.into_iter().flat_map(|ops| ops(&Store::in_memory()).unwrap());
    (content.ops.len(), deferred.count())
}

#[test]
fn created_and_deleted_partitions_are_encoded_on_the_thread_of_the_checkpoint() {
    let mut state = ShardState::empty();
    let id = TopicId::from_bytes([1; 16]);
    let create = CreateTopic { id, name: TopicName::new("wide").unwrap(), partitions: 100, configs: Vec::new() };
    assert_eq!(operations(&mut state, create), (0, 100));
    assert_eq!(operations(&mut state, DeleteTopic { id }), (0, 200));
}
