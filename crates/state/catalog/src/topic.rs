//! `Topic`, which is what the catalog knows about one topic: its id, name, number of partitions and configs. Offsets
//! and records belong to the partitions, which are in `daybook-state`.
//!
//! The encoding for checkpoints omits the effective settings, which are computed again from the configs and the
//! defaults.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_command::{DerivedFrom, ReadOnlyTopic};
use daybook_types::codec::DecodeError;
use daybook_types::{LeaderEpoch, PartitionId, PartitionIndex, TopicId, TopicName};

use crate::TopicSettings;
use crate::topic_config::EARLY_COMPACTION;

/// Names the source that *mirrors* a topic: it copies the topic from another cluster, and clients cannot write to it.
/// It is not among the definitions of topic configs, so clients cannot set it.
pub const MIRROR_CONFIG: &str = "daybook.mirror.source";

/// Setting it to `true` *spreads* a topic: its later records are stored in data shards, which are Raft groups with
/// three members each, instead of in the *main shard* on all members.
pub const SPREAD_CONFIG: &str = "daybook.spread";

/// Among the configs of `CreateTopic`, it sets [`Topic::is_automatic`]. It is not stored as a config, and clients cannot set it.
pub const AUTOMATIC_CONFIG: &str = "daybook.automatic";

const FORMAT_VERSION: u8 = 2;

#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    pub id: TopicId,
    pub name: TopicName,
    pub partitions: i32,
    /// Only what differs from the defaults.
    pub configs: BTreeMap<String, String>,
    /// The effective settings, including defaults from broker configs.
    pub settings: TopicSettings,
    /// The topics from which the server has put data into this one, so that the erasure of a person's records can find
    /// the copies.
    pub derived_from: DerivedFrom,
    /// Whether the server has created it because a client used its name, and no user has changed it since.
    pub is_automatic: bool,
    /// This is added to the main shard's leader epoch for the partitions of this topic. It is 0 unless the topic has
    /// replaced a spread one with the same name, whose higher epochs clients still remember.
    pub epoch_base: LeaderEpoch,
}

impl Topic {
    pub fn new(id: TopicId, name: TopicName, partitions: i32, configs: BTreeMap<String, String>) -> Self {
        let settings = TopicSettings::of(&configs, &BTreeMap::new());
        Self {
            id,
            name,
            partitions,
            configs,
            settings,
            derived_from: DerivedFrom::default(),
            is_automatic: false,
            epoch_base: LeaderEpoch(0),
        }
    }

    /// The leader epoch of its partitions while they are in the main shard, and that has the epoch `main`.
    pub fn leader_epoch(&self, main: LeaderEpoch) -> LeaderEpoch {
        LeaderEpoch(main.0.saturating_add(self.epoch_base.0))
    }

    pub fn partition(&self, index: i32) -> Option<PartitionId> {
        (0..self.partitions).contains(&index).then_some(PartitionId { topic: self.id, index: PartitionIndex(index) })
    }

    pub fn partition_ids(&self) -> impl Iterator<Item = PartitionId> + use<> {
        let topic = self.id;
        (0..self.partitions).map(move |index| PartitionId { topic, index: PartitionIndex(index) })
    }

    /// The configs after those in `changes` are set (`Some`) or removed (`None`).
    pub fn configs_after(&self, changes: &[(String, Option<String>)]) -> BTreeMap<String, String> {
        let mut configs = self.configs.clone();
        for (name, value) in changes {
            match value {
                Some(value) => configs.insert(name.clone(), value.clone()),
                // A request that replaces all configs must not make a mirrored topic writable.
                None if name == MIRROR_CONFIG => None,
                None => configs.remove(name),
            };
        }
        configs
    }

    /// Whether the config `name` keeps its value when a request replaces all configs and does not name it.
    ///
    /// Kafka's tools do not know Daybook's own configs. Nor do they know that the topic of an event store, a table, a
    /// changelog or a sink stores data, which the configs that Daybook has given it protect.
    pub fn keeps_unnamed(&self, name: &str) -> bool {
        let is_store = self.settings.streams || self.configs.contains_key(EARLY_COMPACTION.0);
        match name {
            "cleanup.policy" | "max.message.bytes" => is_store,
            // A limit is a user's choice, which the request takes back.
            "retention.ms" | "retention.bytes" => {
                is_store && self.configs.get(name).is_some_and(|limit| limit.trim() == "-1")
            }
            _ => name.starts_with("daybook."),
        }
    }

    pub fn is_mirror_of(&self, source: &str) -> bool {
        self.settings.mirror_of.as_deref() == Some(source)
    }

    pub fn check_not_mirrored(&self) -> Result<(), ReadOnlyTopic> {
        match &self.settings.mirror_of {
            Some(source) => Err(ReadOnlyTopic::Mirrored { topic: self.name.clone(), source_name: source.clone() }),
            None => Ok(()),
        }
    }

    pub fn encode(&self) -> Bytes {
        daybook_types::codec::encode(FORMAT_VERSION, |out| {
            out.put(&self.name);
            out.put(&self.partitions);
            out.put(&self.configs);
            out.put(&self.derived_from);
            out.put(&self.is_automatic);
            out.put(&self.epoch_base);
        })
    }

    pub fn decode(id: TopicId, bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_types::codec::decode(bytes, FORMAT_VERSION, |from| {
            let topic = Self::new(id, from.get()?, from.get()?, from.get()?);
            Ok(Self { derived_from: from.get()?, is_automatic: from.get()?, epoch_base: from.get()?, ..topic })
        })
    }
}
