//! The newest part of the index of event streams, which is still in memory.
//!
//! Apply must not wait for the disk. So it adds each event to the active *generation*: under its stream, its position
//! in the order of all events, and its type and tags. A checkpoint freezes that generation and begins a new one. It
//! then writes the frozen one to the index store, in values called *chunks* that each have many events.
//!
//! *Apply* is the state machine that executes the committed commands of the log. A *checkpoint* saves the replicated
//! state in the *index store*, an embedded key-value store, so that a restart need not apply the whole log. Each
//! `Space` is one of its key spaces. A *version* is the number of an event within its stream. The *metadata stream* of
//! a stream has its settings, which can hide its older events. Offsets and positions in a chunk are stored as
//! differences from the item `before`.

use bytes::{BufMut, Bytes, BytesMut};
use daybook_kv::{ORDERED_KEY_BYTES_MAX, Op, Space};
use daybook_types::{Offset, PartitionIndex, Position, StreamVersion};
use hashbrown::HashMap;

use crate::event_stream::first_events::FirstEvent;
use crate::event_stream::stored::{EventLocation, Stream, StreamId, put_location, put_signed, put_varint};
use crate::event_stream::topics::TopicNumber;

/// The longest record key that names a stream. Streams are listed in key order, after the four bytes of their topic.
pub const STREAM_KEY_BYTES_MAX: usize = ORDERED_KEY_BYTES_MAX - 4;

pub(crate) const CHUNK_FORMAT_VERSION: u8 = 1;
/// Values stay shorter than a page, so that the storage engine can recover from a torn write.
const CHUNK_BYTES_MAX: usize = 3500;
/// Bytes that one more item may take in a chunk.
const ITEM_BYTES_MAX: usize = 40;

/// A run of events with consecutive positions and offsets in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub position: Position,
    pub topic: TopicNumber,
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub count: u64,
}

/// A stream changed in this generation, and its new events.
#[derive(Clone, Debug)]
pub(crate) struct Touched {
    pub stream: Stream,
    /// Version of the first of `locations`.
    pub from: StreamVersion,
    pub locations: Vec<EventLocation>,
    /// The same for the events before each gap in the versions of an imported stream.
    pub before_gaps: Vec<(StreamVersion, Vec<EventLocation>)>,
}

impl Touched {
    pub fn new(stream: Stream) -> Self {
        Self { from: stream.next, stream, locations: Vec::with_capacity(1), before_gaps: Vec::new() }
    }

    /// Leaves a gap, unless `version` is the next one. Readers of the stream no longer see the events before it.
    pub fn skip_to(&mut self, version: StreamVersion) {
        if self.stream.next < version {
            self.before_gaps.push((self.from, std::mem::take(&mut self.locations)));
            self.stream.next = version;
            self.stream.created_version = version;
            self.from = version;
        }
    }

    /// The runs of consecutive versions, each with its first version.
    pub fn runs(&self) -> impl Iterator<Item = (StreamVersion, &[EventLocation])> {
        self.before_gaps
            .iter()
            .map(|(from, locations)| (*from, &locations[..]))
            .chain([(self.from, &self.locations[..])])
    }
}

/// The values are boxed, because all writers wait while the table grows.
type TouchedByName = HashMap<Box<[u8]>, Box<Touched>>;

#[derive(Debug)]
pub(crate) struct Generation {
    /// Position of the first event it may hold.
    pub from: Position,
    pub topics: HashMap<TopicNumber, TouchedByName>,
    pub runs: Vec<Run>,
    /// Version in its stream of each event, in the order of positions.
    pub versions: Vec<Option<StreamVersion>>,
    /// The ascending positions of the events with each *term*, which is the hash of a type, a tag, a topic or an id.
    pub terms: HashMap<u64, Vec<Position>>,
    /// In the order of their positions.
    pub first_events: Vec<FirstEvent>,
    /// The streams whose metadata streams are in `topics`.
    pub limited: HashMap<TopicNumber, Vec<Box<[u8]>>>,
}

impl Generation {
    pub fn new(from: Position) -> Self {
        Self {
            from,
            topics: HashMap::new(),
            runs: Vec::new(),
            versions: Vec::new(),
            terms: HashMap::new(),
            first_events: Vec::new(),
            limited: HashMap::new(),
        }
    }

    /// Position after its last event.
    pub fn end(&self) -> Position {
        self.from.plus(self.versions.len() as u64)
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.versions.is_empty()
    }

    pub fn touched(&self, topic: TopicNumber, name: &[u8]) -> Option<&Touched> {
        self.topics.get(&topic)?.get(name).map(Box::as_ref)
    }

    /// Forgets the streams of a topic. The positions of its events remain.
    pub fn drop_topic(&mut self, topic: TopicNumber) {
        self.topics.remove(&topic);
        self.limited.remove(&topic);
        self.first_events.retain(|first| first.topic != topic);
    }

    /// Records the location of the next event.
    pub fn push(
        &mut self,
        topic: TopicNumber,
        partition: PartitionIndex,
        offset: Offset,
        version: Option<StreamVersion>,
    ) {
        let position = self.end();
        self.versions.push(version);
        if let Some(run) = self.runs.last_mut()
            && (run.topic, run.partition) == (topic, partition)
            && run.offset.0 + run.count as i64 == offset.0
        {
            run.count += 1;
            return;
        }
        self.runs.push(Run { position, topic, partition, offset, count: 1 });
    }

    pub fn write(&self) -> Vec<Op> {
        let mut ops = Vec::new();
        for (topic, streams) in &self.topics {
            for (name, touched) in streams {
                ops.push(put(Space::Streams, stream_key(*topic, name), touched.stream.encode()));
                touched
                    .runs()
                    .for_each(|(from, locations)| write_locations(touched.stream.id, from, locations, &mut ops));
            }
        }
        self.write_positions(&mut ops);
        ops.extend(self.first_events.iter().map(FirstEvent::insertion));
        for (term, positions) in &self.terms {
            write_term(*term, positions, &mut ops);
        }
        ops
    }

    /// Writes the runs in chunks of bounded size, with the version of each event.
    fn write_positions(&self, ops: &mut Vec<Op>) {
        let mut chunk = Chunk::default();
        let mut before = None;
        for run in &self.runs {
            let mut done = 0;
            while done < run.count {
                if chunk.is_full() {
                    chunk.close(Space::Positions, ops);
                    before = None;
                }
                let position = run.position.plus(done);
                if chunk.is_empty() {
                    chunk.open(number_key(position.0));
                }
                let offset = Offset(run.offset.0 + done as i64);
                let first = (position.0 - self.from.0) as usize;
                // The count precedes the versions, so take only as many as are certain to fit.
                let fits = chunk.room() / VERSION_BYTES_MAX;
                let count = (run.count - done).min(fits.max(1) as u64);
                let out = &mut chunk.bytes;
                put_varint(out, run.topic.0.into());
                put_varint(out, u64::from(run.partition.0.unsigned_abs()));
                put_signed(out, offset.0 - before.unwrap_or(0));
                put_varint(out, count);
                for version in &self.versions[first..first + count as usize] {
                    put_varint(out, version.map_or(0, |version| version.0 + 1));
                }
                before = Some(offset.0 + count as i64);
                done += count;
            }
        }
        chunk.close(Space::Positions, ops);
    }
}

/// Varint of a version.
const VERSION_BYTES_MAX: usize = 10;

fn write_locations(id: StreamId, from: StreamVersion, locations: &[EventLocation], ops: &mut Vec<Op>) {
    let mut chunk = Chunk::default();
    let mut before = EventLocation::ORIGIN;
    for (index, location) in locations.iter().enumerate() {
        if chunk.is_full() {
            chunk.close(Space::Versions, ops);
            before = EventLocation::ORIGIN;
        }
        if chunk.is_empty() {
            chunk.open(pair_key(id.0, from.0 + index as u64));
        }
        put_location(&mut chunk.bytes, location, &before);
        before = *location;
    }
    chunk.close(Space::Versions, ops);
}

fn write_term(term: u64, positions: &[Position], ops: &mut Vec<Op>) {
    let mut chunk = Chunk::default();
    let mut before = 0;
    for position in positions {
        if chunk.is_full() {
            chunk.close(Space::Terms, ops);
        }
        if chunk.is_empty() {
            chunk.open(pair_key(term, position.0));
            before = position.0;
        }
        put_varint(&mut chunk.bytes, position.0 - before);
        before = position.0;
    }
    chunk.close(Space::Terms, ops);
}

/// A value being built.
#[derive(Default)]
struct Chunk {
    key: Bytes,
    bytes: BytesMut,
}

impl Chunk {
    fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn is_full(&self) -> bool {
        self.bytes.len() + ITEM_BYTES_MAX > CHUNK_BYTES_MAX
    }

    fn room(&self) -> usize {
        CHUNK_BYTES_MAX.saturating_sub(self.bytes.len() + ITEM_BYTES_MAX)
    }

    fn open(&mut self, key: Bytes) {
        self.key = key;
        self.bytes.put_u8(CHUNK_FORMAT_VERSION);
    }

    fn close(&mut self, space: Space, ops: &mut Vec<Op>) {
        if !self.is_empty() {
            ops.push(put(space, std::mem::take(&mut self.key), self.bytes.split().freeze()));
        }
    }
}

fn put(space: Space, key: Bytes, value: Bytes) -> Op {
    Op::Put { space, key, value }
}

pub(crate) fn stream_key(topic: TopicNumber, name: &[u8]) -> Bytes {
    let mut key = BytesMut::with_capacity(4 + name.len());
    key.put_u32(topic.0);
    key.put_slice(name);
    key.freeze()
}

pub(crate) fn number_key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

pub(crate) fn pair_key(first: u64, second: u64) -> Bytes {
    let mut key = BytesMut::with_capacity(16);
    key.put_u64(first);
    key.put_u64(second);
    key.freeze()
}
