//! Keeps a list of the first event of each stream, in the order of their positions. KurrentDB's clients read the stream
//! `$streams` to discover all streams, and it is computed from this list.
//!
//! An entry has the name of its stream, because a scavenge, which removes deleted events from the disk, can remove the
//! first record of a stream that still exists. Metadata streams and other streams whose names begin with `$` are not
//! listed.
//!
//! A *position* is the number of an event in the order of all events. The newest entries are in memory, in
//! *generations*, until a checkpoint writes them to the index store.
//!
//! `StreamIndex` (`index.rs`) is the index of all event streams, as readers share it. Its `memory` has the generations,
//! which begin at the position `memory.from()`. `kv` is the *index store*, the key-value store on disk that has all
//! earlier entries. The index names a topic by a short `TopicNumber`. The keys of `Space::Versions` begin with the
//! number of a stream, so this list uses a number that no stream has.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use daybook_kv::{KvError, Op, Space};
use daybook_record::event::StreamName;
use daybook_types::codec::DecodeError;
use daybook_types::{Position, StreamVersion, TopicId};

use crate::event_stream::generation::{CHUNK_FORMAT_VERSION, pair_key};
use crate::event_stream::index::{StreamIndex, malformed};
use crate::event_stream::lookup::{Order, ReadLimit};
use crate::event_stream::stored::{EventLocation, location, put_location, put_varint, read_format, varint};
use crate::event_stream::topics::TopicNumber;

/// The name of the stream that has a link to the first event of each stream.
pub const STREAM_OF_STREAMS: &str = "$streams";
/// The list is stored with the versions of streams, under this number.
const STREAM_NUMBER: u64 = u64::MAX;

/// The event with which a stream was first written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstEvent {
    pub stream: StreamName,
    /// Not 0 if the stream was imported without its earlier events.
    pub version: StreamVersion,
    pub location: EventLocation,
    pub(crate) topic: TopicNumber,
}

impl StreamIndex {
    /// The first events that have one of `positions`, each with its topic unless that was deleted.
    pub fn first_events(
        &self,
        positions: Range<Position>,
        order: Order,
        limit: ReadLimit,
    ) -> Result<Vec<(Option<TopicId>, FirstEvent)>, KvError> {
        if positions.is_empty() {
            return Ok(Vec::new());
        }

        let memory = self.memory.read();
        let stored_end = memory.from().min(positions.end);
        let recent = memory.generations().flat_map(|generation| {
            let all = &generation.first_events;
            let index_of = |position: Position| all.partition_point(|first| first.location.position < position);
            &all[index_of(positions.start)..index_of(positions.end)]
        });
        let recent: Vec<_> = match order {
            Order::Ascending => recent.take(limit).cloned().collect(),
            Order::Descending => recent.rev().take(limit).cloned().collect(),
        };
        drop(memory);

        let found = match order {
            Order::Ascending => [self.stored_first_events(positions.start..stored_end, order, limit)?, recent],
            Order::Descending => {
                let stored = self.stored_first_events(positions.start..stored_end, order, limit - recent.len())?;
                [recent, stored]
            }
        };
        let topics = self.topics.read();
        Ok(found.into_iter().flatten().take(limit).map(|first| (topics.id(first.topic), first)).collect())
    }

    fn stored_first_events(
        &self,
        positions: Range<Position>,
        order: Order,
        limit: ReadLimit,
    ) -> Result<Vec<FirstEvent>, KvError> {
        let Some(kv) = self.kv.as_ref().filter(|_| !positions.is_empty()) else { return Ok(Vec::new()) };
        let start = key(positions.start);
        let end = key(positions.end);

        let items = kv.range(Space::Versions, &start, &end);
        let items: Vec<_> = match order {
            Order::Ascending => items.take(limit).collect(),
            Order::Descending => items.rev().take(limit).collect(),
        };
        let decode = |value: &[u8]| FirstEvent::decode(value).map_err(|fault| malformed(Space::Versions, &fault));
        items.into_iter().map(|item| decode(&item?.1)).collect()
    }
}

impl FirstEvent {
    /// `None` for a key whose stream is not listed.
    pub(crate) fn of(key: &[u8], topic: TopicNumber, version: StreamVersion, location: EventLocation) -> Option<Self> {
        let name = std::str::from_utf8(key).ok().filter(|name| !name.starts_with('$'))?;
        Some(Self { stream: StreamName::new(name).ok()?, version, location, topic })
    }

    pub(crate) fn insertion(&self) -> Op {
        let mut value = BytesMut::new();
        value.put_u8(CHUNK_FORMAT_VERSION);
        put_location(&mut value, &self.location, &EventLocation::ORIGIN);
        put_varint(&mut value, self.topic.0.into());
        put_varint(&mut value, self.version.0);
        value.put_slice(self.stream.as_str().as_bytes());
        Op::Put { space: Space::Versions, key: key(self.location.position), value: value.freeze() }
    }

    /// Removes the entry of the stream whose stored locations begin with `first_chunk`.
    pub(crate) fn removal(mut first_chunk: &[u8]) -> Result<Op, KvError> {
        let first = first_location(&mut first_chunk).map_err(|fault| malformed(Space::Versions, &fault))?;
        Ok(Op::Remove { space: Space::Versions, key: key(first.position) })
    }

    fn decode(mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let location = first_location(&mut bytes)?;
        let topic = u32::try_from(varint(&mut bytes)?).map_err(|_| DecodeError::Malformed)?;
        let version = StreamVersion(varint(&mut bytes)?);
        Self::of(bytes, TopicNumber(topic), version, location).ok_or(DecodeError::Malformed)
    }
}

fn first_location(bytes: &mut &[u8]) -> Result<EventLocation, DecodeError> {
    read_format(bytes, CHUNK_FORMAT_VERSION)?;
    location(bytes, &EventLocation::ORIGIN)
}

fn key(position: Position) -> Bytes {
    pair_key(STREAM_NUMBER, position.0)
}
