//! Which topic stores a stream (`docs/decisions/0066-standalone-streams.md`).

use daybook_record::event::{STANDALONE_TOPIC, StreamName, can_be_standalone};
use daybook_types::TopicId;

use crate::store::EventStore;

/// The topic for events without a stream.
pub(crate) const STREAMLESS_TOPIC: &str = "_events";

impl EventStore {
    /// The existing topics that can have streams of the category.
    pub(crate) fn topics_of_category(&self, category: &str) -> Vec<TopicId> {
        let Ok(name) = StreamName::new(category) else { return Vec::new() };
        let own = name.category_topic();
        let shared = (category == STANDALONE_TOPIC || can_be_standalone(category)).then_some(STANDALONE_TOPIC);

        let catalog = self.shard.catalog();
        shared.into_iter().chain([own.as_str()]).filter_map(|name| Some(catalog.topic(name)?.id)).collect()
    }

    /// Whether `topic` is the wrong one of the two topics of a category. A Kafka producer can use any key in either.
    pub(crate) fn is_misplaced(&self, stream: &StreamName, topic: TopicId) -> bool {
        can_be_standalone(stream.category()) && self.topic_id_of(stream) != Some(topic)
    }

    pub(crate) fn topic_id_of(&self, stream: &StreamName) -> Option<TopicId> {
        self.shard.catalog().topic(stream.topic().as_str()).map(|topic| topic.id)
    }
}
