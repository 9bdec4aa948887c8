//! Creates, changes and removes topics.

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{TopicId, TopicName};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopic {
    /// Chosen by the proposer, at random.
    pub id: TopicId,
    pub name: TopicName,
    pub partitions: i32,
    /// Only non-default values, validated by the protocol layer.
    pub configs: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeleteTopic {
    pub id: TopicId,
}

/// Set (`Some`) or return to the default (`None`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterTopicConfigs {
    pub id: TopicId,
    pub changes: Vec<(String, Option<String>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

impl Body for CreateTopic {
    fn bytes(&self) -> usize {
        self.configs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() + 300
    }

    fn write(&self, out: &mut Writer) {
        out.topic(self.id);
        out.text(self.name.as_str());
        out.i32(self.partitions);
        out.count(self.configs.len());
        for (name, value) in &self.configs {
            out.text(name);
            out.text(value);
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let id = from.topic()?;
        let name = TopicName::new(&from.text()?).map_err(|_| DecodeError::Malformed)?;
        let partitions = from.i32()?;
        let configs = from.list(|from| Ok((from.text()?, from.text()?)))?;
        Ok(Self { id, name, partitions, configs })
    }
}

impl Body for DeleteTopic {
    fn write(&self, out: &mut Writer) {
        out.topic(self.id);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { id: from.topic()? })
    }
}

impl Body for AlterTopicConfigs {
    fn bytes(&self) -> usize {
        self.changes.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, String::len)).sum()
    }

    fn write(&self, out: &mut Writer) {
        out.topic(self.id);
        out.count(self.changes.len());
        for (name, value) in &self.changes {
            out.text(name);
            out.optional_text(value.as_deref());
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { id: from.topic()?, changes: from.list(|from| Ok((from.text()?, from.optional_text()?)))? })
    }
}

impl Body for CreatePartitions {
    fn write(&self, out: &mut Writer) {
        out.topic(self.id);
        out.i32(self.total);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { id: from.topic()?, total: from.i32()? })
    }
}
