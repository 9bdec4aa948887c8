//! `EventStreams`, the side of the index of event streams that only apply uses. Readers use `index.rs`.
//!
//! An append takes two steps here. First it is decided: the expected versions and the condition are checked, and a
//! retry is recognized. After the partitions have appended the batches, each event gets its version in its stream and
//! its position in the order of all events, and is added to the index in memory. A checkpoint *freezes* that part, and
//! writes it to the index store.
//!
//! `Facts` has what the index needs from a record: its stream, id, type, tags and expected version. The part in memory
//! is a *generation*, in which `Touched` has a changed stream with its new events. A *term* is the hash of a type, a
//! tag, a topic or an id. A *tombstone* is the event that deletes a stream permanently.
//!
//! *Apply* is the state machine that executes the committed commands of the log. A *checkpoint* saves the replicated
//! state in the *index store*, an embedded key-value store, so that a restart need not apply the whole log. `judge`
//! decides one stream of an append. It compares the expected version, and recognizes a retry by the ids of the events
//! that the stream already has. An *imported* stream keeps the versions that it had in another store. The *metadata
//! stream* of a stream has its settings, and `fact.described()` names the stream to which such an event applies.
//! `chain` adds to a hash that members compare.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{
    ActualVersion, AppendEvents, AppendRefusal, EventsAppended, EventsRefusal, ExpectedVersion, StreamConflict,
    StreamSpan,
};
use daybook_kv::{KvError, Op, Space, Store};
use daybook_record::event::{Expectation, Facts, METADATA_PREFIX};
use daybook_types::codec::{Codec, DecodeError, Layout, Reader, ToEnd};
use daybook_types::{FaultKind, Offset, PartitionIndex, Position, StreamVersion, TopicId};
use hashbrown::hash_map::EntryRef;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::event_stream::expected_version_and_retries::{StreamDecision, fits, judge};
use crate::event_stream::first_events::{FirstEvent, STREAM_OF_STREAMS};
use crate::event_stream::generation::{Generation, STREAM_KEY_BYTES_MAX, Touched};
use crate::event_stream::index::{Memory, StreamIndex};
use crate::event_stream::position_gaps::PositionGaps;
use crate::event_stream::stored::{EventLocation, Stream, StreamId};
use crate::event_stream::term::IndexTerm;
use crate::event_stream::topics::{EventTopic, EventTopics, TopicNumber};

const COUNTERS_KEY: &[u8] = b"events";
const COUNTERS_FORMAT_VERSION: u8 = 1;
/// Keys of a dropped topic that one checkpoint removes.
const SWEPT_KEYS_MAX: usize = 200_000;

/// The index as apply sees it.
#[derive(Debug)]
pub struct EventStreams {
    index: Arc<StreamIndex>,
    counters: Counters,
    /// Dropped event topics whose keys are still in the index store.
    dropped: BTreeSet<TopicNumber>,
    changed_topics: BTreeSet<TopicId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Codec)]
struct Counters {
    next_position: Position,
    next_stream: u64,
    next_topic: u32,
    /// Hash chain over all indexed events in order: equal chains mean equal indexes.
    contents: u64,
}

/// A batch that was appended to the log.
#[derive(Clone, Copy, Debug)]
pub struct BatchToIndex<'a> {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The offset that its first record got.
    pub base: Offset,
    /// Its records, each with its distance from the first.
    pub facts: &'a [(i64, Facts)],
}

#[derive(Debug, Error)]
pub enum RestoreError {
    #[error(transparent)]
    Index(#[from] KvError),
    #[error("event topic {topic}: {source}")]
    Topic { topic: TopicId, source: DecodeError },
    #[error("the counters of the stream index are malformed or of a newer format")]
    Counters,
    #[error("the index store has a malformed key in the space of event topics")]
    Key,
}

impl RestoreError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Index(error) => error.kind(),
            _ => FaultKind::Corrupt,
        }
    }
}

/// What to do with an append.
#[derive(Debug)]
pub enum Decision {
    Take(Decided),
    /// The append is a retry; this is the original answer.
    Repeat(EventsAppended),
    Refuse(EventsRefusal),
}

/// An accepted append.
#[derive(Debug)]
pub struct Decided {
    /// Version of the first event of each stream that is written.
    firsts: Vec<Option<StreamVersion>>,
    /// Index in the command of each stream's last event.
    lasts: Vec<usize>,
    counts: Vec<u64>,
}

impl EventStreams {
    pub fn empty() -> Self {
        Self::new(None, EventTopics::default(), Counters::default(), BTreeSet::new())
    }

    /// The index as of the last checkpoint.
    pub fn restore(kv: &Arc<Store>) -> Result<Self, RestoreError> {
        let mut topics = EventTopics::default();
        for item in kv.scan(Space::EventTopics, &[]) {
            let (key, value) = item?;
            let id = <[u8; 16]>::try_from(key.as_ref()).map_err(|_| RestoreError::Key)?;
            let topic = TopicId::from_bytes(id);
            topics.put(topic, EventTopic::decode(value).map_err(|source| RestoreError::Topic { topic, source })?);
        }
        let (counters, gaps, dropped) = match kv.get(Space::Meta, COUNTERS_KEY)? {
            Some(bytes) => decode_counters(bytes).ok_or(RestoreError::Counters)?,
            None => Default::default(),
        };

        let streams = Self::new(Some(Arc::clone(kv)), topics, counters, dropped);
        *streams.index.gaps.write() = gaps;
        Ok(streams)
    }

    /// Leaves the next `count` positions unused. No event may have been indexed since the last checkpoint.
    pub fn skip_positions(&mut self, count: u64) {
        if count == 0 {
            return;
        }
        let next = self.counters.next_position.plus(count);
        let before = std::mem::replace(&mut self.index.memory.write().active, Generation::new(next));
        assert!(before.is_empty(), "the positions of one generation are consecutive");

        self.index.gaps.write().push(self.counters.next_position..next);
        self.index.end.send_replace(next);
        self.counters.next_position = next;
    }

    fn new(kv: Option<Arc<Store>>, topics: EventTopics, counters: Counters, dropped: BTreeSet<TopicNumber>) -> Self {
        let index = Arc::new(StreamIndex::new(kv, topics, counters.next_position));
        Self { index, counters, dropped, changed_topics: BTreeSet::new() }
    }

    /// The half that readers share.
    pub fn index(&self) -> &Arc<StreamIndex> {
        &self.index
    }

    /// The hash chain of all indexed events, and the counters, for the digest.
    pub fn digest(&self) -> [u64; 4] {
        let Counters { next_position, next_stream, next_topic, contents } = self.counters;
        [next_position.0, next_stream, next_topic.into(), contents]
    }

    /// Gives a topic an index. `partitions`: where its records begin and end now; they are indexed later, by `advance`.
    pub fn add_topic(&mut self, id: TopicId, partitions: impl Iterator<Item = (PartitionIndex, Offset, Offset)>) {
        let number = TopicNumber(self.counters.next_topic);
        self.counters.next_topic += 1;
        let pending: BTreeMap<_, _> =
            partitions.filter(|(_, start, end)| start < end).map(|(index, start, _)| (index, start)).collect();
        self.chain(&[u64::from(number.0), pending.len() as u64]);
        self.index.change_topics(|topics| topics.put(id, EventTopic { number, pending }));
        self.changed_topics.insert(id);
    }

    /// Drops a topic's index, if it has one. Positions of its events stay gaps.
    pub fn drop_topic(&mut self, id: TopicId) {
        let Some(topic) = self.index.change_topics(|topics| topics.remove(id)) else { return };
        self.chain(&[u64::from(topic.number.0), u64::MAX]);
        self.index.memory.write().active.drop_topic(topic.number);
        self.dropped.insert(topic.number);
        self.changed_topics.insert(id);
    }

    pub fn topic(&self, id: TopicId) -> Option<EventTopic> {
        self.index.topic(id)
    }

    /// The next offset to index, if the partition's index is being built.
    pub fn pending(&self, id: TopicId, partition: PartitionIndex) -> Option<Offset> {
        self.index.topics.read().get(id)?.pending.get(&partition).copied()
    }

    /// Records of a partition up to `to` are indexed; `is_done`: from now on new ones are indexed as they are appended.
    pub fn advance(&mut self, id: TopicId, partition: PartitionIndex, to: Offset, is_done: bool) {
        self.index.change_topics(|topics| {
            let Some(mut topic) = topics.remove(id) else { return };
            match is_done {
                true => topic.pending.remove(&partition),
                false => topic.pending.insert(partition, to),
            };
            topics.put(id, topic);
        });
        self.changed_topics.insert(id);
    }

    /// Decides an append. `facts`: those of all its events in order, each with its distance from its batch's first.
    pub fn decide(&self, append: &AppendEvents, facts: &[(i64, Facts)]) -> Result<Decision, KvError> {
        let streams = append.streams.len();
        let mut ids: Vec<Vec<u64>> = vec![Vec::new(); streams];
        let mut lasts = vec![0; streams];
        let mut stream = 0;
        for (number, (_, fact)) in facts.iter().enumerate() {
            let Some(name) = &fact.stream else { continue };
            // Events are in the order of their streams, so the search continues where the previous one ended.
            let Some(found) = (stream..streams).chain(0..stream).find(|at| append.streams[*at].name == *name) else {
                return Ok(Decision::Refuse(EventsRefusal::DamagedBatch));
            };
            stream = found;
            ids[stream].push(fact.id);
            lasts[stream] = number;
        }
        let mut firsts = Vec::with_capacity(streams);
        let mut conflicts = Vec::new();
        let mut taken = 0;
        let mut repeated = 0;
        let mut partly = None;
        let mut spans = Vec::with_capacity(streams);
        for (number, (check, ids)) in append.streams.iter().zip(&ids).enumerate() {
            let stream_number = number as u32;
            let Some(topic) = self.index.topic(check.topic) else {
                return Ok(Decision::Refuse(EventsRefusal::NotEventTopic { topic: check.topic }));
            };
            if !topic.is_ready() {
                return Ok(Decision::Refuse(EventsRefusal::Indexing { topic: check.topic }));
            }
            let stream = self.index.stream_of(topic.number, &check.name)?;
            let stored_ids = |from, to| -> Result<Vec<u64>, KvError> {
                Ok(self
                    .index
                    .locations_of(topic.number, &check.name, None, from, to)?
                    .iter()
                    .map(|(_, location)| location.id)
                    .collect())
            };
            let mut first = None;
            let mut span = None;
            match judge(stream.as_ref(), check.expected, ids, stored_ids)? {
                StreamDecision::Take(next) => {
                    if !ids.is_empty() {
                        taken += 1;
                        first = Some(next);
                    }
                }
                StreamDecision::Repeated(from) => {
                    repeated += 1;
                    let last = from.plus(ids.len() as u64 - 1);
                    let location = self.index.locations_of(topic.number, &check.name, None, last, last.next())?;
                    let last_position = location.first().map_or(Position(0), |(_, location)| location.position);
                    span = Some(StreamSpan { first_version: from, last_version: last, last_position });
                }
                StreamDecision::PartlyRepeated => partly = partly.or(Some(stream_number)),
                StreamDecision::Conflict(actual) => conflicts.push(StreamConflict { stream: stream_number, actual }),
                StreamDecision::Tombstoned => {
                    return Ok(Decision::Refuse(EventsRefusal::Tombstoned { stream: stream_number }));
                }
            }
            firsts.push(first);
            spans.push(span);
        }
        // A retry is recognized before any conflict, because its own earlier events have changed the versions. An
        // append that repeats only some of its events is refused below.
        if repeated > 0 && taken == 0 && partly.is_none() {
            let last_position = spans.iter().flatten().map(|span| span.last_position).max();
            return Ok(Decision::Repeat(EventsAppended { spans, last_position, repeated: true }));
        }
        if !conflicts.is_empty() {
            return Ok(Decision::Refuse(EventsRefusal::Conflicts(conflicts)));
        }
        if let Some(stream) = partly.or_else(|| spans.iter().position(Option::is_some).map(|stream| stream as u32)) {
            return Ok(Decision::Refuse(EventsRefusal::PartlyRepeated { stream }));
        }
        if let Some(condition) = &append.condition
            && let Some(position) = self.index.last_match(condition)?
        {
            // The events that match the condition can be those of an earlier attempt of this same append.
            if let Some(last_position) = self.repeated_without_stream(facts)? {
                return Ok(Decision::Repeat(EventsAppended {
                    spans,
                    last_position: Some(last_position),
                    repeated: true,
                }));
            }
            return Ok(Decision::Refuse(EventsRefusal::ConditionFailed { position }));
        }
        let counts = ids.iter().map(|ids| ids.len() as u64).collect();
        Ok(Decision::Take(Decided { firsts, lasts, counts }))
    }

    /// If all these events without a stream already exist consecutively, returns the position of the last.
    fn repeated_without_stream(&self, facts: &[(i64, Facts)]) -> Result<Option<Position>, KvError> {
        let Some((_, first)) = facts.first() else { return Ok(None) };
        if first.id == 0 || facts.iter().any(|(_, fact)| fact.stream.is_some()) {
            return Ok(None);
        }
        let Some(begin) = self.index.position_of_id(first.id)? else { return Ok(None) };
        for (number, (_, fact)) in facts.iter().enumerate().skip(1) {
            if fact.id == 0 || self.index.position_of_id(fact.id)? != Some(begin.plus(number as u64)) {
                return Ok(None);
            }
        }
        Ok(Some(begin.plus(facts.len() as u64 - 1)))
    }

    /// The answer to an append whose events were indexed from position `first`.
    pub fn appended(decided: &Decided, first: Position, events: usize) -> EventsAppended {
        let span = |stream: usize| {
            let first_version = decided.firsts[stream]?;
            let last_version = StreamVersion(first_version.0 + decided.counts[stream] - 1);
            let last_position = first.plus(decided.lasts[stream] as u64);
            Some(StreamSpan { first_version, last_version, last_position })
        };
        let spans = (0..decided.firsts.len()).map(span).collect();
        let last_position = (events > 0).then(|| Position(first.0 + events as u64 - 1));
        EventsAppended { spans, last_position, repeated: false }
    }

    /// Checks the expected versions set by Kafka producers, record by record. A topic without an index has none.
    pub fn check_expectations(
        &self,
        topic: TopicId,
        facts: &[(i64, Facts)],
    ) -> Result<Result<(), AppendRefusal>, KvError> {
        let Some(last) = facts.iter().rposition(|(_, fact)| fact.expected.is_some()) else { return Ok(Ok(())) };
        let Some(found) = self.index.topic(topic) else { return Ok(Ok(())) };
        let mut written: BTreeMap<&[u8], u64> = BTreeMap::new();
        for (record, (_, fact)) in facts[..=last].iter().enumerate() {
            let Some(name) = fact.stream.as_deref() else { continue };
            let already = written.get(name).copied().unwrap_or(0);
            if record < last {
                written.insert(name, already + 1);
            }
            let Some(expected) = fact.expected else { continue };
            if !found.is_ready() {
                return Ok(Err(AppendRefusal::Indexing { topic }));
            }
            let stream = self.index.stream_of(found.number, name)?;
            let actual = match (already, stream.as_ref().map_or(StreamVersion(0), |stream| stream.next)) {
                (0, _) => stream.as_ref().map_or(ActualVersion::None, Stream::actual),
                (already, next) => ActualVersion::At(StreamVersion(next.0 + already - 1)),
            };
            let expected = match expected {
                Expectation::Any => ExpectedVersion::Any,
                Expectation::NoStream => ExpectedVersion::NoStream,
                Expectation::Exact(version) => ExpectedVersion::Exact(version),
            };
            if !fits(expected, actual) {
                let stream = String::from_utf8_lossy(name).into_owned();
                return Ok(Err(AppendRefusal::WrongVersion { record: record as i32, stream, expected, actual }));
            }
        }
        Ok(Ok(()))
    }

    /// Moves each imported stream of an accepted append to the version of its first event.
    pub fn skip_versions(&mut self, append: &AppendEvents, decided: &Decided) -> Result<(), KvError> {
        for (check, first) in append.streams.iter().zip(&decided.firsts) {
            let (ExpectedVersion::Imported(_), Some(first)) = (check.expected, *first) else { continue };
            let Some(topic) = self.index.topic(check.topic) else { continue };

            let index = Arc::clone(&self.index);
            self.touch(&mut index.memory.write(), topic.number, &check.name)?.skip_to(first);
        }
        Ok(())
    }

    /// Indexes batches atomically, skipping those of topics without an index. Returns the position of the first record.
    pub fn index_batches(&mut self, batches: &[BatchToIndex<'_>]) -> Result<Position, KvError> {
        let first = self.counters.next_position;
        let index = Arc::clone(&self.index);
        let mut memory = index.memory.write();
        let earlier_streams = memory.active.first_events.len();
        for batch in batches {
            let Some(number) = index.topics.read().get(batch.topic).map(|topic| topic.number) else { continue };
            let positions = (self.counters.next_position.0..).map(Position).take(batch.facts.len());
            memory.active.terms.entry(IndexTerm::of_topic(number).0).or_default().extend(positions);
            for (delta, fact) in batch.facts {
                let offset = Offset(batch.base.0 + delta);
                self.index_record(&mut memory, number, batch.partition, offset, fact)?;
            }
        }
        let has_new_streams = memory.active.first_events.len() > earlier_streams;
        drop(memory);

        index.end.send_replace(self.counters.next_position);
        let written = batches.iter().flat_map(|batch| batch.facts).filter_map(|(_, fact)| fact.stream.as_deref());
        index.waiters.wake(written.chain(has_new_streams.then_some(STREAM_OF_STREAMS.as_bytes())));
        Ok(first)
    }

    fn index_record(
        &mut self,
        memory: &mut Memory,
        topic: TopicNumber,
        partition: PartitionIndex,
        offset: Offset,
        fact: &Facts,
    ) -> Result<(), KvError> {
        let position = self.counters.next_position;
        let mut version = None;

        // A topic can have longer keys from before it became an event topic. Those events have no stream.
        let name = fact.stream.as_deref().filter(|name| name.len() <= STREAM_KEY_BYTES_MAX);
        if let Some(name) = name {
            let touched = self.touch(memory, topic, name)?;
            let stream = &mut touched.stream;
            // An event after a soft deletion recreates the stream, and a tombstone ends it. Both hide all earlier
            // events.
            if !stream.is_tombstoned && (stream.settings.is_deleted() || fact.is_tombstone()) {
                stream.created_version = stream.next;
                stream.settings.truncate_before = None;
            }
            assert!(stream.last.is_none_or(|last| last.position < position), "the positions of a stream ascend");

            let location = EventLocation { partition, offset, position, id: fact.id };
            touched.locations.push(location);
            let is_first = stream.last.replace(location).is_none();
            stream.is_tombstoned |= fact.is_tombstone();
            version = Some(stream.next);
            let fingerprint = [xxh3_64(name), stream.next.0, position.0, offset.0 as u64, partition.0 as u64, fact.id];
            let first_event = is_first.then(|| FirstEvent::of(name, topic, stream.next, location)).flatten();
            stream.next = stream.next.next();
            self.chain(&fingerprint);

            if !fact.is_tombstone() {
                memory.active.first_events.extend(first_event);
            } else if METADATA_PREFIX.len() + name.len() <= STREAM_KEY_BYTES_MAX {
                // SQL finds the streams with hidden events by the entries of their metadata streams
                // (`limited_streams.rs`). A tombstone hides events too, so it creates that entry.
                self.touch(memory, topic, &[METADATA_PREFIX.as_bytes(), name].concat())?;
            }
        } else {
            self.chain(&[position.0, offset.0 as u64, partition.0 as u64, fact.id]);
            if fact.id != 0 {
                memory.active.terms.entry(IndexTerm::of_id(fact.id).0).or_default().push(position);
            }
        }

        if let (Some(settings), Some(name)) = (fact.settings, name.and(fact.described())) {
            self.touch(memory, topic, name)?.stream.replace_settings(settings);
            self.chain(&[xxh3_64(name), settings.truncate_before.map_or(0, |version| version.0)]);
        }

        if let Some(name) = &fact.event_type {
            memory.active.terms.entry(IndexTerm::of_type(name).0).or_default().push(position);
        }
        for tag in &fact.tags {
            let positions = memory.active.terms.entry(IndexTerm::of_tag(tag).0).or_default();
            if positions.last() != Some(&position) {
                positions.push(position);
            }
        }

        memory.active.push(topic, partition, offset, version);
        self.counters.next_position = position.next();
        Ok(())
    }

    /// The stream in the generation that is being written, where it may be changed.
    fn touch<'a>(
        &mut self,
        memory: &'a mut Memory,
        topic: TopicNumber,
        name: &[u8],
    ) -> Result<&'a mut Touched, KvError> {
        let Memory { frozen, active } = memory;
        // Use a single lookup in the common case: this is the most expensive part of indexing an event.
        let slot = match active.topics.entry(topic).or_default().entry_ref(name) {
            EntryRef::Occupied(touched) => return Ok(touched.into_mut()),
            EntryRef::Vacant(slot) => slot,
        };
        if let Some(described) = name.strip_prefix(METADATA_PREFIX.as_bytes()) {
            active.limited.entry(topic).or_default().push(described.into());
        }

        let known = match frozen.iter().rev().find_map(|generation| generation.touched(topic, name)) {
            Some(touched) => Some(touched.stream.clone()),
            None => self.index.stored_stream(topic, name)?,
        };
        let stream = known.unwrap_or_else(|| {
            let id = StreamId(self.counters.next_stream);
            self.counters.next_stream += 1;
            Stream::new(id)
        });
        Ok(slot.insert_with_key(name.into(), Box::new(Touched::new(stream))))
    }

    fn chain(&mut self, words: &[u64]) {
        for word in words {
            // One step of the finaliser of SplitMix64.
            let mixed = self.counters.contents.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ word;
            let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            self.counters.contents = mixed ^ (mixed >> 31);
        }
    }

    /// Takes everything indexed since the last call, for a checkpoint to write.
    pub fn freeze(&mut self) -> FrozenIndex {
        for number in std::mem::take(&mut *self.index.swept.lock()) {
            self.dropped.remove(&number);
        }
        let topics = self.index.topics.read();
        let mut ops: Vec<Op> = std::mem::take(&mut self.changed_topics)
            .into_iter()
            .map(|id| {
                let key = Bytes::copy_from_slice(id.as_bytes());
                match topics.get(id) {
                    Some(topic) => Op::Put { space: Space::EventTopics, key, value: topic.encode() },
                    None => Op::Remove { space: Space::EventTopics, key },
                }
            })
            .collect();
        drop(topics);

        let value = encode_counters(self.counters, &self.index.gaps(), &self.dropped);
        ops.push(Op::Put { space: Space::Meta, key: Bytes::from_static(COUNTERS_KEY), value });

        let mut memory = self.index.memory.write();
        let generation = (!memory.active.is_empty()).then(|| {
            let next = Generation::new(self.counters.next_position);
            let generation = Arc::new(std::mem::replace(&mut memory.active, next));
            memory.frozen.push(Arc::clone(&generation));
            generation
        });
        FrozenIndex { index: Arc::clone(&self.index), ops, generation, dropped: self.dropped.clone() }
    }
}

/// A part of the index that is being written to the index store.
#[derive(Clone, Debug)]
pub struct FrozenIndex {
    index: Arc<StreamIndex>,
    ops: Vec<Op>,
    generation: Option<Arc<Generation>>,
    dropped: BTreeSet<TopicNumber>,
}

impl FrozenIndex {
    /// The changes of the index store.
    pub fn ops(&mut self, kv: &Store) -> Result<Vec<Op>, KvError> {
        let mut ops = std::mem::take(&mut self.ops);
        for number in &self.dropped {
            let before = ops.len();
            sweep(kv, *number, &mut ops)?;
            if ops.len() == before {
                self.index.swept.lock().push(*number);
            }
        }
        if let Some(generation) = &self.generation {
            ops.extend(generation.write());
        }
        Ok(ops)
    }

    /// Releases the memory once the index store has the data.
    pub fn release_memory(self) {
        let Some(generation) = self.generation else { return };
        self.index.memory.write().frozen.retain(|frozen| !Arc::ptr_eq(frozen, &generation));
    }
}

/// Removes some keys of a dropped topic. Adds nothing to `ops` when no keys are left.
fn sweep(kv: &Store, topic: TopicNumber, ops: &mut Vec<Op>) -> Result<(), KvError> {
    let most = ops.len() + SWEPT_KEYS_MAX;
    for item in kv.scan(Space::Streams, &topic.0.to_be_bytes()) {
        if ops.len() >= most {
            return Ok(());
        }
        let (key, value) = item?;
        let stream =
            Stream::decode(&value).map_err(|fault| crate::event_stream::index::malformed(Space::Streams, &fault))?;
        for (number, item) in kv.scan(Space::Versions, &stream.id.0.to_be_bytes()).enumerate() {
            let (key, chunk) = item?;
            if number == 0 {
                ops.push(FirstEvent::removal(&chunk)?);
            }
            ops.push(Op::Remove { space: Space::Versions, key });
        }
        ops.push(Op::Remove { space: Space::Streams, key });
    }
    Ok(())
}

fn encode_counters(counters: Counters, gaps: &PositionGaps, dropped: &BTreeSet<TopicNumber>) -> Bytes {
    daybook_types::codec::encode(COUNTERS_FORMAT_VERSION, |out| {
        out.put(&counters);
        out.put(gaps);
        ToEnd::write(dropped, out);
    })
}

fn decode_counters(bytes: Bytes) -> Option<(Counters, PositionGaps, BTreeSet<TopicNumber>)> {
    let mut from = Reader::new(bytes);
    if from.u8() != Ok(COUNTERS_FORMAT_VERSION) {
        return None;
    }
    Some((from.get().ok()?, from.get().ok()?, ToEnd::read(&mut from).ok()?))
}
