//! The list of *event topics*: the topics whose records are indexed as events, with their keys as the names of streams.
//!
//! The index names a topic by a short number. If a topic already has records when it becomes an event topic, these are
//! indexed in steps by later commands. This file remembers how far that has come in each partition.

use std::collections::{BTreeMap, BTreeSet};

use daybook_types::codec::{Codec, ToEnd};
use daybook_types::{Offset, PartitionIndex, TopicId};

const FORMAT_VERSION: u8 = 1;

/// Number of an event topic in its shard. Never reused, so a rebuilt index has a new number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
pub struct TopicNumber(pub u32);

/// A topic with an index of streams.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct EventTopic {
    pub number: TopicNumber,
    /// Partitions that held records when the topic became an event topic, with the offset from which they are yet to be indexed.
    #[codec(with = ToEnd)]
    pub pending: BTreeMap<PartitionIndex, Offset>,
}

impl EventTopic {
    pub fn is_ready(&self) -> bool {
        self.pending.is_empty()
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
