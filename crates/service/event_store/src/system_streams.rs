//! Handles the stream names that begin with `$`, which KurrentDB reserves for streams that the server writes.
//!
//! Daybook provides `$streams`, which lists all streams: it has one *link* to the first event of each.
//!
//! `$streams` is not stored. A read builds its links from the index, and the version of a link is the position of its event.
//! KurrentDB has further system streams, such as `$category-order`. A subscription to one of them would wait permanently,
//! so reading such a name is an error unless a client has written that stream.
//!
//! These are methods of `EventStore` (`store.rs`). `shard.streams()` is the index, whose `first_events` lists the first
//! event of each stream within a range of positions. A *position* is the number of an event among all events. The
//! *index store* is the part of that index on disk. `attempt.pick` loads a record, and returns `None` when the budget
//! of this read is used up. A name for which `described` returns a stream is that stream's metadata, which clients may
//! write.

use daybook_auth::Operation;
use daybook_handle::{FirstEvent, Order, PickedRecord, STREAM_OF_STREAMS};
use daybook_record::event::{StreamName, StreamSettings};
use daybook_types::{PartitionId, Position, StreamVersion, TimestampMs};
use uuid::Uuid;

use crate::append::{AppendError, StreamState};
use crate::authorize::EventScope;
use crate::read::{Direction, ReadError, StreamFrom, StreamInfo, StreamPage};
use crate::read_attempt::ReadAttempt;
use crate::recorded::Recorded;
use crate::store::EventStore;

/// Begins the names of the streams in which persistent subscriptions park events.
pub const PARKED_PREFIX: &str = "$persistentsubscription-";
/// The type of an event whose data is `version@stream`.
const LINK_TYPE: &str = "$>";

impl EventStore {
    /// The state of `$streams`. May read the index store.
    pub(crate) fn info_of_streams(&self, name: &StreamName) -> Result<StreamInfo, ReadError> {
        let last = self.shard.streams().first_events(Position(0)..self.end(), Order::Descending, 1)?.pop();
        let last_position = last.map(|(_, first)| first.location.position);
        let last_version = last_position.map(|position| StreamVersion(position.0));
        Ok(StreamInfo {
            name: name.clone(),
            state: last_version.map_or(StreamState::None, StreamState::At),
            first_version: StreamVersion(0),
            next_version: last_version.map_or(StreamVersion(0), StreamVersion::next),
            last_position,
            settings: StreamSettings::default(),
        })
    }

    /// Reads a page of `$streams`, without the links to streams that the caller may not read. May block.
    pub(crate) fn read_streams(
        &self,
        attempt: &mut ReadAttempt<'_>,
        name: &StreamName,
        (from, direction): (StreamFrom, Direction),
        max: usize,
    ) -> Result<StreamPage, ReadError> {
        let info = self.info_of_streams(name)?;
        if info.state == StreamState::None {
            return Err(ReadError::NoStream { stream: info.name });
        }

        let end = info.next_version.0;
        let (positions, order, limit) = match (direction, from) {
            (Direction::Forwards, StreamFrom::Start) => (0..end, Order::Ascending, max),
            (Direction::Forwards, StreamFrom::End) => (end..end, Order::Ascending, max),
            (Direction::Forwards, StreamFrom::Version(first)) => (first.0..end, Order::Ascending, max),
            (Direction::Backwards, StreamFrom::Start) => (0..end, Order::Ascending, max.min(1)),
            (Direction::Backwards, StreamFrom::End) => (0..end, Order::Descending, max),
            (Direction::Backwards, StreamFrom::Version(last)) => (0..last.0.min(end - 1) + 1, Order::Descending, max),
        };
        // One more entry shows where the next page begins.
        let looked_up = if (direction, from) == (Direction::Backwards, StreamFrom::Start) {
            limit
        } else {
            limit.saturating_add(1)
        };
        let found =
            self.shard.streams().first_events(Position(positions.start)..Position(positions.end), order, looked_up)?;

        let mut page = StreamPage { events: Vec::new(), next: None, info };
        for (number, (topic, first)) in found.into_iter().enumerate() {
            let version = StreamVersion(first.location.position.0);
            if number == limit {
                page.next = Some(version);
                break;
            }
            // Skip a stream whose topic was deleted, or which a Kafka producer has written to another topic than its
            // own.
            let Some(topic) = topic.filter(|topic| self.topic_id_of(&first.stream) == Some(*topic)) else { continue };
            if !self.allows(Operation::Read, EventScope::Stream(&first.stream)) {
                continue;
            }

            let partition = PartitionId { topic, index: first.location.partition };
            let recorded = match attempt.pick(partition, first.location.offset)? {
                Some(PickedRecord::Found(record)) => record.timestamp,
                Some(PickedRecord::Removed | PickedRecord::Invalid(_)) => TimestampMs(0),
                None => {
                    page.next = Some(version);
                    break;
                }
            };
            page.events.push(link_to(&first, name, partition, recorded));
        }
        // If access ended during the read, the caller must not continue after the links that were skipped for that reason.
        self.authorize(Operation::Read, EventScope::Stream(name))?;
        Ok(page)
    }
}

pub(crate) fn is_stream_of_streams(name: &StreamName) -> bool {
    name.as_str() == STREAM_OF_STREAMS
}

/// The stream that `event` names, if it is a link of `$streams`.
pub(crate) fn listed_stream(event: &Recorded) -> Option<StreamName> {
    event.stream.as_ref().filter(|name| is_stream_of_streams(name))?;
    let (_, name) = std::str::from_utf8(&event.data).ok()?.split_once('@')?;
    StreamName::new(name).ok()
}

/// Whether a client that reads this name expects the server to write the stream, which Daybook does not do.
pub(crate) fn is_unsupported(name: &StreamName) -> bool {
    let is_parked = name.as_str().starts_with(PARKED_PREFIX) && name.as_str().ends_with("-parked");
    name.as_str().starts_with('$') && name.described().is_none() && !is_parked && !is_stream_of_streams(name)
}

/// Refuses the streams that are computed, and `$settings`, with which a client would expect to restrict access.
pub(crate) fn check_writable(stream: &StreamName) -> Result<(), AppendError> {
    let name = stream.as_str();
    if ["$all", "$settings", STREAM_OF_STREAMS].contains(&name) || name.starts_with("$ce-") || name.starts_with("$et-")
    {
        return Err(AppendError::SystemStream { stream: stream.clone() });
    }
    Ok(())
}

fn link_to(first: &FirstEvent, name: &StreamName, partition: PartitionId, recorded: TimestampMs) -> Recorded {
    let position = first.location.position;
    Recorded {
        stream: Some(name.clone()),
        version: Some(StreamVersion(position.0)),
        position,
        partition,
        offset: first.location.offset,
        recorded,
        id: Uuid::new_v5(&partition.topic.0, format!("{name}/{position}").as_bytes()).to_string(),
        event_type: LINK_TYPE.to_owned(),
        content_type: String::new(),
        data: format!("{}@{}", first.version, first.stream).into(),
        metadata: None,
        tags: Vec::new(),
        time: None,
        headers: Vec::new(),
    }
}
