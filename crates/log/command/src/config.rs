//! The command behind Kafka's requests that alter the configs of brokers, subscriptions to client metrics, and client
//! quotas. Each of these is a *resource* with a kind and a name. The configs of topics are in `topic.rs`, and those of
//! groups in `share.rs`.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use std::fmt;

use daybook_types::codec::Codec;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// Kinds of resources with configs, other than topics and groups. The tags are part of the disk format: never change or
/// reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
#[codec(closed)]
pub enum ResourceKind {
    /// A node by its id, or all nodes: the empty name.
    Broker = 1,
    /// A subscription of client metrics (KIP-714).
    ClientMetrics = 2,
    /// The quotas of an entity, named as the Kafka API encodes it.
    ClientQuota = 3,
}

/// A resource with configs, other than a topic or group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct ConfigResource {
    pub kind: ResourceKind,
    pub name: String,
}

/// Sets (`Some`) or removes (`None`) configs, which the protocol layer has validated. A resource is removed with its
/// last config.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AlterConfigs {
    pub resource: ConfigResource,
    pub changes: Vec<(String, Option<String>)>,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigsRefusal {
    #[error("the limit of {max} resources with configs is reached; delete some first")]
    TooManyResources { max: usize },
    #[error("the resource would have more than {max} configs; delete some first")]
    TooManyConfigs { max: usize },
}

impl ResourceKind {
    pub const ALL: [Self; 3] = [Self::Broker, Self::ClientMetrics, Self::ClientQuota];

    pub fn tag(self) -> u8 {
        self as u8
    }

    pub fn from_tag(tag: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.tag() == tag)
    }
}

impl fmt::Display for ResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Broker => "broker",
            Self::ClientMetrics => "client metrics",
            Self::ClientQuota => "client quota",
        })
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.kind, self.name)
    }
}

impl EstimatedSize for AlterConfigs {
    fn bytes(&self) -> usize {
        let of = |(name, value): &(String, Option<String>)| name.len() + value.as_ref().map_or(0, String::len) + 10;
        self.resource.name.len() + self.changes.iter().map(of).sum::<usize>()
    }
}
