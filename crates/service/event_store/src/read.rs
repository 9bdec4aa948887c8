//! Read streams and `$all`.

use bytes::Bytes;
use daybook_auth::{Denied, Operation};
use daybook_event::{Event, StreamName, StreamSettings};
use daybook_kv::KvError;
use daybook_record::Record;
use daybook_shards::{EventLocation, Located, Order, RecordPicker, Stream, StreamId};
use daybook_types::{FaultKind, Lsn, Offset, PartitionId, Position, StreamVersion, TimestampMs, TopicId};
use thiserror::Error;
use uuid::Uuid;

use crate::append::{StreamState, now};
use crate::authorize::{EventScope, OTHER_STREAMS_TOPIC};
use crate::filter::Filter;
use crate::store::EventStore;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forwards,
    Backwards,
}

/// Where a read of a stream begins; that event is part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamFrom {
    Start,
    End,
    Version(StreamVersion),
}

/// Where a read of `$all` begins; forwards the event at the position is part of it, backwards it is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllFrom {
    Start,
    End,
    Position(Position),
}

/// An event with its version, position and offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded {
    /// `None` for an event without a stream.
    pub stream: Option<StreamName>,
    pub version: Option<StreamVersion>,
    pub position: Position,
    pub partition: PartitionId,
    pub offset: Offset,
    /// When it was recorded.
    pub recorded: TimestampMs,
    /// The id given by the producer, or else a stable id derived from the event's location.
    pub id: String,
    pub event_type: String,
    pub content_type: String,
    pub data: Bytes,
    pub metadata: Option<Bytes>,
    pub tags: Vec<String>,
    /// When the event occurred, in RFC 3339 format, if the writer specified it.
    pub time: Option<String>,
    pub headers: Vec<(String, Option<Bytes>)>,
}

/// A part of a stream.
#[derive(Clone, Debug)]
pub struct StreamPage {
    pub events: Vec<Recorded>,
    /// Where the next page begins; `None` at the end (forwards: the stream's end as of this read; backwards: its first event).
    pub next: Option<StreamVersion>,
    /// The stream as of this read.
    pub info: StreamInfo,
}

/// A part of `$all`.
#[derive(Clone, Debug)]
pub struct Page {
    pub events: Vec<Recorded>,
    /// Where the next page begins, past all events that were looked at, whether they passed the filter or not.
    pub next: AllFrom,
    /// Nothing more in this direction as of this read.
    pub at_end: bool,
    /// Position after the last event of the store as of this read.
    pub end: Position,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamInfo {
    pub name: StreamName,
    pub state: StreamState,
    /// First version that may be read; that of the next event if there is none.
    pub first_version: StreamVersion,
    pub next_version: StreamVersion,
    pub last_position: Option<Position>,
    pub settings: StreamSettings,
}

/// A stream in the index.
pub(crate) struct LookedUp {
    /// `None` if the category has no topic.
    pub topic: Option<TopicId>,
    /// `None`: nothing was ever written to it.
    pub id: Option<StreamId>,
    pub info: StreamInfo,
}

#[derive(Debug, Error)]
pub enum ReadError {
    #[error("stream {stream} does not exist")]
    NoStream { stream: StreamName },
    #[error("the stream index of topic {topic} is being built and has no stream {stream} yet; try again")]
    Indexing { stream: StreamName, topic: String },
    #[error("stream {stream} was deleted")]
    SoftDeleted { stream: StreamName },
    #[error("stream {stream} was permanently deleted")]
    Tombstoned { stream: StreamName },
    #[error(transparent)]
    Log(#[from] daybook_shards::ReadError),
    #[error("{cause}")]
    Index { cause: String },
    #[error(transparent)]
    Denied(#[from] Denied),
}

impl ReadError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::NoStream { .. } | Self::SoftDeleted { .. } | Self::Tombstoned { .. } | Self::Denied(_) => {
                FaultKind::Reject
            }
            Self::Indexing { .. } => FaultKind::RetryLater,
            Self::Log(error) => error.kind(),
            Self::Index { .. } => FaultKind::Corrupt,
        }
    }
}

/// Bytes of events in a page; a page has at least one event.
const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Events looked up in the index at a time.
const BLOCK: usize = 512;

impl EventStore {
    /// Reads up to `max` events of a stream.
    pub async fn read_stream(
        &self,
        stream: &StreamName,
        from: StreamFrom,
        direction: Direction,
        max: usize,
    ) -> Result<StreamPage, ReadError> {
        self.authorize(Operation::Read, EventScope::Stream(stream))?;
        let name = stream.clone();
        self.run(self.is_hot(stream), move |store| store.read_stream_now(&name, from, direction, max)).await
    }

    /// Returns the state of a stream without reading it. The state is `None` if it was never written.
    pub async fn stream_info(&self, stream: &StreamName) -> Result<StreamInfo, ReadError> {
        self.authorize(Operation::Describe, EventScope::Stream(stream))?;
        let name = stream.clone();
        self.run(self.is_hot(stream), move |store| Ok(store.look_up(&name)?.info)).await
    }

    /// Reads up to `max` events of all streams that pass the filter, scanning at most `look_max` events. Events that the caller
    /// may not read are skipped.
    pub async fn read_all(
        &self,
        from: AllFrom,
        direction: Direction,
        filter: &Filter,
        max: usize,
        look_max: usize,
    ) -> Result<Page, ReadError> {
        self.authorize(Operation::Read, filter.scope())?;
        let is_hot = match (from, direction) {
            (AllFrom::Position(position), Direction::Forwards) => position >= self.shard.streams().memory_from(),
            (from, direction) => from == AllFrom::End && direction == Direction::Forwards,
        };
        let filter = filter.clone();
        self.run(is_hot, move |store| store.read_all_now(from, direction, &filter, max, look_max)).await
    }

    /// Lists streams and their states in byte order of their names, after `after`, optionally only in `category`.
    pub async fn list_streams(
        &self,
        category: Option<&str>,
        after: Option<&StreamName>,
        max: usize,
    ) -> Result<Vec<StreamInfo>, ReadError> {
        let (category, after) = (category.map(str::to_owned), after.cloned());
        self.run(false, move |store| store.list_streams_now(category.as_deref(), after.as_ref(), max)).await
    }

    /// All categories: the names of the event topics, and `_streams` for streams whose category is not a valid topic
    /// name.
    pub fn categories(&self) -> Vec<String> {
        let catalog = self.shard.catalog();
        catalog
            .topics()
            .filter(|topic| topic.settings.streams && self.may_list(topic.name.as_str(), None))
            .map(|topic| topic.name.to_string())
            .collect()
    }

    /// Waits until reads see `lsn`.
    pub async fn wait_applied(&self, lsn: Lsn) {
        self.shard.wait_applied(lsn).await;
    }

    /// Position after the last event.
    pub fn end(&self) -> Position {
        *self.shard.streams().end().borrow()
    }

    /// Runs a read inline if it needs no disk access, otherwise on a blocking thread.
    async fn run<T: Send + 'static>(
        &self,
        is_hot: bool,
        read: impl FnOnce(&Self) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        if is_hot {
            return read(self);
        }
        let store = self.clone();
        match tokio::task::spawn_blocking(move || read(&store)).await {
            Ok(result) => result,
            Err(error) => Err(ReadError::Index { cause: format!("the read was interrupted: {error}") }),
        }
    }

    fn is_hot(&self, stream: &StreamName) -> bool {
        let catalog = self.shard.catalog();
        let topic = catalog.topic(self.topic_of(stream).as_str());
        topic.is_none_or(|topic| self.shard.streams().is_in_memory(topic.id, stream.as_str().as_bytes()))
    }

    pub(crate) fn look_up(&self, name: &StreamName) -> Result<LookedUp, ReadError> {
        let catalog = self.shard.catalog();
        let topic = catalog.topic(self.topic_of(name).as_str()).map(|topic| topic.id);
        let stream = match topic {
            Some(topic) => self.shard.streams().stream(topic, name.as_str().as_bytes())?,
            None => None,
        };
        let info = self.info(topic, name.clone(), stream.as_ref())?;
        Ok(LookedUp { topic, id: stream.map(|stream| stream.id), info })
    }

    fn info(&self, topic: Option<TopicId>, name: StreamName, stream: Option<&Stream>) -> Result<StreamInfo, ReadError> {
        let first_version = match (topic, stream) {
            (Some(topic), Some(stream)) => self.first_kept(topic, &name, stream)?,
            _ => StreamVersion(0),
        };
        Ok(StreamInfo {
            name,
            state: stream.map_or(StreamState::None, |stream| stream.actual().into()),
            first_version,
            next_version: stream.map_or(StreamVersion(0), |stream| stream.next),
            last_position: stream.and_then(|stream| stream.last).map(|place| place.position),
            settings: stream.map_or(StreamSettings::default(), |stream| stream.settings),
        })
    }

    /// The first version of the stream whose record still exists. Topic retention does not update the index.
    fn first_kept(&self, topic: TopicId, name: &StreamName, stream: &Stream) -> Result<StreamVersion, ReadError> {
        let start_of = |place: &EventLocation| {
            let partition = self.shard.partition(PartitionId { topic, index: place.partition });
            partition.map_or(Offset(0), |partition| partition.start_offset)
        };
        let first = stream.first();
        if stream.last.as_ref().is_none_or(|last| start_of(last) == Offset(0)) {
            return Ok(first);
        }
        let is_gone = |version: StreamVersion| -> Result<bool, ReadError> {
            let places = self.shard.streams().places_of_known(
                topic,
                name.as_str().as_bytes(),
                stream.id,
                version,
                version.next(),
            )?;
            Ok(places.first().is_some_and(|(_, place)| place.offset < start_of(place)))
        };
        if first >= stream.next || !is_gone(first)? {
            return Ok(first);
        }
        // Invariant: version `gone` is removed; version `kept` exists or is the end.
        let (mut gone, mut kept) = (first.0, stream.next.0);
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
        ReadError::Indexing { topic: self.topic_of(&stream).to_string(), stream }
    }

    fn read_stream_now(
        &self,
        name: &StreamName,
        from: StreamFrom,
        direction: Direction,
        max: usize,
    ) -> Result<StreamPage, ReadError> {
        let LookedUp { topic, id, info } = self.look_up(name)?;
        let stream = || name.clone();
        match info.state {
            StreamState::None => return Err(self.missing(topic, stream())),
            StreamState::SoftDeleted(_) => return Err(ReadError::SoftDeleted { stream: stream() }),
            StreamState::Tombstoned => return Err(ReadError::Tombstoned { stream: stream() }),
            StreamState::At(_) => {}
        }
        let (topic, id) = topic.zip(id).ok_or_else(|| ReadError::NoStream { stream: stream() })?;
        let (first, end) = (info.first_version.0, info.next_version.0);
        let max = max as u64;
        // Half-open, whatever the direction.
        let (low, high) = match direction {
            Direction::Forwards => {
                let low = match from {
                    StreamFrom::Start => first,
                    StreamFrom::End => end,
                    StreamFrom::Version(version) => version.0.clamp(first, end),
                };
                (low, low.saturating_add(max).min(end))
            }
            Direction::Backwards => {
                let high = match from {
                    StreamFrom::Start => first.saturating_add(1).min(end),
                    StreamFrom::End => end,
                    StreamFrom::Version(version) => version.0.saturating_add(1).clamp(first, end),
                };
                (high.saturating_sub(max).max(first), high)
            }
        };
        let mut places = self.shard.streams().places_of_known(
            topic,
            name.as_str().as_bytes(),
            id,
            StreamVersion(low),
            StreamVersion(high),
        )?;
        if direction == Direction::Backwards {
            places.reverse();
        }
        let oldest = info.settings.oldest_kept(now()).map(|time| time.0);
        let mut picker = RecordPicker::new(&self.shard);
        let mut events = Vec::with_capacity(places.len());
        let mut bytes = 0;
        let mut reached = None;
        for (version, place) in places {
            if bytes > PAGE_BYTES_MAX {
                reached = Some(version);
                break;
            }
            let partition = PartitionId { topic, index: place.partition };
            let Some(record) = picker.pick(partition, place.offset)? else { continue };
            if oldest.is_some_and(|oldest| record.timestamp.0 < oldest) {
                continue;
            }
            let recorded = recorded(record, Some(version), place.position, partition);
            bytes += recorded.bytes();
            events.push(recorded);
        }
        let next = match (reached, direction) {
            (Some(version), _) => Some(version),
            (None, Direction::Forwards) => (high < end).then_some(StreamVersion(high)),
            (None, Direction::Backwards) => (low > first).then(|| StreamVersion(low - 1)),
        };
        Ok(StreamPage { events, next, info })
    }

    fn read_all_now(
        &self,
        from: AllFrom,
        direction: Direction,
        filter: &Filter,
        max: usize,
        look_max: usize,
    ) -> Result<Page, ReadError> {
        let end = self.end();
        let mut at = match (from, direction) {
            (AllFrom::Start, _) => Position(0),
            (AllFrom::End, _) => end,
            (AllFrom::Position(position), Direction::Forwards) => position,
            (AllFrom::Position(position), Direction::Backwards) => position.min(end),
        };
        let is_over = |at: Position| match direction {
            Direction::Forwards => at >= end,
            Direction::Backwards => at.0 == 0,
        };
        let catalog = self.shard.catalog();
        let wanted_topic = match &filter.category {
            None => None,
            Some(category) => {
                let topic = StreamName::new(category).ok().map(|name| name.category_topic());
                Some(topic.and_then(|topic| catalog.topic(topic.as_str()).map(|topic| topic.id)))
            }
        };
        let mut picker = RecordPicker::new(&self.shard);
        let reads_everything = self.caller().is_none_or(|caller| caller.allows_all_streams(Operation::Read));
        let (mut events, mut bytes, mut looked) = (Vec::new(), 0, 0);
        'read: while !is_over(at) && events.len() < max && looked < look_max {
            let found = self.candidates(at, direction, filter, BLOCK.min(look_max - looked))?;
            let Some(last) = found.last() else {
                // No event that the query could match is left.
                at = if direction == Direction::Forwards { end.max(at) } else { Position(0) };
                break;
            };
            let after_block = match direction {
                Direction::Forwards => last.position.next(),
                Direction::Backwards => last.position,
            };
            for located in found {
                if events.len() >= max || bytes > PAGE_BYTES_MAX {
                    break 'read;
                }
                looked += 1;
                at = match direction {
                    Direction::Forwards => located.position.next(),
                    Direction::Backwards => located.position,
                };
                if wanted_topic.is_some_and(|wanted| wanted.is_none() || wanted != located.topic) {
                    continue;
                }
                let Some(partition) = located.partition_id() else { continue };
                let Some(record) = picker.pick(partition, located.offset)? else { continue };
                let recorded = recorded(record, located.version, located.position, partition);
                if filter.passes(&recorded)
                    && (reads_everything || self.allows(Operation::Read, EventScope::Event(&recorded)))
                {
                    bytes += recorded.bytes();
                    events.push(recorded);
                }
            }
            at = after_block;
        }
        // If access ended during the scan, the caller must not continue after the events that were skipped for that reason.
        self.authorize(Operation::Read, filter.scope())?;
        Ok(Page { events, next: AllFrom::Position(at), at_end: is_over(at), end })
    }

    /// The next candidate events: all events, or those that the index lists for the query's terms.
    fn candidates(
        &self,
        at: Position,
        direction: Direction,
        filter: &Filter,
        limit: usize,
    ) -> Result<Vec<Located>, ReadError> {
        let index = self.shard.streams();
        let order = match direction {
            Direction::Forwards => Order::Ascending,
            Direction::Backwards => Order::Descending,
        };
        let is_narrow = !filter.query.items.is_empty()
            && filter.query.items.iter().all(|item| !item.types.is_empty() || !item.tags.is_empty());
        if !is_narrow {
            return Ok(index.located(at, order, limit)?);
        }
        let from = match direction {
            Direction::Forwards => Some(at),
            Direction::Backwards => at.0.checked_sub(1).map(Position),
        };
        let Some(from) = from else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        for position in index.matches(&filter.query.to_terms(), from, order, limit)? {
            found.extend(index.located(position, Order::Ascending, 1)?);
        }
        Ok(found)
    }

    fn list_streams_now(
        &self,
        category: Option<&str>,
        after: Option<&StreamName>,
        max: usize,
    ) -> Result<Vec<StreamInfo>, ReadError> {
        let catalog = self.shard.catalog();
        let wanted = category.and_then(|category| StreamName::new(category).ok()).map(|name| name.category_topic());
        let mut found = Vec::new();
        for topic in catalog.topics().filter(|topic| topic.settings.streams) {
            let is_hidden = topic.name.as_str() != OTHER_STREAMS_TOPIC && !self.may_list(topic.name.as_str(), None);
            if is_hidden || (category.is_some() && wanted.as_ref() != Some(&topic.name)) {
                continue;
            }
            let mut after = after.map_or(Vec::new(), |after| after.as_str().as_bytes().to_vec());
            let mut of_topic = 0;
            while of_topic < max {
                let block = self.shard.streams().streams(topic.id, &after, BLOCK)?;
                let Some((last, _)) = block.last() else { break };
                after = last.clone();
                for (name, stream) in &block {
                    let Some(name) = std::str::from_utf8(name).ok().and_then(|name| StreamName::new(name).ok()) else {
                        continue;
                    };
                    let is_wanted = name.described().is_none() && category.is_none_or(|category| name.is_in(category));
                    if is_wanted && stream.next > StreamVersion(0) && self.may_list(topic.name.as_str(), Some(&name)) {
                        found.push(self.info(Some(topic.id), name, Some(stream))?);
                        of_topic += 1;
                    }
                }
            }
        }
        found.sort_by(|a, b| a.name.cmp(&b.name));
        found.truncate(max);
        Ok(found)
    }
}

impl Recorded {
    /// Approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        const FIXED_BYTES: usize = 200;
        let headers: usize =
            self.headers.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Bytes::len)).sum();
        FIXED_BYTES + self.data.len() + self.metadata.as_ref().map_or(0, Bytes::len) + headers
    }
}

impl From<KvError> for ReadError {
    fn from(error: KvError) -> Self {
        Self::Index { cause: error.to_string() }
    }
}

fn recorded(record: Record, version: Option<StreamVersion>, position: Position, partition: PartitionId) -> Recorded {
    let event = Event::of(record);
    let offset = event.offset;
    // A Kafka producer may use keys that are not valid stream names.
    let stream = event.stream.and_then(|name| StreamName::new(&String::from_utf8_lossy(&name)).ok());
    Recorded {
        stream,
        version,
        position,
        partition,
        offset,
        recorded: event.recorded,
        id: event.id.unwrap_or_else(|| {
            Uuid::new_v5(&partition.topic.0, format!("{partition}-{offset}").as_bytes()).to_string()
        }),
        event_type: event.event_type,
        content_type: event.content_type,
        data: event.data.unwrap_or_default(),
        metadata: event.metadata,
        tags: event.tags,
        time: event.time,
        headers: event.headers,
    }
}
