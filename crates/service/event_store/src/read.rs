//! Reads `$all`, the sequence of all events, and lists streams. The types that all reads of events return are here too.
//! `read_stream.rs` reads single streams.
//!
//! Events are records in many partitions. Each has a *position*, its number among all events, and a *version*, its
//! number in its stream. The *stream index* (`shard.streams()`) gives the partition and the offset for each position.
//!
//! Suppose that a client asks for 20 events of the *category* `order` (the streams `order-17`, `order-18` and so on)
//! from position 5,000. `read_all` takes candidates from the index in blocks, and loads their records. It omits those
//! that fail the filter or that the caller may not read. For a category, it also omits *hidden* events, whose stream
//! was deleted or truncated although their records still exist. It scans only a limited number, so the page can be
//! empty without being the last. Its `next` says where to continue.

use daybook_auth::{Denied, Operation};
use daybook_handle::{Located, Order, PickedRecord, report_invalid};
use daybook_kv::KvError;
use daybook_record::Record;
use daybook_record::event::{Event, StreamName, StreamSettings, is_shared_topic};
use daybook_types::{FaultKind, Lsn, PartitionId, Position, StreamVersion, TopicId};
use thiserror::Error;
use uuid::Uuid;

use crate::append::StreamState;
use crate::authorize::EventScope;
use crate::filter::Filter;
use crate::read_attempt::{DiskUse, ReadAttempt};
use crate::recorded::Recorded;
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
    #[error(
        "Daybook does not have the system stream {stream}; read $all or $streams, or with a KurrentDB client \
         $ce-<category> or $et-<type>"
    )]
    SystemStream { stream: StreamName },
    #[error("this member has no leader and receives no new events; subscribe again on another member")]
    NoLeader,
    #[error(transparent)]
    Log(#[from] daybook_handle::ReadError),
    #[error("{cause}")]
    Index { cause: String },
    #[error(transparent)]
    Denied(#[from] Denied),
}

impl ReadError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::NoStream { .. }
            | Self::SoftDeleted { .. }
            | Self::Tombstoned { .. }
            | Self::SystemStream { .. }
            | Self::Denied(_) => FaultKind::Reject,
            Self::Indexing { .. } | Self::NoLeader => FaultKind::RetryLater,
            Self::Log(error) => error.kind(),
            Self::Index { .. } => FaultKind::Corrupt,
        }
    }
}

/// Bytes of events in a page; a page has at least one event.
pub(crate) const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Events looked up in the index at a time.
const BLOCK: usize = 512;

impl EventStore {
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
        // The index has the positions from `memory_from` on in memory. `read_records` chooses a thread by the expected
        // use of the disk.
        let is_hot = match (from, direction) {
            (AllFrom::Position(position), Direction::Forwards) => position >= self.shard.streams().memory_from(),
            (from, direction) => from == AllFrom::End && direction == Direction::Forwards,
        };
        let disk_use = if is_hot {
            DiskUse::None
        } else if filter.query.items.iter().any(|item| !item.tags.is_empty()) {
            DiskUse::Lookup
        } else {
            DiskUse::Scan
        };

        let filter = filter.clone();
        self.read_records(disk_use, move |store, attempt| {
            store.read_all_now(attempt, from, direction, &filter, max, look_max)
        })
        .await
    }

    /// Lists streams and their states in byte order of their names, after `after`, optionally only in `category`.
    pub async fn list_streams(
        &self,
        category: Option<&str>,
        after: Option<&StreamName>,
        max: usize,
    ) -> Result<Vec<StreamInfo>, ReadError> {
        let category = category.map(str::to_owned);
        let after = after.cloned();
        self.run_blocking(move |store| store.list_streams_now(category.as_deref(), after.as_ref(), max)).await
    }

    /// All categories: the names of the event topics, including the shared topics `_streams` and `_standalone`.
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

    /// The position that the next event gets.
    pub fn end(&self) -> Position {
        *self.shard.streams().end().borrow()
    }

    /// Runs a read on a blocking thread.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let store = self.clone();
        match tokio::task::spawn_blocking(move || read(&store)).await {
            Ok(result) => result,
            Err(error) => Err(ReadError::Index { cause: format!("the read was interrupted: {error}") }),
        }
    }

    /// Fills a page on the calling thread. `attempt` loads the records, within the budget of this thread.
    fn read_all_now(
        &self,
        attempt: &mut ReadAttempt<'_>,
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
        let wanted_topics = filter.category.as_deref().map(|category| self.topics_of_category(category));

        let reads_everything = self.caller().is_none_or(|caller| caller.allows_all_streams(Operation::Read));
        let omits_hidden = filter.without_hidden || filter.category.is_some();
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut looked = 0;
        'read: while !is_over(at) && events.len() < max && looked < look_max {
            let found =
                self.candidates(at, direction, (filter, wanted_topics.as_deref()), BLOCK.min(look_max - looked))?;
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

                let before = at;
                looked += 1;
                at = match direction {
                    Direction::Forwards => located.position.next(),
                    Direction::Backwards => located.position,
                };
                let Some(partition) = located.partition_id() else { continue };
                if wanted_topics.as_ref().is_some_and(|wanted| !wanted.contains(&partition.topic)) {
                    continue;
                }

                // `None` means that this attempt has used up its budget of time or bytes.
                let record = match attempt.pick(partition, located.offset)? {
                    Some(PickedRecord::Found(record)) => record,
                    Some(PickedRecord::Removed) => continue,
                    // An error would stop the readers of all other streams.
                    Some(PickedRecord::Invalid(invalid)) => {
                        report_invalid("events", partition, &invalid);
                        continue;
                    }
                    None => {
                        at = before;
                        break 'read;
                    }
                };

                let recorded = recorded(record, located.version, located.position, partition);
                // A category can have two topics, and a Kafka producer can write a stream's key to the wrong one.
                let is_misplaced = |stream| wanted_topics.is_some() && self.is_misplaced(stream, partition.topic);
                if filter.passes(&recorded)
                    && !recorded.stream.as_ref().is_some_and(is_misplaced)
                    && (reads_everything || self.allows(Operation::Read, EventScope::Event(&recorded)))
                    && !(omits_hidden && self.is_hidden_now(&recorded)?)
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

    /// The next candidate events: those that the index lists for the query's terms, or else all events from the next one
    /// of `topics` on.
    fn candidates(
        &self,
        at: Position,
        direction: Direction,
        (filter, topics): (&Filter, Option<&[TopicId]>),
        limit: usize,
    ) -> Result<Vec<Located>, ReadError> {
        let index = self.shard.streams();
        let order = match direction {
            Direction::Forwards => Order::Ascending,
            Direction::Backwards => Order::Descending,
        };
        // The index can find the candidates only if each item of the query names a type or a tag. An item without
        // either matches all events.
        let is_narrow = !filter.query.items.is_empty()
            && filter.query.items.iter().all(|item| !item.types.is_empty() || !item.tags.is_empty());
        if !is_narrow && topics.is_none() {
            return Ok(index.located(at, order, limit)?);
        }
        let from = match direction {
            Direction::Forwards => Some(at),
            Direction::Backwards => at.0.checked_sub(1).map(Position),
        };
        let Some(from) = from else { return Ok(Vec::new()) };
        if let Some(topics) = topics.filter(|_| !is_narrow) {
            let Some(nearest) = index.nearest_in(topics, from, order)? else { return Ok(Vec::new()) };
            // In descending order, `located` begins before the given position.
            let start = if order == Order::Ascending { nearest } else { nearest.next() };
            return Ok(index.located(start, order, limit)?);
        }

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
        let wanted = category.map(|category| self.topics_of_category(category));
        let mut found = Vec::new();
        for topic in catalog.topics().filter(|topic| topic.settings.streams) {
            // A *shared* topic has streams of many categories, so the rights are checked for each of its streams.
            let is_hidden = !is_shared_topic(topic.name.as_str()) && !self.may_list(topic.name.as_str(), None);
            if is_hidden || wanted.as_ref().is_some_and(|wanted| !wanted.contains(&topic.id)) {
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
                    // A stream that has the metadata of another one (`described`) is not listed.
                    let is_wanted = name.described().is_none()
                        && category.is_none_or(|category| name.is_in(category) && !self.is_misplaced(&name, topic.id));
                    if is_wanted && stream.next > StreamVersion(0) && self.may_list(topic.name.as_str(), Some(&name)) {
                        let first = self.first_kept(topic.id, &name, stream)?;
                        found.push(StreamInfo::of(name, Some(stream), first));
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

impl From<KvError> for ReadError {
    fn from(error: KvError) -> Self {
        Self::Index { cause: error.to_string() }
    }
}

pub(crate) fn recorded(
    record: Record,
    version: Option<StreamVersion>,
    position: Position,
    partition: PartitionId,
) -> Recorded {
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
