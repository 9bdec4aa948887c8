//! `StreamIndex`, through which readers find the records of events: by stream and version, by position in the order of
//! all events, or by type and tag.
//!
//! The events since the last checkpoint are indexed in memory, in *generations*, and all older ones in the *index
//! store*, which is the key-value store of the checkpoints. Each checkpoint freezes the active generation, and writes
//! it there. Only the state machine (*apply*) adds to the index (`streams.rs`). This file has the shared state, and
//! `lookup.rs` has the searches that combine both parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_kv::{KvError, Space, Store};
use daybook_types::{Offset, PartitionId, PartitionIndex, Position, StreamVersion, TopicId};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::event_stream::generation::{Generation, Touched, stream_key};
use crate::event_stream::position_gaps::PositionGaps;
use crate::event_stream::stored::Stream;
use crate::event_stream::topics::{EventTopic, EventTopics, TopicNumber};
use crate::event_stream::waiters::Waiters;

/// The location of an event, looked up by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Located {
    pub position: Position,
    /// `None` if the topic was deleted or is no longer an event topic.
    pub topic: Option<TopicId>,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// `None`: it belongs to no stream.
    pub version: Option<StreamVersion>,
}

impl Located {
    pub fn partition_id(&self) -> Option<PartitionId> {
        Some(PartitionId { topic: self.topic?, index: self.partition })
    }
}

/// A stream, as far as it is known since the last checkpoint.
#[derive(Clone, Debug)]
pub enum InMemory {
    /// Memory has the locations of the versions from `from` on.
    Changed { stream: Stream, from: StreamVersion },
    /// The stream is in the index store, or does not exist.
    Unchanged(StoreEpoch),
}

/// Identifies the state of the index store for one topic. If a stream is [`InMemory::Unchanged`] twice with the same
/// epoch, it did not change in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreEpoch(TopicNumber, Position);

/// The index of all event streams, in memory and in the index store. Shared between apply, which writes, and readers.
#[derive(Debug)]
pub struct StreamIndex {
    pub(crate) memory: RwLock<Memory>,
    /// `None`: nothing was ever checkpointed.
    pub(crate) kv: Option<Arc<Store>>,
    pub(crate) topics: RwLock<EventTopics>,
    pub(crate) end: watch::Sender<Position>,
    pub(crate) gaps: RwLock<PositionGaps>,
    /// Whether an index is being built.
    pub(crate) building: watch::Sender<bool>,
    /// Event topics whose keys were all removed by a checkpoint.
    pub(crate) swept: Mutex<Vec<TopicNumber>>,
    pub(crate) waiters: Arc<Waiters>,
}

#[derive(Debug)]
pub(crate) struct Memory {
    /// The generations that checkpoints are writing, oldest first.
    pub frozen: Vec<Arc<Generation>>,
    pub active: Generation,
}

impl Memory {
    /// The parts of the index that are in memory, oldest first. The last is the active one.
    pub fn generations(&self) -> impl DoubleEndedIterator<Item = &Generation> {
        self.frozen.iter().map(Arc::as_ref).chain(std::iter::once(&self.active))
    }

    /// Position of the first event that memory has.
    pub fn from(&self) -> Position {
        self.frozen.first().map_or(self.active.from, |generation| generation.from)
    }

    pub fn latest(&self, topic: TopicNumber, name: &[u8]) -> Option<&Touched> {
        self.generations().rev().find_map(|generation| generation.touched(topic, name))
    }
}

impl StreamIndex {
    pub(crate) fn new(kv: Option<Arc<Store>>, topics: EventTopics, end: Position) -> Self {
        let building = topics.is_building();
        Self {
            building: watch::Sender::new(building),
            memory: RwLock::new(Memory { frozen: Vec::new(), active: Generation::new(end) }),
            kv,
            topics: RwLock::new(topics),
            end: watch::Sender::new(end),
            gaps: RwLock::default(),
            swept: Mutex::default(),
            waiters: Arc::default(),
        }
    }

    /// The positions that restores and promotions have skipped. They do not change while the shard runs.
    pub fn gaps(&self) -> PositionGaps {
        self.gaps.read().clone()
    }

    /// Watches the position that the next event gets.
    pub fn end(&self) -> watch::Receiver<Position> {
        self.end.subscribe()
    }

    /// Watches whether the index of any topic is being built.
    pub fn building(&self) -> watch::Receiver<bool> {
        self.building.subscribe()
    }

    pub(crate) fn change_topics<T>(&self, change: impl FnOnce(&mut EventTopics) -> T) -> T {
        let mut topics = self.topics.write();
        let changed = change(&mut topics);
        self.building.send_replace(topics.is_building());
        changed
    }

    pub fn topic(&self, id: TopicId) -> Option<EventTopic> {
        self.topics.read().get(id).cloned()
    }

    /// All event topics by id.
    pub fn topics(&self) -> BTreeMap<TopicId, EventTopic> {
        self.topics.read().all().map(|(id, topic)| (id, topic.clone())).collect()
    }

    /// What is known about a stream without reading the index store. `None` if the topic has no index.
    pub fn in_memory(&self, topic: TopicId, name: &[u8]) -> Option<InMemory> {
        let number = self.topics.read().get(topic)?.number;
        let memory = self.memory.read();
        let mut changes = memory.generations().filter_map(|generation| generation.touched(number, name));
        let Some(oldest) = changes.next() else { return Some(InMemory::Unchanged(StoreEpoch(number, memory.from()))) };
        Some(InMemory::Changed { stream: changes.next_back().unwrap_or(oldest).stream.clone(), from: oldest.from })
    }

    /// Position of the first event that memory has.
    pub fn memory_from(&self) -> Position {
        self.memory.read().from()
    }

    /// A stream by name; `None` if it never had events or metadata, or its topic has no index.
    pub fn stream(&self, topic: TopicId, name: &[u8]) -> Result<Option<Stream>, KvError> {
        match self.topics.read().get(topic).map(|topic| topic.number) {
            Some(number) => self.stream_of(number, name),
            None => Ok(None),
        }
    }

    pub(crate) fn stream_of(&self, topic: TopicNumber, name: &[u8]) -> Result<Option<Stream>, KvError> {
        if let Some(touched) = self.memory.read().latest(topic, name) {
            return Ok(Some(touched.stream.clone()));
        }
        self.stored_stream(topic, name)
    }

    pub(crate) fn stored_stream(&self, topic: TopicNumber, name: &[u8]) -> Result<Option<Stream>, KvError> {
        let Some(kv) = &self.kv else { return Ok(None) };
        let Some(bytes) = kv.get(Space::Streams, &stream_key(topic, name))? else { return Ok(None) };
        Stream::decode(&bytes).map(Some).map_err(|fault| malformed(Space::Streams, &fault))
    }
}

pub(crate) fn malformed(space: Space, fault: &dyn std::fmt::Display) -> KvError {
    KvError::Malformed { space, cause: fault.to_string() }
}
