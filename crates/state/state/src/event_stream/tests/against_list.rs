//! Lookups must match a plain list of all events, regardless of checkpoints and restarts.

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use bytes::Bytes;
use daybook_command::{AppendCondition, TermQuery};
use daybook_kv::{Op, Options, Space, Store};
use daybook_record::event::Facts;
use daybook_types::{Offset, PartitionIndex, Position, StreamVersion, TopicId};
use proptest::prelude::*;
use tempfile::TempDir;

use crate::event_stream::streams::{BatchToIndex, EventStreams, FrozenIndex};
use crate::event_stream::{EventLocation, Order, STREAM_OF_STREAMS, StreamWatch};

const PARTITIONS: i32 = 3;

#[derive(Clone, Debug)]
enum Step {
    /// Events of one batch: stream (if any), type, tags.
    Post(i32, Vec<(Option<u8>, u8, Vec<u8>)>),
    /// A checkpoint begins.
    Freeze,
    /// The oldest checkpoint that began is in the store.
    Publish,
    /// Everything is checkpointed and restored.
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let event = (proptest::option::weighted(0.9, 0..12_u8), 0..4_u8, proptest::collection::vec(0..5_u8, 0..3));
    let index_batches =
        (0..PARTITIONS, proptest::collection::vec(event, 1..20)).prop_map(|(p, events)| Step::Post(p, events));
    let step =
        prop_oneof![6 => index_batches, 2 => Just(Step::Freeze), 2 => Just(Step::Publish), 1 => Just(Step::Restart)];
    proptest::collection::vec(step, 1..40)
}

#[derive(Clone, Debug)]
struct Listed {
    stream: Option<(Bytes, StreamVersion)>,
    event_type: u8,
    tags: Vec<u8>,
    partition: i32,
    offset: Offset,
}

struct Fixture {
    dir: TempDir,
    topic: TopicId,
    kv: Arc<Store>,
    streams: EventStreams,
    frozen: Vec<FrozenIndex>,
    list: Vec<Listed>,
    ends: BTreeMap<i32, Offset>,
    versions: BTreeMap<Bytes, u64>,
}

fn open(dir: &Path) -> Arc<Store> {
    Arc::new(Store::open(dir, Options::default()).expect("the store opens"))
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().expect("a temporary directory can be made");
        let kv = open(&dir.path().join("0"));
        let mut streams = EventStreams::restore(&kv).expect("an empty store is an empty index");
        let topic = TopicId::from_bytes([7; 16]);
        streams.add_topic(topic, std::iter::empty());
        let (frozen, list, ends, versions) = Default::default();
        Self { dir, topic, kv, streams, frozen, list, ends, versions }
    }

    fn run(&mut self, step: &Step) {
        match step {
            Step::Post(partition, events) => self.index_batches(*partition, events),
            Step::Freeze => self.frozen.push(self.streams.freeze()),
            Step::Publish => self.publish(),
            Step::Restart => {
                self.frozen.push(self.streams.freeze());
                while !self.frozen.is_empty() {
                    self.publish();
                }
                let before = self.streams.digest();
                self.streams = EventStreams::restore(&self.kv).expect("what was written can be read");
                assert_eq!(self.streams.digest(), before);
            }
        }
    }

    fn index_batches(&mut self, partition: i32, events: &[(Option<u8>, u8, Vec<u8>)]) {
        let base = *self.ends.entry(partition).or_default();
        let mut facts = Vec::new();
        for (delta, (stream, event_type, tags)) in events.iter().enumerate() {
            let name = stream.map(|stream| Bytes::from(format!("s-{stream}")));
            facts.push((
                delta as i64,
                Facts {
                    stream: name.clone(),
                    id: self.list.len() as u64 + 1,
                    event_type: Some(Bytes::copy_from_slice(&[*event_type])),
                    tags: tags.iter().map(|tag| Bytes::copy_from_slice(&[*tag])).collect(),
                    expected: None,
                    settings: None,
                    is_null: false,
                },
            ));
            let stream = name.map(|name| {
                let version = self.versions.entry(name.clone()).or_default();
                *version += 1;
                (name, StreamVersion(*version - 1))
            });
            let offset = Offset(base.0 + delta as i64);
            self.list.push(Listed { stream, event_type: *event_type, tags: tags.clone(), partition, offset });
        }
        self.ends.insert(partition, Offset(base.0 + events.len() as i64));
        let batch = BatchToIndex { topic: self.topic, partition: PartitionIndex(partition), base, facts: &facts };
        self.streams.index_batches(&[batch]).expect("the store can be read");
    }

    fn publish(&mut self) {
        if self.frozen.is_empty() {
            return;
        }
        let mut frozen = self.frozen.remove(0);
        let ops = frozen.ops(&self.kv).expect("the store can be read");
        self.kv.commit(ops).expect("the store can be written");
        frozen.release_memory();
    }

    /// Runs lookups from several starting points and compares them with the list.
    fn check(&self) {
        let index = self.streams.index();
        let end = self.list.len() as u64;
        assert_eq!(*index.end().borrow(), Position(end));
        for from in [0, 1, end / 3, end / 2, end.saturating_sub(1), end, end + 5] {
            self.check_order(Position(from));
            self.check_first_events(Position(from));
            for item in [query(&[1], &[]), query(&[], &[2]), query(&[0, 3], &[1]), query(&[], &[0, 4])] {
                self.check_matches(&item, Position(from));
            }
        }
        for (name, count) in &self.versions {
            let stream = index.stream(self.topic, name).expect("readable").expect("the stream is known");
            assert_eq!(stream.next, StreamVersion(*count));
            let locations: Vec<(StreamVersion, EventLocation)> = self
                .list
                .iter()
                .enumerate()
                .filter_map(|(position, listed)| {
                    let (_, version) = listed.stream.as_ref().filter(|(stream, _)| stream == name)?;
                    let partition = PartitionIndex(listed.partition);
                    let position = Position(position as u64);
                    Some((*version, EventLocation { partition, offset: listed.offset, position, id: position.0 + 1 }))
                })
                .collect();
            assert_eq!(stream.last, locations.last().map(|(_, location)| *location));
            for (from, to) in [(0, *count), (*count / 2, *count), (*count / 3, *count / 2), (*count, *count + 3)] {
                let found =
                    index.locations(self.topic, name, StreamVersion(from), StreamVersion(to)).expect("readable");
                let to = to.min(*count);
                assert_eq!(found, locations[from as usize..to as usize], "{name:?} from {from} to {to}");
            }
        }
        let streams = index.streams(self.topic, b"", 100).expect("readable");
        let names: Vec<&[u8]> = streams.iter().map(|(name, _)| &name[..]).collect();
        assert_eq!(names, self.versions.keys().map(|name| &name[..]).collect::<Vec<_>>());
    }

    fn check_order(&self, from: Position) {
        let index = self.streams.index();
        let mut at = from;
        let mut seen = Vec::new();
        loop {
            let found = index.located(at, Order::Ascending, 7).expect("readable");
            let Some(last) = found.last() else { break };
            at = last.position.next();
            seen.extend(found);
        }
        let expected = self.list.iter().enumerate().skip(from.0 as usize);
        assert_eq!(seen.len(), expected.clone().count());
        for (located, (position, listed)) in seen.iter().zip(expected) {
            assert_eq!(located.position, Position(position as u64));
            assert_eq!(
                (located.topic, located.partition.0, located.offset),
                (Some(self.topic), listed.partition, listed.offset)
            );
            assert_eq!(located.version, listed.stream.as_ref().map(|(_, version)| *version));
        }
        let mut at = from;
        let mut back = Vec::new();
        loop {
            let found = index.located(at, Order::Descending, 7).expect("readable");
            let Some(last) = found.last() else { break };
            at = last.position;
            back.extend(found.iter().map(|located| located.position.0));
        }
        let end = from.0.min(self.list.len() as u64);
        assert_eq!(back, (0..end).rev().collect::<Vec<_>>());
    }

    fn check_first_events(&self, from: Position) {
        let index = self.streams.index();
        let end = Position(self.list.len() as u64);
        let is_first = |at: &u64| self.list[*at as usize].stream.as_ref().is_some_and(|(_, version)| version.0 == 0);
        let found = |positions, order| -> Vec<u64> {
            let found = index.first_events(positions, order, 5).expect("readable");
            found.iter().map(|(_, first)| first.location.position.0).collect()
        };

        assert_eq!(found(from..end, Order::Ascending), Vec::from_iter((from.0..end.0).filter(is_first).take(5)));
        let earlier = (0..from.0.min(end.0)).rev().filter(is_first).take(5);
        assert_eq!(found(Position(0)..from, Order::Descending), Vec::from_iter(earlier));

        let nearest = index.nearest_in(&[self.topic], from, Order::Ascending).expect("readable");
        assert_eq!(nearest, (from < end).then_some(from));
    }

    fn check_matches(&self, item: &TermQuery, from: Position) {
        let index = self.streams.index();
        let matching: Vec<u64> = (0..self.list.len())
            .filter(|at| {
                let listed = &self.list[*at];
                (item.types.is_empty() || item.types.iter().any(|name| name[0] == listed.event_type))
                    && item.tags.iter().all(|tag| listed.tags.contains(&tag[0]))
            })
            .map(|at| at as u64)
            .collect();
        let items = std::slice::from_ref(item);
        let found = index.matches(items, from, Order::Ascending, 100_000).expect("readable");
        let later: Vec<u64> = matching.iter().copied().filter(|at| *at >= from.0).collect();
        assert_eq!(found.iter().map(|position| position.0).collect::<Vec<_>>(), later, "{item:?} from {from}");
        let found = index.matches(items, from, Order::Descending, 100_000).expect("readable");
        let earlier: Vec<u64> = matching.iter().rev().copied().filter(|at| *at <= from.0).collect();
        assert_eq!(found.iter().map(|position| position.0).collect::<Vec<_>>(), earlier, "{item:?} back from {from}");
        let condition = AppendCondition { items: vec![item.clone()], after: from.0.checked_sub(1).map(Position) };
        let last = index.last_match(&condition).expect("readable").map(|position| position.0);
        assert_eq!(last, later.last().copied(), "{item:?} after {from}");
    }
}

fn query(types: &[u8], tags: &[u8]) -> TermQuery {
    let bytes = |terms: &[u8]| terms.iter().map(|term| Bytes::copy_from_slice(&[*term])).collect();
    TermQuery { types: bytes(types), tags: bytes(tags) }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn look_ups_agree_with_a_list_of_all_events(steps in steps()) {
        let mut fixture = Fixture::new();
        for step in &steps {
            fixture.run(step);
        }
        fixture.check();
    }
}

#[test]
fn chunks_longer_than_a_page_are_cut_and_found_again() {
    let mut fixture = Fixture::new();
    for round in 0..6 {
        for _ in 0..30 {
            fixture.index_batches(round % PARTITIONS, &vec![(Some(1), 1, vec![2]); 100]);
        }
        fixture.run(&Step::Freeze);
        fixture.run(&Step::Publish);
    }
    fixture.check();
    fixture.run(&Step::Restart);
    fixture.check();
    drop(fixture.dir);
}

#[test]
fn an_event_wakes_only_the_watches_of_its_stream() {
    let has_changed =
        |watch: &mut StreamWatch| pin!(watch.changed()).poll(&mut Context::from_waker(Waker::noop())).is_ready();
    let mut fixture = Fixture::new();
    let mut watches =
        ["s-1", "s-2", STREAM_OF_STREAMS].map(|name| fixture.streams.index().watch_stream(name.as_bytes()));
    drop(fixture.streams.index().watch_stream(b"s-1"));

    for expected in [[true, false, true], [true, false, false]] {
        fixture.index_batches(0, &[(Some(1), 1, vec![])]);
        assert_eq!(watches.each_mut().map(has_changed), expected);
    }
}

#[test]
fn a_dropped_topic_leaves_no_stream_behind() {
    let mut fixture = Fixture::new();
    fixture.index_batches(0, &vec![(Some(1), 1, vec![]); 10]);
    fixture.run(&Step::Restart);
    fixture.streams.drop_topic(fixture.topic);
    fixture.streams.add_topic(fixture.topic, std::iter::empty());
    assert_eq!(fixture.streams.index().stream(fixture.topic, b"s-1").expect("readable"), None);
    fixture.run(&Step::Restart);
    fixture.run(&Step::Restart);
    assert_eq!(fixture.kv.scan(Space::Streams, &[]).count(), 0);
    assert_eq!(fixture.kv.scan(Space::Versions, &[]).count(), 0);
    // Positions continue; those of the dropped topic remain gaps.
    assert_eq!(*fixture.streams.index().end().borrow(), Position(10));
    let found = fixture.streams.index().located(Position(0), Order::Ascending, 20).expect("readable");
    assert!(found.iter().all(|located| located.topic.is_none()) && found.len() == 10);
}

#[test]
fn a_condition_does_not_search_the_events_before_its_position() {
    // Type 1 and tag 1 are both frequent, but no event has both.
    let events: Vec<_> = (0..1000).flat_map(|_| [(None, 1, vec![0]), (None, 0, vec![1])]).collect();
    let mut fixture = Fixture::new();
    fixture.index_batches(0, &events);
    fixture.run(&Step::Restart);
    // Damage the index of the old events, so that a search that reaches them fails.
    let keys = fixture.kv.scan(Space::Terms, &[]).map(|item| item.expect("readable").0);
    let damage: Vec<_> =
        keys.map(|key| Op::Put { space: Space::Terms, key, value: Bytes::from_static(&[0xff]) }).collect();
    fixture.kv.commit(damage).expect("the store can be written");
    fixture.index_batches(0, &events);

    let search = |after| fixture.streams.index().last_match(&AppendCondition { items: vec![query(&[1], &[1])], after });
    assert_eq!(search(Some(Position(3990))).expect("old events are not read"), None);
    assert!(search(None).is_err());
}
