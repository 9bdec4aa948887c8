//! The commands that create and delete topics, change their configs and add partitions, with the reasons for which
//! apply refuses them. The protocols validate names and config values first. Apply checks what depends on the current
//! state, such as whether the name is taken.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.
//!
//! A *spread* topic has its records in *data shards*, which are further Raft groups on some of the members. An *event
//! topic* stores the streams of the event store. A *captured* topic is written by a source, which copies another
//! system.

use daybook_types::codec::Codec;
use daybook_types::{TopicId, TopicName};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct CreateTopic {
    /// Chosen by the proposer, at random.
    pub id: TopicId,
    pub name: TopicName,
    pub partitions: i32,
    /// Only non-default values, validated by the protocol layer.
    pub configs: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct DeleteTopic {
    pub id: TopicId,
}

/// Set (`Some`) or return to the default (`None`).
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AlterTopicConfigs {
    pub id: TopicId,
    pub changes: Vec<(String, Option<String>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct CreatePartitions {
    pub id: TopicId,
    /// The new total number of partitions.
    pub total: i32,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRefusal {
    /// The topic that has the name already.
    #[error("topic {name} already exists")]
    Exists { name: TopicName, id: TopicId },
    #[error("topic {id} does not exist")]
    Unknown { id: TopicId },
    #[error("the topic has {current} partitions; the new count must be larger, but is {asked}")]
    NotMorePartitions { current: i32, asked: i32 },
    #[error("a topic must have 1 to {max} partitions, not {asked}")]
    PartitionCount { asked: i32, max: i32 },
    #[error("topic {id} is part of an open transaction; it can become an event topic after the transaction ends")]
    OpenTransaction { id: TopicId },
    #[error("topic {name} is internal; its configs and partitions cannot be changed")]
    Internal { name: TopicName },
    #[error(transparent)]
    ReadOnly(#[from] crate::ReadOnlyTopic),
    #[error("{cause}")]
    Spread { id: TopicId, cause: SpreadConflict },
    #[error(
        "source {source_name} writes to topic {name} and would not copy its records again; {}",
        if *.is_import { "promote or drop the source first" } else { REMOVE_TABLE }
    )]
    Captured { name: TopicName, source_name: String, is_import: bool },
    #[error(
        "source {source_name} captures a table into topic {name}, and more partitions would separate the changes of a \
         row; move its tables to new topics with ALTER SOURCE … SET (topic = '…', partitions = …)"
    )]
    CapturedPartitions { name: TopicName, source_name: String },
    #[error(
        "topic {name} is an event topic, and its streams would lose their versions without daybook.streams=true; to get \
         an ordinary topic, copy its records with a sink, or delete it and create it again"
    )]
    EventTopic { name: TopicName },
}

const REMOVE_TABLE: &str =
    "first remove the table from the running source with ALTER SOURCE … SET (tables = '…'), or drop the source";

/// Why a topic cannot be spread over data shards, or why a spread topic cannot be changed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpreadConflict {
    #[error("daybook.spread needs data shards; create them with daybook cluster shards")]
    NoDataShards,
    #[error("a spread topic cannot be an event topic, internal or mirrored; use a topic with daybook.spread=false")]
    NotPlain,
    #[error("daybook.spread cannot be turned off; copy the records to a new topic with daybook.spread=false")]
    Permanent,
    #[error("the topic has records of an open transaction; set daybook.spread after the transaction ends")]
    OpenTransaction,
    #[error("a topic with compacted records cannot be spread; copy them to a new topic")]
    Compacted,
    #[error("the topic has records from before it was spread; it can be compacted after these are deleted")]
    EarlierRecords,
    #[error(
        "all data shards are down, so new partitions would take no writes; see daybook cluster status, and try again"
    )]
    AllShardsDown,
}

impl EstimatedSize for CreateTopic {
    fn bytes(&self) -> usize {
        self.configs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() + 300
    }
}

impl EstimatedSize for DeleteTopic {}

impl EstimatedSize for AlterTopicConfigs {
    fn bytes(&self) -> usize {
        self.changes.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, String::len)).sum()
    }
}

impl EstimatedSize for CreatePartitions {}
