//! Which topic stores a stream (`docs/decisions/0066-standalone-streams.md`).

use std::sync::Arc;

use daybook_catalog::Topic;
use daybook_command::{AlterTopicConfigs, ProposeError};
use daybook_record::event::{STANDALONE_TOPIC, StreamName, can_be_standalone};
use daybook_types::{Offset, TopicId, TopicName};

use crate::append::AppendError;
use crate::store::EventStore;

/// The topic for events without a stream.
pub(crate) const STREAMLESS_TOPIC: &str = "_events";

/// Events are kept until they are explicitly deleted.
const EVENT_TOPIC_CONFIGS: [(&str, &str); 2] = [("daybook.streams", "true"), ("retention.ms", "-1")];

impl EventStore {
    /// Creates the topic `name` as an event topic with further `configs`, unless it exists.
    ///
    /// A Kafka consumer that starts before the first append lets the broker create the topic as an ordinary one. A topic
    /// that is still unused is therefore converted. Any other topic is returned as it is.
    pub async fn ensure_event_topic(
        &self,
        name: &TopicName,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Arc<Topic>, ProposeError> {
        if let Some(topic) = self.shard.catalog().topic(name.as_str()).filter(|topic| topic.settings.streams) {
            return Ok(Arc::clone(topic));
        }

        let configs = [&EVENT_TOPIC_CONFIGS[..], configs].concat();
        let topic = self.shard.ensure_topic(name, partitions, &configs).await?;
        if topic.settings.streams {
            return Ok(topic);
        }

        self.shard.catch_up().await?;
        if self.is_unused(topic.id) {
            // If a producer writes first, its records are indexed, as in any conversion. The caller reports a refusal.
            let changes = configs.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
            let _ = self.shard.propose(AlterTopicConfigs { id: topic.id, changes }).await?;
        }
        self.shard.ensure_topic(name, partitions, &configs).await
    }

    pub(crate) async fn event_topic(&self, name: &TopicName) -> Result<Arc<Topic>, AppendError> {
        let topic = self.ensure_event_topic(name, self.options.default_partitions, &[]).await?;
        if topic.settings.streams { Ok(topic) } else { Err(AppendError::NoEventTopic { topic: name.to_string() }) }
    }

    /// Whether the topic has no configs, has never had a record, and belongs to no table, view or source.
    fn is_unused(&self, id: TopicId) -> bool {
        let catalog = self.shard.catalog();
        let Some(topic) = catalog.topic_by_id(id) else { return false };
        let name = topic.name.as_str();

        let is_empty = |id| self.shard.partition(id).is_some_and(|ends| ends.end_offset == Offset(0));
        let has_owner = self.shard.definitions().is_sql_only(name) || self.shard.capturing_source(name).is_some();
        topic.configs.is_empty() && topic.derived_from.is_empty() && !has_owner && topic.partition_ids().all(is_empty)
    }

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
