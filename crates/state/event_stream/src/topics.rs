//! The event topics and their indexing progress.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_types::{Offset, PartitionIndex, TopicId};

const FORMAT_VERSION: u8 = 1;

/// Number of an event topic in its shard. Never reused, so a rebuilt index has a new number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicNumber(pub u32);

/// A topic with an index of streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventTopic {
    pub number: TopicNumber,
    /// Partitions that held records when the topic became an event topic, with the offset from which they are yet to be indexed.
    pub pending: BTreeMap<PartitionIndex, Offset>,
}

impl EventTopic {
    pub fn is_ready(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn encode(&self) -> Bytes {
        daybook_codec::encode(FORMAT_VERSION, |out| {
            out.u32(self.number.0);
            for (partition, offset) in &self.pending {
                out.i32(partition.0);
                out.i64(offset.0);
            }
        })
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_codec::decode(bytes, FORMAT_VERSION, |from| {
            let number = TopicNumber(from.u32()?);
            let pending = from.list_to_end(|from| Ok((PartitionIndex(from.i32()?), Offset(from.i64()?))))?;
            Ok(Self { number, pending: pending.into_iter().collect() })
        })
    }
}

/// Event topics by id and by number.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventTopics {
    by_id: BTreeMap<TopicId, EventTopic>,
    ids: BTreeMap<TopicNumber, TopicId>,
    /// The topics that are not ready.
    building: BTreeSet<TopicId>,
}

impl EventTopics {
    pub fn get(&self, id: TopicId) -> Option<&EventTopic> {
        self.by_id.get(&id)
    }

    pub fn is_building(&self) -> bool {
        !self.building.is_empty()
    }

    pub fn id(&self, number: TopicNumber) -> Option<TopicId> {
        self.ids.get(&number).copied()
    }

    /// Adds a topic that is not in the set.
    pub fn put(&mut self, id: TopicId, topic: EventTopic) {
        if !topic.is_ready() {
            self.building.insert(id);
        }
        self.ids.insert(topic.number, id);
        self.by_id.insert(id, topic);
    }

    pub fn remove(&mut self, id: TopicId) -> Option<EventTopic> {
        let topic = self.by_id.remove(&id)?;
        self.building.remove(&id);
        self.ids.remove(&topic.number);
        Some(topic)
    }

    pub fn all(&self) -> impl Iterator<Item = (TopicId, &EventTopic)> {
        self.by_id.iter().map(|(id, topic)| (*id, topic))
    }
}
