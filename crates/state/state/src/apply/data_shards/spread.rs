//! Decides in the main shard whether a topic is *spread*, which means that its records are stored in data shards
//! instead of on all members.
//!
//! It assigns the partitions of such a topic to the data shards in turn. When the topic is changed or deleted, it
//! queues a *decision* that makes those shards repeat the change.
//!
//! Invariant: all partitions of a topic are spread, or none. Apply never needs the records of a spread topic.
//!
//! A *data shard* is a Raft group of a few members, and the *main shard* is the group of all. `ShardState`
//! (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of the log. Its
//! `derived` is the part that readers share, such as the `catalog` of topics. `shard_of` returns the data shard of a
//! partition, and `queue(shard)` has the decisions that this shard has yet to carry out. A shard is *working* unless it
//! is down or was given up. Event topics (`streams`), internal topics and mirrors of another cluster cannot be spread.

use std::collections::{BTreeMap, BTreeSet};

use daybook_catalog::{SPREAD_CONFIG, Topic};
use daybook_command::{CreateTopic, Decision, SpreadConflict, TopicRefusal};
use daybook_types::{PartitionId, PartitionIndex, ShardId, TopicId, TopicName};

use crate::apply::ShardState;
use crate::partition::Partition;

impl ShardState {
    pub(crate) fn is_spread(&self, topic: TopicId) -> bool {
        self.shard_of(PartitionId { topic, index: PartitionIndex(0) }).is_some()
    }

    /// Whether a new or existing topic is spread once it has `configs`. If so, [`Self::spread`] must follow the change.
    pub(crate) fn will_be_spread(
        &self,
        id: TopicId,
        name: &TopicName,
        configs: &BTreeMap<String, String>,
    ) -> Result<bool, TopicRefusal> {
        let is_spread = self.is_spread(id);
        let is_set = configs.contains_key(SPREAD_CONFIG);
        if !(is_spread || is_set) {
            return Ok(false);
        }

        let catalog = self.derived.catalog();
        let before = catalog.topic_by_id(id);
        let after = catalog.settings_of(configs);
        let begins = !is_spread && after.spread;
        if !(is_spread || begins) {
            return Ok(false);
        }

        let any = |holds: &dyn Fn(&Partition) -> bool| {
            before.iter().flat_map(|topic| topic.partition_ids()).any(|id| holds(&self.partitions[&id]))
        };
        let has_compacted_records = |partition: &Partition| {
            let stored = partition.stored();
            stored.start < if after.is_compacted() { stored.end } else { partition.compaction().bounds.to }
        };
        let begins_compaction = after.is_compacted() && before.is_some_and(|topic| !topic.settings.is_compacted());

        // A topic that is spread later keeps its earlier (*unspread*) records in the main shard. Compaction cannot work
        // across both shards, and a transaction must not have records in both.
        let cause = if !self.derived.has_data_shards() {
            SpreadConflict::NoDataShards
        } else if after.streams || after.internal || after.mirror_of.is_some() || catalog.is_reserved(name.as_str()) {
            SpreadConflict::NotPlain
        } else if is_set && !after.spread {
            SpreadConflict::Permanent
        } else if begins && any(&|partition| !partition.cut().open.is_empty()) {
            SpreadConflict::OpenTransaction
        } else if begins && any(&has_compacted_records) {
            SpreadConflict::Compacted
        } else if begins_compaction && any(&Partition::has_unspread_records) {
            SpreadConflict::EarlierRecords
        } else if begins && self.are_all_shards_down() {
            SpreadConflict::AllShardsDown
        } else {
            return Ok(true);
        };
        Err(TopicRefusal::Spread { id, cause })
    }

    pub(crate) fn are_all_shards_down(&self) -> bool {
        self.derived.shard_map.borrow().working().next().is_none()
    }

    /// Sends the topic to its data shards, and assigns the partitions that have none, to each working shard in turn.
    /// The caller must refuse such partitions while all shards are down.
    pub(crate) fn spread(&mut self, topic: &Topic) {
        let shards: Vec<_> = self.derived.shard_map.borrow().working().collect();
        let turns = (self.counters.spread_partitions..).map(|turn| shards[(turn % shards.len() as u64) as usize]);
        let assigned: Vec<_> = topic.partition_ids().filter(|id| self.shard_of(*id).is_none()).zip(turns).collect();

        self.counters.spread_partitions += assigned.len() as u64;
        self.assign(topic, &assigned);
    }

    /// Call it while the partitions still exist.
    pub(crate) fn decide_deletion(&self, topic: &Topic) {
        self.shards_of(topic).into_iter().for_each(|shard| self.queue(shard).push(Decision::Delete(topic.id)));
    }

    pub(crate) fn decide_defaults(&self, defaults: &[(String, String)]) {
        for (shard, _) in self.derived.copy_shard_map().active() {
            self.queue(shard).push(Decision::Defaults(defaults.to_vec()));
        }
    }

    pub(super) fn assign(&mut self, topic: &Topic, assigned: &[(PartitionId, ShardId)]) {
        let mut shards = self.shards_of(topic);
        shards.extend(assigned.iter().map(|(_, shard)| *shard));
        shards.into_iter().for_each(|shard| self.queue(shard).push(topic_decision(topic)));

        for &(id, shard) in assigned {
            let queue = self.queue(shard);
            if let Some(partition) = self.partitions.get_mut(&id) {
                partition.spread_to(shard, queue, topic.leader_epoch(self.derived.leader_epoch()));
                self.changed.partitions.insert(id);
            }
        }
    }

    fn shards_of(&self, topic: &Topic) -> BTreeSet<ShardId> {
        topic.partition_ids().map_while(|id| self.shard_of(id)).collect()
    }
}

/// SQL can exchange the names of topics that are in different shards, so a data shard names them by id.
pub(super) fn topic_decision(topic: &Topic) -> Decision {
    let name = TopicName::new(&topic.id.to_string()).expect("hexadecimal digits are a valid name");
    let configs = topic.configs.clone().into_iter().collect();
    Decision::Topic(CreateTopic { id: topic.id, name, partitions: topic.partitions, configs })
}
