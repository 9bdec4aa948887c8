//! Applies the commands that create, change and delete topics, and that change the broker configs which are their
//! defaults.
//!
//! The catalog only has the list of topics, and `change_catalog` changes one of them. But much other state depends on a
//! topic. `dispatch.rs` therefore calls these methods of `ShardState`, the state machine that applies the log, and they
//! make the rest follow the catalog.
//!
//! For example, `CreateTopic` for `orders` with three partitions adds it to the catalog, and creates the partitions. If
//! its configs make it an *event topic*, whose keys name event streams, it also gets an index of these streams. If they
//! make it *spread*, `spread` assigns its partitions to *data shards*, further Raft groups that store their records.
//! `DeleteTopic` removes the partitions with the index and the committed offsets of groups. The methods `decide_…`
//! queue such a change for the data shards to repeat.

use std::sync::Arc;

use daybook_catalog::{AUTOMATIC_CONFIG, OFFSETS_TOPIC, SPREAD_CONFIG, Topic};
use daybook_command::state_machine::EntryId;
use daybook_command::{
    AlterConfigs, AlterTopicConfigs, ConfigsRefusal, CreatePartitions, CreateTopic, DeleteTopic, DerivedFrom,
    SpreadConflict, TopicRefusal,
};
use daybook_types::{LeaderEpoch, Offset, PartitionId, RulesVersion, TimestampMs, TopicId};

use crate::apply::ShardState;

impl ShardState {
    pub(crate) fn create_topic(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        create: &CreateTopic,
    ) -> Result<(), TopicRefusal> {
        self.check_partition_count(create.partitions)?;
        let is_spread = match (self.creates_spread(create), self.derived.catalog().topic(create.name.as_str())) {
            // A client that only makes sure that its topic exists must not fail because the data shards are down.
            (Err(TopicRefusal::Spread { cause: SpreadConflict::AllShardsDown, .. }), Some(existing)) => {
                return Err(TopicRefusal::Exists { name: existing.name.clone(), id: existing.id });
            }
            (is_spread, _) => is_spread?,
        };

        let topic = match self.replaced_by(create).filter(|_| !is_spread) {
            Some(unused) => {
                // librdkafka ignores a leader whose epoch is lower than before, even if the topic has a new id.
                let epochs = unused.partition_ids().filter_map(|id| self.partitions.get(&id)?.spread_epoch());
                let epoch_base = epochs.max().unwrap_or(LeaderEpoch(0));
                self.delete_in_favor_of(at, time, unused.id, create.id);
                self.change_catalog(|catalog| catalog.create_above(create, epoch_base))?
            }
            None => self.change_catalog(|catalog| catalog.create(create))?,
        };
        self.create_partitions(topic.partition_ids());

        if is_spread {
            self.spread(&topic);
        } else if topic.name.as_str() == OFFSETS_TOPIC {
            self.start_offsets_topic(at, time, &topic);
        } else {
            self.sync_stream_index(&topic);
        }
        Ok(())
    }

    /// Finds an existing topic that `create` must replace. A Kafka consumer can have caused the automatic creation of
    /// the topic `order` before the first event of that category is appended. Such a topic is normally converted to an
    /// event topic. A spread one cannot be converted, so it is replaced if it is still empty.
    fn replaced_by(&self, create: &CreateTopic) -> Option<Arc<Topic>> {
        let catalog = self.derived.catalog();
        let topic = catalog.topic(create.name.as_str())?;

        let is_requested = create.configs.iter().any(|(name, _)| name == AUTOMATIC_CONFIG)
            && catalog.settings_of(&create.configs.iter().cloned().collect()).streams
            && catalog.topic_by_id(create.id).is_none()
            && create.partitions == topic.partitions;
        let is_empty = |id| self.partitions.get(&id).is_some_and(|partition| partition.stored().end == Offset(0));

        let is_replaced = is_requested
            && topic.is_automatic
            && self.is_spread(topic.id)
            && topic.partition_ids().all(is_empty)
            && !self.derived.transactions.read().involves_topic(topic.id)
            && self.check_not_captured(topic.id).is_ok();
        is_replaced.then(|| Arc::clone(topic))
    }

    /// Deletes an empty topic, and gives the positions of its groups to the topic that replaces it. A group that begins
    /// at the latest offset would otherwise skip the first events.
    fn delete_in_favor_of(&mut self, at: EntryId, time: TimestampMs, empty: TopicId, successor: TopicId) {
        let offsets = self.derived.groups.read().offsets_of(empty);
        self.derived.share_groups.write().copy_states(empty, successor);
        self.delete_topic(at, time, empty).expect("a topic that no source writes can be deleted");

        let mut groups = self.derived.groups.write();
        for (group, protocol_type, partition, mut offset) in offsets {
            // The epoch belongs to the deleted topic. -1 is Kafka's value for an unknown one.
            offset.leader_epoch = -1;
            groups.keep(&group, PartitionId { topic: successor, ..partition }, offset, &protocol_type);
        }
    }

    /// Whether the new topic will be spread. Fails if its configs ask for that, but it is not possible.
    pub(crate) fn creates_spread(&self, create: &CreateTopic) -> Result<bool, TopicRefusal> {
        self.will_be_spread(create.id, &create.name, &create.configs.iter().cloned().collect())
    }

    /// Deletes a topic with all state that belongs to it. Refuses a topic into which a source still copies a table.
    pub(crate) fn delete_topic(&mut self, at: EntryId, time: TimestampMs, id: TopicId) -> Result<(), TopicRefusal> {
        self.check_not_captured(id)?;

        let topic = self.change_catalog(|catalog| catalog.delete(DeleteTopic { id }))?;
        self.derived.sources.write().forget_released(topic.name.as_str());
        self.delete_schema_history(id);
        self.pass_on_derivations(&topic);
        self.warn_sinks_of_deletion(&topic);
        self.decide_deletion(&topic);
        self.delete_partitions(&topic);
        self.publish_offsets(at, time, Some(&topic));
        Ok(())
    }

    /// Records that the topic `id` is *derived from* the topics in `from`: it has copies of their data, which an
    /// erasure of that data must follow. Leaves the catalog alone if it knows all of them, because each change makes
    /// its readers copy it.
    pub(crate) fn note_derivation(&mut self, id: TopicId, from: &DerivedFrom) {
        let is_new =
            self.derived.catalog.read().topic_by_id(id).is_some_and(|topic| !topic.derived_from.includes(from));
        if is_new {
            // Only an internal topic is refused, and nothing derives one.
            let _ = self.change_catalog(|catalog| catalog.add_derivations(id, from));
        }
    }

    /// The topics that were derived from a deleted one still have the data of the topics from which that was derived.
    fn pass_on_derivations(&mut self, deleted: &Topic) {
        if deleted.derived_from.is_empty() {
            return;
        }

        let name = deleted.name.as_str();
        let is_derived = |topic: &&Arc<Topic>| topic.derived_from.iter().any(|(from, ..)| from == name);
        let derived = Vec::from_iter(self.derived.catalog.read().topics().filter(is_derived).cloned());
        for topic in derived {
            let mut from = topic.derived_from.clone();
            from.inherit(name, &deleted.derived_from);
            self.note_derivation(topic.id, &from);
        }
    }

    pub(crate) fn alter_topic_configs(&mut self, alter: &AlterTopicConfigs) -> Result<(), TopicRefusal> {
        let id = alter.id;
        let mut alter = alter.clone();
        // A request that replaces all configs must not hide that the topic is spread.
        alter.changes.retain(|(name, value)| name != SPREAD_CONFIG || value.is_some() || !self.is_spread(id));

        let before = self.derived.catalog.read().topic_by_id(id).cloned().ok_or(TopicRefusal::Unknown { id })?;
        let configs = before.configs_after(&alter.changes);
        // Only the index has the versions of a stream whose first events are gone, so it cannot be built again.
        let ends_streams = before.settings.streams && !self.derived.catalog.read().settings_of(&configs).streams;
        if ends_streams && self.rules() >= RulesVersion::SAFE_DEFAULTS {
            return Err(TopicRefusal::EventTopic { name: before.name.clone() });
        }
        let is_spread = self.will_be_spread(id, &before.name, &configs)?;

        let derived = Arc::clone(&self.derived);
        let is_in_transaction = || derived.transactions.read().involves_topic(id);
        let topic = self.change_catalog(|catalog| catalog.alter_configs(&alter, is_in_transaction))?;

        self.sync_stream_index(&topic);
        if is_spread {
            self.spread(&topic);
        }
        Ok(())
    }

    /// Applies `CreatePartitions`. More partitions move keys, so `check_keys_may_move` refuses a topic into which a
    /// source copies a table.
    pub(crate) fn add_partitions(&mut self, create: CreatePartitions) -> Result<(), TopicRefusal> {
        self.check_partition_count(create.total.max(1))?;
        self.check_keys_may_move(create.id)?;
        if self.is_spread(create.id) && self.are_all_shards_down() {
            return Err(TopicRefusal::Spread { id: create.id, cause: SpreadConflict::AllShardsDown });
        }

        let mut before = 0;
        let topic = self.change_catalog(|catalog| {
            let (old, new) = catalog.create_partitions(create)?;
            before = old.partitions as usize;
            Ok(new)
        })?;

        self.create_partitions(topic.partition_ids().skip(before));
        if self.is_spread(topic.id) {
            self.spread(&topic);
        }
        Ok(())
    }

    pub(crate) fn alter_configs(&mut self, alter: &AlterConfigs) -> Result<(), ConfigsRefusal> {
        let before = self.derived.catalog.read().topic_defaults();
        Arc::make_mut(&mut self.derived.catalog_mut()).alter_other_configs(alter)?;
        self.changed.configs.insert(alter.resource.clone());

        let after = self.derived.catalog.read().topic_defaults();
        if after != before {
            self.decide_defaults(&after);
        }
        Ok(())
    }
}
