//! Reads the events of a category for a *fold*, and finds those that are no longer in the log. A fold is a function of
//! the embedding program that computes stored states from events. The *position* of an event is its number in `$all`,
//! the order of all events.
//!
//! An ordinary read of a category omits the events that a deletion or a limit has hidden. A fold that used only such
//! reads would get other events when it lags than when it is up to date. So it takes the positions from the stream
//! index, which lists hidden and removed events too, and asks `$all` for each event that the ordinary read has omitted.
//!
//! All reads block.
//!
//! A *category* is the group of event streams whose names have the same part before the first hyphen, such as `order`
//! for `order-17`. The events of a fold's category are in the topic with that name. An *erasure* permanently removes
//! chosen records, usually those of one person.

use std::collections::BTreeMap;
use std::ops::Range;

use daybook_event_store::{
    AllFrom, Direction, EventStore, Filter, Page, ReadError, Recorded, StreamName, StreamSettings,
};
use daybook_handle::{Located, Order, ShardHandle};
use daybook_record::event::header;
use daybook_types::{Lsn, Offset, PartitionId, Position, TopicId};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::watch;
use uuid::Uuid;

/// The most positions in one block.
const BLOCK_POSITIONS_MAX: usize = 512;

/// The events of one category.
pub(super) struct Input {
    pub store: EventStore,
    pub category: String,
    pub runtime: Handle,
}

/// A topic with its index. If a topic is indexed again, its events get other positions, and it gets another number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IndexedTopic {
    pub id: TopicId,
    number: u32,
}

/// Identifies an event, so that it is not mistaken for the one at the same position of another log.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct EventMark {
    pub position: Position,
    partition: PartitionId,
    offset: Offset,
    fingerprint: Uuid,
}

/// The events of the category in a range of positions.
#[derive(Default)]
pub(super) struct Block {
    /// Also those that are hidden or removed.
    pub located: Vec<Located>,
    /// The first position after the range.
    pub end: Position,
    visible: BTreeMap<Position, Recorded>,
}

/// What a record of the category's topic is to a fold.
pub(super) enum Meaning {
    Event(StreamName),
    Deletion(StreamName),
    /// Other metadata, or a record of a Kafka producer whose key is not a stream of the category.
    Other,
}

/// Where the log ended at some time. Erasures and deleted topics have no position, so this has the LSN too.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogEnd {
    applied: Lsn,
    pub position: Position,
}

/// Follows the end of the log without keeping its files open.
#[derive(Clone, Debug)]
pub(super) struct LogWatch {
    applied: watch::Receiver<Lsn>,
    position: watch::Receiver<Position>,
}

impl Input {
    pub fn shard(&self) -> &ShardHandle {
        self.store.shard()
    }

    /// `None` if the category has no event topic.
    pub fn topic(&self) -> Option<IndexedTopic> {
        let id = self.shard().catalog().topic(&self.category)?.id;
        let number = self.shard().streams().topic(id)?.number.0;
        Some(IndexedTopic { id, number })
    }

    /// The first events of `topic` in `positions`. Unless that range is empty, the block ends after its start.
    pub fn block(&self, topic: TopicId, positions: Range<Position>) -> Result<Block, ReadError> {
        let index = self.shard().streams();
        let nearest = index.nearest_in(&[topic], positions.start, Order::Ascending)?;
        let Some(first) = nearest.filter(|first| *first < positions.end) else {
            return Ok(Block { end: positions.end, ..Block::default() });
        };

        let mut located = index.located(first, Order::Ascending, BLOCK_POSITIONS_MAX)?;
        let filter = Filter { category: Some(self.category.clone()), ..Filter::default() };
        let page = self.read(first, &filter, BLOCK_POSITIONS_MAX)?;

        // The index and the read can each stop at their limit, so the block ends where the shorter one does.
        let located_end = located.last().map_or(first, |last| last.position.next());
        let page_end = if let AllFrom::Position(next) = page.next { next } else { first };
        let end = located_end.min(page_end).clamp(first.next(), positions.end);
        located.retain(|event| event.topic == Some(topic) && event.position < end);

        let visible = page.events.into_iter().map(|event| (event.position, event)).collect();
        Ok(Block { located, end, visible })
    }

    /// One event of `block`, even if it is hidden. `None` if it was removed.
    pub fn take_event(&self, block: &mut Block, located: &Located) -> Result<Option<Recorded>, ReadError> {
        if self.is_trimmed(located) {
            return Ok(None);
        }
        match block.visible.remove(&located.position) {
            Some(event) => Ok(Some(event)),
            None => self.event_at(located.position),
        }
    }

    /// Whether an erasure can be the reason that this event was removed.
    pub fn may_be_erased(&self, located: &Located) -> bool {
        let precedes_erasure = |partition| located.offset < self.shard().erasures().end_of(partition);
        located.partition_id().is_some_and(precedes_erasure) && !self.is_trimmed(located)
    }

    pub fn meaning(&self, event: &Recorded) -> Result<Meaning, ReadError> {
        let Some(stream) = event.stream.clone().filter(|stream| stream.topic().as_str() == self.category) else {
            return Ok(Meaning::Other);
        };

        // A metadata stream, such as `$$order-17`, *describes* the stream `order-17`. A soft deletion is an event in
        // it.
        if let Some(described) = stream.described() {
            let is_deletion = event.event_type == header::METADATA_TYPE
                && StreamSettings::parse(&event.data).is_ok_and(|settings| settings.is_deleted());
            return Ok(if is_deletion { Meaning::Deletion(described) } else { Meaning::Other });
        }

        // An ordinary event can have this type too.
        if event.event_type == header::TOMBSTONE_TYPE {
            let indexed = self.shard().streams().stream(event.partition.topic, stream.as_str().as_bytes())?;
            if indexed.is_some_and(|found| found.is_tombstoned && Some(found.created_version) == event.version) {
                return Ok(Meaning::Deletion(stream));
            }
        }
        Ok(Meaning::Event(stream))
    }

    /// Whether this log has the marked event. If its record was removed, only its location can be compared.
    pub fn has(&self, mark: &EventMark) -> Result<bool, ReadError> {
        let located = self.shard().streams().located(mark.position, Order::Ascending, 1)?;
        let is_at_location = located.first().is_some_and(|found| {
            found.position == mark.position
                && found.partition_id() == Some(mark.partition)
                && found.offset == mark.offset
        });
        if !is_at_location {
            return Ok(false);
        }

        let event = self.event_at(mark.position)?;
        Ok(event.is_none_or(|event| EventMark::of(&event).fingerprint == mark.fingerprint))
    }

    /// Whether retention has removed the event.
    fn is_trimmed(&self, located: &Located) -> bool {
        let ends = located.partition_id().and_then(|id| self.shard().partition(id));
        ends.is_none_or(|ends| located.offset < ends.start_offset)
    }

    fn event_at(&self, position: Position) -> Result<Option<Recorded>, ReadError> {
        let page = self.read(position, &Filter::default(), 1)?;
        Ok(page.events.into_iter().find(|event| event.position == position))
    }

    fn read(&self, from: Position, filter: &Filter, max: usize) -> Result<Page, ReadError> {
        self.runtime.block_on(self.store.read_all(AllFrom::Position(from), Direction::Forwards, filter, max, max))
    }
}

impl EventMark {
    pub fn of(event: &Recorded) -> Self {
        // A writer can choose the same id in both logs, but not the time. An erasure changes neither.
        let identity = [&event.recorded.0.to_be_bytes()[..], event.id.as_bytes()].concat();
        let fingerprint = Uuid::new_v5(&event.partition.topic.0, &identity);
        Self { position: event.position, partition: event.partition, offset: event.offset, fingerprint }
    }
}

impl LogEnd {
    pub fn includes(&self, other: Self) -> bool {
        self.applied >= other.applied && self.position >= other.position
    }
}

impl LogWatch {
    pub fn new(shard: &ShardHandle) -> Self {
        Self { applied: shard.watch_applied(), position: shard.streams().end() }
    }

    pub fn end(&self) -> LogEnd {
        // In this order, so that the position includes all events up to the LSN.
        let applied = *self.applied.borrow();
        let position = *self.position.borrow();
        LogEnd { applied, position }
    }

    /// Waits until the end has changed since the previous call. The caller must hold a handle of the shard.
    pub async fn changed(&mut self) {
        tokio::select! {
            _ = self.applied.changed() => {}
            _ = self.position.changed() => {}
        }
    }
}
