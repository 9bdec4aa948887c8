//! Finds the Kafka topic that stores an event stream, and creates it at the first append.
//!
//! The stream `order-17` is in the topic of its category, `order`. A name without a separate category, such as
//! `Account17`, would need a topic of its own, so such *standalone* streams share the topic `_standalone`. A read of a
//! category may therefore have to look at two topics. An *event topic* is one whose records apply indexes as events.
//!
//! These are methods of `EventStore` (`store.rs`). Its `shard` reads the catalog of topics and proposes commands.
//! `ensure_topic` creates a topic unless it exists, and returns it. `settings.streams` marks an event topic.
//! `scavenger.guard` is used here only because it knows which tables, views and sinks read a partition.

use std::sync::Arc;

use daybook_catalog::{AUTOMATIC_CONFIG, Topic};
use daybook_command::{AlterTopicConfigs, CreateTopic, ProposeError};
use daybook_record::event::{STANDALONE_TOPIC, StreamName, can_be_standalone};
use daybook_types::{Offset, TopicId, TopicName};
use uuid::Uuid;

use crate::append::AppendError;
use crate::store::EventStore;

/// The topic for events without a stream.
pub(crate) const STREAMLESS_TOPIC: &str = "_events";

/// Events are kept until they are explicitly deleted.
const EVENT_TOPIC_CONFIGS: [(&str, &str); 2] = [("daybook.streams", "true"), ("retention.ms", "-1")];

impl EventStore {
    /// Creates the topic `name` as an event topic with further `configs`, unless it exists.
    ///
    /// A Kafka consumer that starts before the first append lets the broker create the topic as an ordinary one. If
    /// that topic is still unused, it is therefore converted. Any other topic is returned as it is.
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

        // A follower may not have applied the topic's first records yet, so it must catch up before it judges the topic
        // as unused.
        self.shard.catch_up().await?;
        if self.is_unused(topic.id) {
            self.convert(&topic, &configs).await?;
        }
        self.shard.ensure_topic(name, partitions, &configs).await
    }

    /// Makes an unused topic an event topic. The caller reports a refusal.
    async fn convert(&self, topic: &Topic, configs: &[(&str, &str)]) -> Result<(), ProposeError> {
        let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        if !topic.settings.spread {
            // If a producer writes first, its records are indexed, as in any conversion.
            let changes = configs.map(|(name, value)| (name, Some(value))).collect();
            return self.shard.propose(AlterTopicConfigs { id: topic.id, changes }).await.map(drop);
        }

        // A *spread* topic stores its records in data shards, where they cannot be indexed, so it cannot be altered
        // into an event topic. Instead, apply replaces it by a new topic if it is still empty. That would stop a view
        // or a sink that reads it.
        if topic.partition(0).is_some_and(|id| self.scavenger.guard.has_readers(&self.shard, id)) {
            return Ok(());
        }
        let configs = configs.chain([(AUTOMATIC_CONFIG.to_owned(), "true".to_owned())]).collect();
        let id = TopicId(Uuid::new_v4());
        self.shard
            .propose(CreateTopic { id, name: topic.name.clone(), partitions: topic.partitions, configs })
            .await
            .map(drop)
    }

    /// The event topic with this name, created as for a first append.
    pub async fn event_topic(&self, name: &TopicName) -> Result<Arc<Topic>, AppendError> {
        let topic = self.ensure_event_topic(name, self.options.default_partitions, &[]).await?;
        if topic.settings.streams { Ok(topic) } else { Err(AppendError::NoEventTopic { topic: name.to_string() }) }
    }

    /// Whether the topic was created automatically, has never had a record, and belongs to no table, view or source.
    fn is_unused(&self, id: TopicId) -> bool {
        let catalog = self.shard.catalog();
        let Some(topic) = catalog.topic_by_id(id) else { return false };
        let name = topic.name.as_str();

        let is_empty = |id| self.shard.partition(id).is_some_and(|ends| ends.end_offset == Offset(0));
        let has_owner = self.shard.definitions().is_sql_only(name) || self.shard.capturing_source(name).is_some();
        topic.is_automatic && topic.derived_from.is_empty() && !has_owner && topic.partition_ids().all(is_empty)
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
