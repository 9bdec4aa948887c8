//! The commands that maintain the list of cluster members. Which members vote is stored by consensus, not here.

use std::collections::BTreeMap;

use daybook_codec::{Codec, DecodeError, Layout, Reader, Writer};
use daybook_types::{NodeId, RulesVersion};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// What a member reports about itself.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct MemberInfo {
    pub node: NodeId,
    /// Identifies the member's data directory.
    pub incarnation: u32,
    /// `None` from the admission of the member until it first serves clients.
    #[codec(with = TaggedListeners)]
    pub listeners: Option<Listeners>,
    pub rack: Option<String>,
    /// The version of the program, such as `0.1.0`.
    pub version: String,
    /// The newest apply rules that the program implements.
    pub rules_max: RulesVersion,
}

/// The addresses at which clients reach a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listeners {
    pub kafka: HostPort,
    pub http: HostPort,
    pub sql: HostPort,
    /// Further Kafka listeners, by name. Empty before `RulesVersion::CLUSTER_OPERATIONS`.
    pub extra_kafka: BTreeMap<String, HostPort>,
}

/// A tag, then the addresses: 0 for none, 1 for the three that every member has, 2 if further Kafka listeners follow them.
struct TaggedListeners;

/// An advertised address. Displays as `HOST:PORT`, with an IPv6 host in brackets.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct HostPort {
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
}

/// Updates a member, or adds one whose node id is above all ids that were ever used.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PutMember(pub MemberInfo);

/// Removes a member permanently. Has no effect if it does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct RemoveMember {
    pub node: NodeId,
}

/// Makes every member run a scavenge, also one that is down now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct RequestScavenge;

/// Why a member was not stored.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRefusal {
    #[error("node {node} was removed from the cluster; to add the machine again, join with an empty data directory")]
    Removed { node: NodeId },
    #[error("node id {node} belongs to another data directory")]
    OtherIncarnation { node: NodeId },
}

impl std::fmt::Display for HostPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Layout<Option<Listeners>> for TaggedListeners {
    fn write(listeners: &Option<Listeners>, out: &mut Writer) {
        let Some(Listeners { kafka, http, sql, extra_kafka }) = listeners else { return out.u8(0) };
        out.u8(if extra_kafka.is_empty() { 1 } else { 2 });
        out.put(kafka);
        out.put(http);
        out.put(sql);
        if !extra_kafka.is_empty() {
            out.put(extra_kafka);
        }
    }

    fn read(from: &mut Reader) -> Result<Option<Listeners>, DecodeError> {
        let has_extra = match from.u8()? {
            0 => return Ok(None),
            1 => false,
            2 => true,
            tag => return Err(DecodeError::UnknownTag { tag }),
        };
        Ok(Some(Listeners {
            kafka: from.get()?,
            http: from.get()?,
            sql: from.get()?,
            extra_kafka: if has_extra { from.get()? } else { BTreeMap::new() },
        }))
    }
}

impl EstimatedSize for PutMember {}

impl EstimatedSize for RemoveMember {}

impl EstimatedSize for RequestScavenge {}
