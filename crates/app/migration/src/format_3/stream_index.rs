//! Adds to the index of event streams what format 3 lacks. All of it follows from the old index, so no record is read.
//! `docs/formats/events.md` describes the entries.
//!
//! - The first event of each stream, which `$streams` lists.
//! - The positions of the events of each topic, by which a category is read.
//! - For each stream with a tombstone, the version of that tombstone, and an entry for its metadata stream.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use bytes::{Bytes, BytesMut};
use daybook_kv::{ORDERED_KEY_BYTES_MAX, Space, Store};
use daybook_record::event::StreamName;
use daybook_state::event_stream::{IndexTerm, TopicNumber, put_varint, varint};
use daybook_types::codec::{DecodeError, Reader, encode};

use super::index_store::BatchWriter;

/// The first byte of each value.
const VALUE_VERSION: u8 = 1;
const COUNTERS_KEY: &[u8] = b"events";
const TOMBSTONED: u8 = 1;
/// First events are stored in the space of versions, under this number of a stream.
const FIRST_EVENTS: u64 = u64::MAX;

pub(super) fn add_new_entries(old: &Store, writer: &mut BatchWriter<'_>) -> Result<(), Box<dyn Error>> {
    let Some(counters) = old.get(Space::Meta, COUNTERS_KEY)? else { return Ok(()) };
    let mut from = Reader::new(counters);
    from.format_version(VALUE_VERSION)?;
    let next_position = from.u64()?;
    let mut next_stream = from.u64()?;
    let next_topic_and_hash = from.take(size_of::<u32>() + size_of::<u64>())?;
    let dropped_topics = BTreeSet::from_iter(from.list_to_end(Reader::u32)?);

    for entry in old.scan(Space::Streams, &[]) {
        let (key, value) = entry?;
        let stream = OldStream::decode(&key, &value)?;
        if !dropped_topics.contains(&stream.topic) {
            stream.add_first_event(old, writer)?;
            stream.mark_tombstone(old, writer, &mut next_stream)?;
        }
    }
    for entry in old.scan(Space::Positions, &[]) {
        let (key, value) = entry?;
        add_terms_of_topics(Reader::new(key).u64()?, &value, writer)?;
    }

    let counters = encode(VALUE_VERSION, |out| {
        out.u64(next_position);
        out.u64(next_stream);
        out.raw(&next_topic_and_hash);
        // No restore of 0.2 has skipped positions.
        out.count(0);
        dropped_topics.iter().for_each(|topic| out.u32(*topic));
    });
    Ok(writer.put(Space::Meta, Bytes::from_static(COUNTERS_KEY), counters)?)
}

/// An entry of the space `streams`.
struct OldStream<'a> {
    topic: u32,
    name: &'a [u8],
    flags: u8,
    number: u64,
    next_version: u64,
    /// Its settings, and the location of its last event.
    rest: &'a [u8],
}

impl<'a> OldStream<'a> {
    fn decode(key: &'a [u8], value: &'a [u8]) -> Result<Self, DecodeError> {
        let (topic, name) = key.split_first_chunk().ok_or(DecodeError::Short)?;
        let [VALUE_VERSION, flags, rest @ ..] = value else { return Err(DecodeError::Malformed) };
        let mut rest = rest;
        let number = varint(&mut rest)?;
        let next_version = varint(&mut rest)?;
        let _created_version = varint(&mut rest)?;
        Ok(Self { topic: u32::from_be_bytes(*topic), name, flags: *flags, number, next_version, rest })
    }

    /// The version of the tombstone, which is the last event.
    fn tombstone(&self) -> Option<u64> {
        self.next_version.checked_sub(1).filter(|_| self.flags & TOMBSTONED != 0)
    }

    fn add_first_event(&self, old: &Store, writer: &mut BatchWriter<'_>) -> Result<(), Box<dyn Error>> {
        let is_listed =
            str::from_utf8(self.name).is_ok_and(|name| !name.starts_with('$') && StreamName::new(name).is_ok());
        let first_chunk = is_listed.then(|| old.scan(Space::Versions, &self.number.to_be_bytes()).next()).flatten();
        let Some((key, chunk)) = first_chunk.transpose()? else { return Ok(()) };
        let (_, version) = Reader::new(key).get::<(u64, u64)>()?;
        if self.tombstone() == Some(version) {
            return Ok(());
        }

        // The first location of a chunk is relative to zero, so its bytes can be used as they are.
        let mut rest = chunk.get(1..).ok_or(DecodeError::Short)?;
        let _partition = varint(&mut rest)?;
        let _offset = varint(&mut rest)?;
        let position = varint(&mut rest)?;
        let location_end = chunk.len() - rest.len() + size_of::<u64>();

        let mut value = BytesMut::from(chunk.get(..location_end).ok_or(DecodeError::Short)?);
        put_varint(&mut value, self.topic.into());
        put_varint(&mut value, version);
        value.extend_from_slice(self.name);
        Ok(writer.put(Space::Versions, pair_key(FIRST_EVENTS, position), value.into())?)
    }

    fn mark_tombstone(
        &self,
        old: &Store,
        writer: &mut BatchWriter<'_>,
        next_stream: &mut u64,
    ) -> Result<(), Box<dyn Error>> {
        let Some(tombstone) = self.tombstone() else { return Ok(()) };
        let key_of = |prefix: &[u8]| Bytes::from([&self.topic.to_be_bytes()[..], prefix, self.name].concat());
        let value_of = |flags: u8, numbers: [u64; 3], rest: &[u8]| {
            let mut value = BytesMut::from_iter([VALUE_VERSION, flags]);
            numbers.into_iter().for_each(|number| put_varint(&mut value, number));
            Bytes::from([&value[..], rest].concat())
        };
        let value = value_of(self.flags, [self.number, self.next_version, tombstone], self.rest);
        writer.put(Space::Streams, key_of(b""), value)?;

        let metadata = key_of(b"$$");
        if metadata.len() <= ORDERED_KEY_BYTES_MAX && old.get(Space::Streams, &metadata)?.is_none() {
            writer.put(Space::Streams, metadata, value_of(0, [*next_stream, 0, 0], &[]))?;
            *next_stream += 1;
        }
        Ok(())
    }
}

/// Writes the positions of each topic in one chunk of the space `positions`, which begins at `first`. That chunk has
/// a byte or more for each event, so no new value is larger.
fn add_terms_of_topics(first: u64, chunk: &[u8], writer: &mut BatchWriter<'_>) -> Result<(), Box<dyn Error>> {
    let mut by_topic = BTreeMap::<u32, Vec<u64>>::new();
    let mut position = first;
    let mut rest = chunk.get(1..).ok_or(DecodeError::Short)?;
    while !rest.is_empty() {
        let positions = by_topic.entry(varint(&mut rest)?.try_into()?).or_default();
        let _partition = varint(&mut rest)?;
        let _offset = varint(&mut rest)?;
        for _ in 0..varint(&mut rest)? {
            let _version = varint(&mut rest)?;
            positions.push(position);
            position += 1;
        }
    }

    for (topic, positions) in by_topic {
        let Some(&first) = positions.first() else { continue };
        let IndexTerm(term) = IndexTerm::of_topic(TopicNumber(topic));
        let mut value = BytesMut::from_iter([VALUE_VERSION, 0]);
        positions.windows(2).for_each(|pair| put_varint(&mut value, pair[1] - pair[0]));
        writer.put(Space::Terms, pair_key(term, first), value.into())?;
    }
    Ok(())
}

fn pair_key(first: u64, second: u64) -> Bytes {
    [first.to_be_bytes(), second.to_be_bytes()].concat().into()
}
