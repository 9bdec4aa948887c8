//! Reads one page of the events of a stream, forwards or backwards, for all protocols and the library.
//!
//! The events of a stream are scattered among those of others in a partition. The *stream index* (`shard.streams()`)
//! has the state of each stream, and the partition and the offset (the *location*) of each of its events. Suppose that
//! a client reads `order-17` from the start:
//!
//! 1. The index says that the versions 3 to 9 are readable. A deletion, the limits in the stream's metadata, or the
//!    retention of its topic have hidden or removed the earlier ones.
//! 2. Events are taken from the cache up to the first one that it lacks, say 3 to 5 (`begin_page`).
//! 3. For 6 to 9, the index gives the locations, and the records are loaded and added to the cache (`PageRead::load`).
//!    `read_records` (`read_attempt.rs`) chooses the thread for that.
//!
//! A read stays on the caller's thread for as long as memory has what it needs. The index keeps only its recent changes
//! in memory, and the rest on disk in the *index store*. If 8 and 9 were just appended, it returns `InMemory::Changed`,
//! with the present state and the locations from version 8 on. For an `Unchanged` stream, the state comes from the
//! index store, or from the cache if that got it in the same `epoch` of the store.

use std::ops::Range;

use daybook_auth::Operation;
use daybook_handle::{EventLocation, InMemory, PickedRecord, Stream, StreamId};
use daybook_record::event::{StreamName, StreamSettings};
use daybook_types::{Offset, PartitionId, StreamVersion, TimestampMs, TopicId};

use crate::append::StreamState;
use crate::authorize::EventScope;
use crate::cache::Removals;
use crate::read::{Direction, PAGE_BYTES_MAX, ReadError, StreamFrom, StreamInfo, StreamPage, recorded};
use crate::read_attempt::{DiskUse, ReadAttempt};
use crate::recorded::Recorded;
use crate::store::EventStore;
use crate::system_streams::{is_stream_of_streams, is_unsupported};

/// The most events for which a page reserves memory before it has found them.
const RESERVED_EVENTS_MAX: u64 = 256;

/// A stream in the index.
pub(crate) struct LookedUp {
    /// `None` if the category has no topic.
    pub topic: Option<TopicId>,
    /// `None`: nothing was ever written to it.
    pub id: Option<StreamId>,
    pub info: StreamInfo,
}

/// A page that is being filled.
#[derive(Clone)]
struct PageRead {
    topic: TopicId,
    id: StreamId,
    info: StreamInfo,
    direction: Direction,
    /// The versions that are still to be read.
    left: Range<u64>,
    /// Events from before this time have exceeded the maximum age of the stream, and are omitted.
    oldest: Option<TimestampMs>,
    /// What retention and rewrites have removed from the partition. Cached events are checked against it.
    removals: Removals,
    events: Vec<Recorded>,
    bytes: usize,
}

type Locations = Vec<(StreamVersion, EventLocation)>;

impl EventStore {
    /// Reads up to `max` events of a stream.
    pub async fn read_stream(
        &self,
        stream: &StreamName,
        from: StreamFrom,
        direction: Direction,
        max: usize,
    ) -> Result<StreamPage, ReadError> {
        // A loop of reads that never wait must still let other tasks run.
        tokio::task::coop::consume_budget().await;
        self.authorize(Operation::Read, EventScope::Stream(stream))?;
        // `$streams` is not stored, but computed as a list of all other streams.
        if is_stream_of_streams(stream) {
            let name = stream.clone();
            let read = move |store: &Self, attempt: &mut ReadAttempt<'_>| {
                store.read_streams(attempt, &name, (from, direction), max)
            };
            return self.read_records(DiskUse::Lookup, read).await;
        }

        let Some((looked_up, located_from)) = self.look_up_in_memory(stream)? else {
            let name = stream.clone();
            let read = move |store: &Self, attempt: &mut ReadAttempt<'_>| {
                store.begin_page(store.look_up(&name)?, from, direction, max)?.load(store, attempt)
            };
            return self.read_records(DiskUse::Lookup, read).await;
        };

        let page = self.begin_page(looked_up, from, direction, max)?;
        if page.is_complete() {
            return Ok(page.finish());
        }
        // Some of the remaining locations are only in the index store, so even finding them needs a blocking thread.
        if page.left.start < located_from.0 {
            return self.read_records(DiskUse::Lookup, move |store, attempt| page.clone().load(store, attempt)).await;
        }

        let locations = page.locate(self)?;
        let is_hot = locations.iter().all(|(_, location)| self.shard.is_hot(page.partition(location), location.offset));
        let disk_use = if is_hot { DiskUse::None } else { DiskUse::Lookup };
        self.read_records(disk_use, move |store, attempt| page.clone().load_from(store, attempt, &locations)).await
    }

    /// Returns the state of a stream without reading it. The state is `None` if it was never written.
    pub async fn stream_info(&self, stream: &StreamName) -> Result<StreamInfo, ReadError> {
        self.authorize(Operation::Describe, EventScope::Stream(stream))?;
        if let Some((looked_up, _)) = self.look_up_in_memory(stream)? {
            return Ok(looked_up.info);
        }
        let name = stream.clone();
        self.run_blocking(move |store| Ok(store.look_up(&name)?.info)).await
    }

    /// Whether a deletion or a limit of its stream has hidden `event`, which was read earlier.
    pub async fn is_hidden(&self, event: &Recorded) -> Result<bool, ReadError> {
        let Some(name) = &event.stream else { return Ok(false) };
        let known = match self.shard.streams().in_memory(event.partition.topic, name.as_str().as_bytes()) {
            Some(InMemory::Unchanged(epoch)) => self.cache.stream(name, epoch),
            Some(InMemory::Changed { stream, .. }) => Some(stream),
            None => None,
        };
        if let Some(stream) = known {
            return Ok(self.hides(&stream, event));
        }

        let event = event.clone();
        self.run_blocking(move |store| store.is_hidden_now(&event)).await
    }

    /// Like [`Self::is_hidden`], but on the calling thread. May read the index store.
    pub(crate) fn is_hidden_now(&self, event: &Recorded) -> Result<bool, ReadError> {
        let Some(name) = &event.stream else { return Ok(false) };
        Ok(self.stream_in(event.partition.topic, name)?.is_some_and(|stream| self.hides(&stream, event)))
    }

    fn hides(&self, stream: &Stream, event: &Recorded) -> bool {
        event
            .version
            .is_some_and(|version| self.shard.visible_events(stream, self.now()).hides(version, event.recorded))
    }

    /// Finds a stream without blocking. Returns `None` if the index store must be read. Otherwise it also returns the
    /// first version whose location is in memory.
    fn look_up_in_memory(&self, name: &StreamName) -> Result<Option<(LookedUp, StreamVersion)>, ReadError> {
        if is_stream_of_streams(name) {
            return Ok(None);
        }

        let topic = self.topic_id_of(name);
        let known = topic.and_then(|topic| self.shard.streams().in_memory(topic, name.as_str().as_bytes()));
        let Some((topic, known)) = topic.zip(known) else {
            return Ok(Some((self.looked_up(topic, name, None)?, StreamVersion(0))));
        };
        let (located_from, stream) = match known {
            InMemory::Changed { stream, from } => (from, stream),
            InMemory::Unchanged(epoch) => match self.cache.stream(name, epoch) {
                Some(stream) => (stream.next, stream),
                None => return Ok(None),
            },
        };
        // To learn whether retention has removed the first event, its location is needed, and that is not in memory.
        if stream.first() < located_from && !self.is_known_to_have_first(topic, &stream) {
            return Ok(None);
        }
        Ok(Some((self.looked_up(Some(topic), name, Some(&stream))?, located_from)))
    }

    /// Finds a stream in the index. May read the index store.
    pub(crate) fn look_up(&self, name: &StreamName) -> Result<LookedUp, ReadError> {
        if is_stream_of_streams(name) {
            return Ok(LookedUp { topic: None, id: None, info: self.info_of_streams(name)? });
        }

        let Some(topic) = self.topic_id_of(name) else { return self.looked_up(None, name, None) };
        self.looked_up(Some(topic), name, self.stream_in(topic, name)?.as_ref())
    }

    /// Finds the stream `name` in one topic. May read the index store.
    fn stream_in(&self, topic: TopicId, name: &StreamName) -> Result<Option<Stream>, ReadError> {
        let index = self.shard.streams();
        let key = name.as_str().as_bytes();
        Ok(match index.in_memory(topic, key) {
            None => None,
            Some(InMemory::Changed { stream, .. }) => Some(stream),
            Some(InMemory::Unchanged(epoch)) => {
                index.stream(topic, key)?.inspect(|stream| self.cache.add_stream(name, epoch, stream))
            }
        })
    }

    fn looked_up(
        &self,
        topic: Option<TopicId>,
        name: &StreamName,
        stream: Option<&Stream>,
    ) -> Result<LookedUp, ReadError> {
        if is_unsupported(name) && stream.is_none_or(|stream| stream.last.is_none()) {
            return Err(ReadError::SystemStream { stream: name.clone() });
        }

        let first = match topic.zip(stream) {
            Some((topic, stream)) => self.first_kept(topic, name, stream)?,
            None => StreamVersion(0),
        };
        Ok(LookedUp { topic, id: stream.map(|stream| stream.id), info: StreamInfo::of(name.clone(), stream, first) })
    }

    /// Whether it is certain without the index that retention has removed no readable event of the stream. That is so
    /// if the stream has no readable event, if its partition still starts at offset 0, or if its first event is validly
    /// cached.
    fn is_known_to_have_first(&self, topic: TopicId, stream: &Stream) -> bool {
        stream.first() >= stream.next
            || stream.last.as_ref().is_none_or(|last| self.start_of(topic, last) == Offset(0))
            || self.cache.event((stream.id, stream.first()), &self.shard, &mut Removals::default()).is_some()
    }

    fn start_of(&self, topic: TopicId, location: &EventLocation) -> Offset {
        let partition = self.shard.partition(PartitionId { topic, index: location.partition });
        partition.map_or(Offset(0), |partition| partition.start_offset)
    }

    /// The first version of the stream whose record still exists. Topic retention does not update the index.
    pub(crate) fn first_kept(
        &self,
        topic: TopicId,
        name: &StreamName,
        stream: &Stream,
    ) -> Result<StreamVersion, ReadError> {
        let first = stream.first();
        if self.is_known_to_have_first(topic, stream) {
            return Ok(first);
        }
        let is_gone = |version: StreamVersion| -> Result<bool, ReadError> {
            let locations = self.shard.streams().locations_of_known(
                topic,
                name.as_str().as_bytes(),
                stream.id,
                version,
                version.next(),
            )?;
            Ok(locations.first().is_some_and(|(_, location)| location.offset < self.start_of(topic, location)))
        };
        if !is_gone(first)? {
            return Ok(first);
        }
        // Invariant: version `gone` is removed; version `kept` exists or is the end.
        let mut gone = first.0;
        let mut kept = stream.next.0;
        while kept - gone > 1 {
            let middle = gone + (kept - gone) / 2;
            if is_gone(StreamVersion(middle))? {
                gone = middle;
            } else {
                kept = middle;
            }
        }
        Ok(StreamVersion(kept))
    }

    /// Why a stream isn't in the index.
    fn missing(&self, topic: Option<TopicId>, stream: StreamName) -> ReadError {
        let topic = topic.and_then(|topic| self.shard.streams().topic(topic));
        if topic.is_none_or(|topic| topic.is_ready()) {
            return ReadError::NoStream { stream };
        }
        ReadError::Indexing { topic: stream.topic().to_string(), stream }
    }

    /// Starts a page with the events up to the first one that is not cached. Does not block.
    fn begin_page(
        &self,
        stream: LookedUp,
        from: StreamFrom,
        direction: Direction,
        max: usize,
    ) -> Result<PageRead, ReadError> {
        let LookedUp { topic, id, info } = stream;
        let (topic, id) = match (info.state, topic.zip(id)) {
            (StreamState::SoftDeleted(_), _) => return Err(ReadError::SoftDeleted { stream: info.name }),
            (StreamState::Tombstoned, _) => return Err(ReadError::Tombstoned { stream: info.name }),
            (StreamState::None, _) | (_, None) => return Err(self.missing(topic, info.name)),
            (StreamState::At(_), Some(found)) => found,
        };
        let left = versions(&info, from, direction, max as u64);
        let events = Vec::with_capacity((left.end - left.start).min(RESERVED_EVENTS_MAX) as usize);
        let oldest = info.settings.oldest_kept(self.now()).map(|cutoff| self.shard.expired_before(cutoff));
        let mut page =
            PageRead { topic, id, info, direction, left, oldest, removals: Removals::default(), events, bytes: 0 };
        let mut hits = 0;
        while !page.is_complete()
            && let Some(version) = page.next_version()
            && let Some(event) = self.cache.event((id, version), &self.shard, &mut page.removals)
        {
            page.push(version, Some(event));
            hits += 1;
        }
        self.cache.hits.increment(hits);
        Ok(page)
    }
}

impl PageRead {
    /// Reads the remaining events. May block.
    fn load(self, store: &EventStore, attempt: &mut ReadAttempt<'_>) -> Result<StreamPage, ReadError> {
        let locations = self.locate(store)?;
        self.load_from(store, attempt, &locations)
    }

    /// The locations of the remaining events, in the order of the page.
    fn locate(&self, store: &EventStore) -> Result<Locations, ReadError> {
        if self.is_complete() {
            return Ok(Vec::new());
        }
        let name = self.info.name.as_str().as_bytes();
        let Range { start, end } = self.left.clone();
        let index = store.shard.streams();
        let mut locations =
            index.locations_of_known(self.topic, name, self.id, StreamVersion(start), StreamVersion(end))?;
        if self.direction == Direction::Backwards {
            locations.reverse();
        }
        Ok(locations)
    }

    fn load_from(
        mut self,
        store: &EventStore,
        attempt: &mut ReadAttempt<'_>,
        locations: &Locations,
    ) -> Result<StreamPage, ReadError> {
        let EventStore { shard, cache, .. } = store;
        for &(version, location) in locations {
            if self.is_complete() {
                break;
            }
            let key = (self.id, version);
            let partition = self.partition(&location);
            if let Some(event) = cache.event(key, shard, &mut self.removals) {
                cache.hits.increment(1);
                self.push(version, Some(event));
                continue;
            }
            cache.misses.increment(1);
            let removals = self.removals.of(shard, partition);
            let record = match attempt.pick(partition, location.offset)? {
                Some(PickedRecord::Found(record)) => Some(record),
                Some(PickedRecord::Removed) => None,
                // A stream without one of its events would give its reader a wrong state.
                Some(PickedRecord::Invalid(invalid)) => {
                    let cause =
                        format!("event {} of stream {} is invalid: {}", version.0, self.info.name, invalid.reason);
                    return Err(ReadError::Index { cause });
                }
                None => return Ok(self.finish()),
            };

            let event = record.map(|record| recorded(record, Some(version), location.position, partition));
            self.push(version, event.inspect(|event| cache.add_event(key, removals, event)));
        }
        // Versions have no location if their topic was deleted during the read.
        while !self.is_complete()
            && let Some(version) = self.next_version()
        {
            self.push(version, None);
        }
        Ok(self.finish())
    }

    fn finish(self) -> StreamPage {
        StreamPage { next: self.next_version(), events: self.events, info: self.info }
    }

    /// Moves past `version`. `event` is `None` if its record was removed.
    fn push(&mut self, version: StreamVersion, event: Option<Recorded>) {
        match self.direction {
            Direction::Forwards => self.left.start = version.0 + 1,
            Direction::Backwards => self.left.end = version.0,
        }
        if let Some(event) = event.filter(|event| self.oldest.is_none_or(|oldest| event.recorded >= oldest)) {
            self.bytes += event.bytes();
            self.events.push(event);
        }
    }

    fn is_complete(&self) -> bool {
        self.left.is_empty() || self.bytes > PAGE_BYTES_MAX
    }

    /// Where reading continues, in this page or the next. `None` at the end of the stream.
    fn next_version(&self) -> Option<StreamVersion> {
        let Range { start, end } = self.left;
        match self.direction {
            Direction::Forwards => (start < self.info.next_version.0).then_some(StreamVersion(start)),
            Direction::Backwards => (end > self.info.first_version.0).then(|| StreamVersion(end - 1)),
        }
    }

    fn partition(&self, location: &EventLocation) -> PartitionId {
        PartitionId { topic: self.topic, index: location.partition }
    }
}

impl StreamInfo {
    pub(crate) fn of(name: StreamName, stream: Option<&Stream>, first_version: StreamVersion) -> Self {
        Self {
            name,
            state: stream.map_or(StreamState::None, |stream| stream.actual().into()),
            first_version,
            next_version: stream.map_or(StreamVersion(0), |stream| stream.next),
            last_position: stream.and_then(|stream| stream.last).map(|location| location.position),
            settings: stream.map_or(StreamSettings::default(), |stream| stream.settings),
        }
    }
}

/// The versions of a page of up to `max` events.
fn versions(info: &StreamInfo, from: StreamFrom, direction: Direction, max: u64) -> Range<u64> {
    let first = info.first_version.0;
    let end = info.next_version.0;
    match direction {
        Direction::Forwards => {
            let low = match from {
                StreamFrom::Start => first,
                StreamFrom::End => end,
                StreamFrom::Version(version) => version.0.clamp(first, end),
            };
            low..low.saturating_add(max).min(end)
        }
        Direction::Backwards => {
            let high = match from {
                StreamFrom::Start => first.saturating_add(1).min(end),
                StreamFrom::End => end,
                StreamFrom::Version(version) => version.0.saturating_add(1).clamp(first, end),
            };
            high.saturating_sub(max).max(first)..high
        }
    }
}
