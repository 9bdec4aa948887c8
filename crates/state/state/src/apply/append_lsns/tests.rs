//! The marks in memory and in blocks, across restarts and removals.

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{AppendBatch, Command, CompactedTo, CreateTopic, DeleteTopic, Entry, TrimPartition};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{PartitionIndex, Term, TimestampMs, TopicId, TopicName};

use super::*;

struct Fixture {
    state: ShardState,
    store: Arc<Store>,
    partition: PartitionId,
}

impl Fixture {
    /// A partition with 1,000 batches of two records. The last 99 are not in a checkpoint.
    fn new(partitions: i32) -> Self {
        let store = Arc::new(Store::in_memory());
        let partition = PartitionId { topic: TopicId::from_bytes([1; 16]), index: PartitionIndex(0) };
        let mut fixture = Self { state: ShardState::restore(&store).unwrap(), store, partition };
        let configs = vec![("cleanup.policy".to_owned(), "compact,delete".to_owned())];
        fixture.apply(CreateTopic { id: partition.topic, name: TopicName::new("t").unwrap(), partitions, configs });

        for number in 0..1000 {
            let mut batch = BatchBuilder::new(Compression::None);
            for key in ["a", "b"] {
                batch.push(TimestampMs(1), Some(key.as_bytes()), None, &[]);
            }
            fixture.apply(AppendBatch { partition, batch: batch.build().unwrap() });
            if number % 100 == 0 {
                fixture.checkpoint();
            }
        }
        fixture
    }

    fn apply(&mut self, command: impl Into<Command>) {
        let entry = Entry { time: TimestampMs(1), commands: vec![command.into()] };
        self.state.apply(EntryId { term: Term(1), lsn: self.state.applied.next() }, &entry).unwrap();
    }

    fn checkpoint(&mut self) {
        let mut content = self.state.take_checkpoint();
        content.ops.extend(content.deferred_ops.into_iter().flat_map(|ops| ops(&self.store).unwrap()));
        self.store.commit(content.ops).unwrap();
        content.on_published.into_iter().for_each(|notify| notify());
    }

    fn marks(&self, offsets: Range<i64>) -> Vec<Mark> {
        self.state.derived.append_lsns(self.partition, Offset(offsets.start)..Offset(offsets.end)).unwrap()
    }
}

fn marks_of(batches: impl Iterator<Item = u64>) -> Vec<Mark> {
    batches.map(|number| (Offset(2 * number as i64), Lsn(number + 2))).collect()
}

#[test]
fn each_record_has_its_lsn_before_and_after_a_restart() {
    let mut fixture = Fixture::new(2);
    for _ in 0..2 {
        assert_eq!(fixture.marks(0..2000), marks_of(0..1000));
        for offset in 0..2000 {
            assert_eq!(fixture.marks(offset..offset + 1), marks_of(std::iter::once(offset as u64 / 2)));
        }

        fixture.checkpoint();
        assert!(fixture.state.derived.append_lsns.unstored.lock().is_empty());
        fixture.state = ShardState::restore(&fixture.store).unwrap();
    }
}

#[test]
fn a_topic_with_one_partition_has_no_marks() {
    assert!(Fixture::new(1).marks(0..2000).is_empty());
}

#[test]
fn marks_are_removed_with_their_records() {
    let mut fixture = Fixture::new(2);
    let partition = fixture.partition;
    fixture.apply(TrimPartition { partition, to: Some(Offset(600)) });
    fixture.apply(CompactedTo { partition, to: Offset(1900), done_to: Offset(0) });
    let offsets = vec![Offset(700)..Offset(800), Offset(802)..Offset(1900), Offset(1950)..Offset(1960)];
    fixture.apply(ForgetAppends { partition, offsets });
    fixture.checkpoint();
    assert_eq!(fixture.marks(0..2000), marks_of((256..350).chain([400]).chain(950..1000)));

    fixture.apply(DeleteTopic { id: partition.topic });
    fixture.checkpoint();
    assert_eq!(fixture.store.scan(SPACE, &[]).count(), 0);
}
