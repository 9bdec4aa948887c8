//! `Catalog`, the list of all topics with their configs, and the rules for creating, changing and deleting them.
//!
//! Apply changes it, and every request looks up its topics in it. A reader gets a snapshot, which later changes do not
//! affect. It has no offsets or records. It also holds the broker configs, because these are the defaults of topics.
//!
//! *Apply* is the state machine that executes the committed commands of the log on every member. A *checkpoint* is the
//! snapshot of the replicated state on disk, from which a restart continues. An *event topic* (`settings.streams`) is
//! indexed by the keys of its records. An *internal* topic is written only by the server. A topic `is_automatic` if a
//! client's first use has created it, and nobody has altered it since.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use daybook_command::{
    AlterConfigs, AlterTopicConfigs, ConfigsRefusal, CreatePartitions, CreateTopic, DeleteTopic, DerivedFrom,
    TopicRefusal,
};
use daybook_types::{LeaderEpoch, SendSync, TopicId, TopicName};

use crate::dynamic_configs::DynamicConfigs;
use crate::internal_topic::{AUDIT_RETENTION, AUDIT_TOPIC, RESERVED_NAMES, offsets_topic_configs};
use crate::own_defaults::BROKER_RETENTION;
use crate::topic_config::definitions;
use crate::{MIRROR_CONFIG, TableTopics, Topic, TopicSettings};

/// A topic that is derived from more topics than this forgets those that no longer exist.
const DERIVATIONS_MAX: usize = 1000;

/// Topics by name and by id, and the configs of other resources. Clones share the topics.
#[derive(Clone, Debug, Default, SendSync)]
pub struct Catalog {
    by_name: BTreeMap<TopicName, Arc<Topic>>,
    by_id: HashMap<TopicId, Arc<Topic>>,
    /// How often a topic was created, deleted or extended since the shard was opened. Not persisted, and not used by
    /// apply.
    changes: u64,
    dynamic_configs: Arc<DynamicConfigs>,
    /// Defaults for topics, by broker config name.
    topic_defaults: Arc<BTreeMap<String, String>>,
    table_topics: Arc<TableTopics>,
}

impl Catalog {
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name)
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }

    /// Whether only the server may create a topic with this name.
    pub fn is_reserved(&self, name: &str) -> bool {
        RESERVED_NAMES.contains(&name)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_name.values()
    }

    /// A counter for callers that poll. It changes only when a topic is created, deleted or extended.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The configs of brokers and subscriptions of client metrics, and the quotas of clients.
    pub fn dynamic_configs(&self) -> &DynamicConfigs {
        &self.dynamic_configs
    }

    /// The broker configs that are set and are defaults for topics.
    pub fn topic_defaults(&self) -> Vec<(String, String)> {
        let set = definitions().iter().filter_map(|definition| self.topic_defaults.get_key_value(definition.synonym));
        set.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// The topics that have own defaults because of tables.
    pub fn table_topics(&self) -> &TableTopics {
        &self.table_topics
    }

    /// Replaces [`Self::table_topics`]. The defaults of the topics change immediately.
    pub fn set_table_topics(&mut self, after: TableTopics) {
        let role = |all: &TableTopics, topic: &Topic| (all.use_of(topic), all.keeps_history(topic));
        let has_changed = |topic: &&Arc<Topic>| role(&self.table_topics, topic) != role(&after, topic);
        let changed = Vec::from_iter(self.topics().filter(has_changed).map(|topic| Topic::clone(topic)));

        self.table_topics = Arc::new(after);
        for topic in changed {
            self.put(topic);
        }
    }

    /// Whether the records of `topic` expire although no user has set a retention, on the topic or on the brokers.
    pub fn has_unchosen_retention(&self, topic: &Topic) -> bool {
        let is_chosen =
            topic.configs.contains_key("retention.ms") || self.topic_defaults.contains_key(BROKER_RETENTION);
        topic.settings.retention_ms_limit().is_some() && !is_chosen
    }

    /// The settings that a topic with `configs` and without tables has under the current defaults.
    pub fn settings_of(&self, configs: &BTreeMap<String, String>) -> TopicSettings {
        TopicSettings::of(configs, &self.topic_defaults)
    }

    /// Restores a topic from a checkpoint.
    pub fn restore(&mut self, topic: Topic) {
        self.put(topic);
    }

    /// Restores non-topic configs from a checkpoint. Call before restoring topics, because these include topic
    /// defaults.
    pub fn restore_configs(&mut self, configs: DynamicConfigs) {
        self.topic_defaults = Arc::new(configs.of_all_brokers());
        self.dynamic_configs = Arc::new(configs);
    }

    /// Changes the configs of a non-topic resource. Changed topic defaults apply to all topics immediately.
    pub fn alter_other_configs(&mut self, command: &AlterConfigs) -> Result<(), ConfigsRefusal> {
        Arc::make_mut(&mut self.dynamic_configs).alter(command)?;
        let defaults = self.dynamic_configs.of_all_brokers();
        if defaults != *self.topic_defaults {
            self.topic_defaults = Arc::new(defaults);
            let topics: Vec<_> = self.by_name.values().map(|topic| Topic::clone(topic)).collect();
            topics.into_iter().for_each(|topic| drop(self.put(topic)));
        }
        Ok(())
    }

    pub fn create(&mut self, command: &CreateTopic) -> Result<Arc<Topic>, TopicRefusal> {
        if let Some(topic) = self.by_name.get(&command.name) {
            return Err(TopicRefusal::Exists { name: topic.name.clone(), id: topic.id });
        }
        if let Some(topic) = self.by_id.get(&command.id) {
            return Err(TopicRefusal::Exists { name: topic.name.clone(), id: topic.id });
        }
        let mut configs = BTreeMap::from_iter(command.configs.iter().cloned());
        let is_automatic = configs.remove(crate::AUTOMATIC_CONFIG).is_some();
        Ok(self
            .put(Topic { is_automatic, ..Topic::new(command.id, command.name.clone(), command.partitions, configs) }))
    }

    /// Like [`Self::create`], but the leader epochs of the topic are raised by [`Topic::epoch_base`].
    pub fn create_above(&mut self, command: &CreateTopic, epoch_base: LeaderEpoch) -> Result<Arc<Topic>, TopicRefusal> {
        let topic = self.create(command)?;
        Ok(self.put(Topic { epoch_base, ..Topic::clone(&topic) }))
    }

    pub fn delete(&mut self, command: DeleteTopic) -> Result<Arc<Topic>, TopicRefusal> {
        let topic = self.by_id.remove(&command.id).ok_or(TopicRefusal::Unknown { id: command.id })?;
        self.by_name.remove(&topic.name);
        self.changes += 1;
        Ok(topic)
    }

    /// Changes the configs of a topic, and returns the changed topic. A topic in an open transaction cannot become an
    /// event topic, because uncommitted records must not be indexed.
    pub fn alter_configs(
        &mut self,
        command: &AlterTopicConfigs,
        is_in_transaction: impl FnOnce() -> bool,
    ) -> Result<Arc<Topic>, TopicRefusal> {
        // The audit topic is internal, and so cannot be altered. The only exception is setting its retention.
        let sets_retention = |(name, value): &(String, Option<String>)| {
            value.is_some() && AUDIT_RETENTION.iter().any(|(retention, _)| retention == name)
        };
        let topic = match self.topic(AUDIT_TOPIC) {
            Some(audit) if audit.id == command.id && command.changes.iter().all(sets_retention) => Arc::clone(audit),
            _ => self.changeable(command.id)?,
        };
        let configs = topic.configs_after(&command.changes);
        let altered = Topic::new(topic.id, topic.name.clone(), topic.partitions, configs);
        if altered.settings.streams != topic.settings.streams {
            topic.check_not_mirrored()?;
        }
        if altered.settings.streams && !topic.settings.streams && is_in_transaction() {
            return Err(TopicRefusal::OpenTransaction { id: topic.id });
        }
        Ok(self.put(Topic { configs: altered.configs, is_automatic: false, ..Topic::clone(&topic) }))
    }

    /// Raises the number of a topic's partitions. Returns the topic as it was before and as it is now.
    pub fn create_partitions(&mut self, command: CreatePartitions) -> Result<(Arc<Topic>, Arc<Topic>), TopicRefusal> {
        let before = self.changeable(command.id)?;
        before.check_not_mirrored()?;
        if command.total <= before.partitions {
            return Err(TopicRefusal::NotMorePartitions { current: before.partitions, asked: command.total });
        }
        let after = self.put(Topic { partitions: command.total, is_automatic: false, ..Topic::clone(&before) });
        Ok((before, after))
    }

    /// Records that the server has copied data of the topics `from` into the topic `id`, so that an erasure can follow
    /// it.
    pub fn add_derivations(&mut self, id: TopicId, from: &DerivedFrom) -> Result<Arc<Topic>, TopicRefusal> {
        let mut topic = Arc::unwrap_or_clone(self.changeable(id)?);
        if topic.derived_from.iter().len() >= DERIVATIONS_MAX {
            topic.derived_from.retain(|name| self.by_name.contains_key(name));
        }
        topic.derived_from.add_all(from);
        Ok(self.put(topic))
    }

    /// Creates a topic that the Kafka source `source` copies from another cluster (a *mirrored* topic), or adds
    /// partitions and configs to it.
    pub fn put_mirrored(&mut self, source: &str, wanted: &CreateTopic) -> Result<Arc<Topic>, TopicRefusal> {
        if self.is_reserved(wanted.name.as_str()) {
            return Err(TopicRefusal::Internal { name: wanted.name.clone() });
        }
        let before = match self.by_id.get(&wanted.id).filter(|topic| topic.is_mirror_of(source)) {
            Some(topic) => Arc::clone(topic),
            None => self.create(&CreateTopic { configs: Vec::new(), ..wanted.clone() })?,
        };

        let mut topic = Topic { partitions: before.partitions.max(wanted.partitions), ..Topic::clone(&before) };
        topic.configs.extend(wanted.configs.iter().filter(|(name, _)| !name.starts_with("daybook.")).cloned());
        topic.configs.insert(MIRROR_CONFIG.to_owned(), source.to_owned());
        Ok(self.put(topic))
    }

    /// Gives the topics that `source` mirrors to the source `to`, or with `None` makes them writable. Returns them.
    pub fn pass_mirrored(&mut self, source: &str, to: Option<&str>) -> Vec<TopicId> {
        let mirrored: Vec<_> = self.topics().filter(|topic| topic.is_mirror_of(source)).cloned().collect();
        let pass = |mut topic: Topic| {
            topic.configs.remove(MIRROR_CONFIG);
            topic.configs.extend(to.map(|to| (MIRROR_CONFIG.to_owned(), to.to_owned())));
            self.put(topic).id
        };
        mirrored.into_iter().map(Arc::unwrap_or_clone).map(pass).collect()
    }

    /// Replaces the topic's configs with those of the internal topic for committed offsets.
    pub fn make_offsets_topic(&mut self, topic: &Topic) {
        self.put(Topic { configs: offsets_topic_configs(), ..topic.clone() });
    }

    fn changeable(&self, id: TopicId) -> Result<Arc<Topic>, TopicRefusal> {
        let topic = self.by_id.get(&id).ok_or(TopicRefusal::Unknown { id })?;
        if topic.settings.internal {
            return Err(TopicRefusal::Internal { name: topic.name.clone() });
        }
        Ok(Arc::clone(topic))
    }

    fn put(&mut self, topic: Topic) -> Arc<Topic> {
        let mut settings =
            TopicSettings::with_table(&topic.configs, &self.topic_defaults, self.table_topics.use_of(&topic));
        if self.table_topics.keeps_history(&topic) {
            settings = TopicSettings { keeps_history: true, cleanup_compact: false, cleanup_delete: false, ..settings };
        }
        let topic = Arc::new(Topic { settings, ..topic });
        let before = self.by_name.insert(topic.name.clone(), Arc::clone(&topic));
        self.by_id.insert(topic.id, Arc::clone(&topic));
        assert_eq!(self.by_name.len(), self.by_id.len(), "a name and an id each belong to one topic");
        assert!(
            before.as_ref().is_none_or(|before| before.partitions <= topic.partitions),
            "partitions are only added"
        );

        self.changes += u64::from(before.is_none_or(|before| before.partitions != topic.partitions));
        topic
    }
}
