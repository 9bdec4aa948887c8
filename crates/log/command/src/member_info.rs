//! The commands that maintain the list of the members of a cluster.
//!
//! Each member reports its client addresses, its region and its version to the leader, which stores them with
//! `PutMember`. Every member can then tell clients where the others are. Which members vote is stored by consensus, not
//! here.
//!
//! A *standby* is a member in a second region, which does not vote. The *apply rules* are the version of the code that
//! executes commands. A *scavenge* removes the bytes of deleted events from the disk.

use std::collections::{BTreeMap, BTreeSet};

use daybook_types::codec::Codec;
use daybook_types::{NodeId, RulesVersion};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// The region of a member that names none, unless it joins as a standby.
pub const DEFAULT_REGION: &str = "first";

/// What a member reports about itself.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct MemberInfo {
    pub node: NodeId,
    /// Identifies the member's data directory.
    pub incarnation: u32,
    /// `None` from the admission of the member until it first serves clients.
    pub listeners: Option<Listeners>,
    pub rack: Option<String>,
    pub profile: MemberProfile,
    /// The version of the program, such as `0.1.0`.
    pub version: String,
    /// The newest apply rules that the program implements.
    pub rules_max: RulesVersion,
}

/// The settings of a member that decide which work it gets. Its role also depends on the primary region.
#[derive(Clone, Debug, PartialEq, Eq, Codec, Serialize, Deserialize)]
pub struct MemberProfile {
    /// Whether the member only serves queries, and never votes. This field and `region` do not change after the member
    /// has joined.
    pub is_serving: bool,
    pub region: String,
    pub labels: BTreeSet<String>,
    /// It is in the rack that is preferred for leaders.
    pub prefers_to_lead: bool,
}

/// The addresses at which clients reach a member.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct Listeners {
    pub kafka: HostPort,
    pub http: HostPort,
    pub sql: HostPort,
    /// Further Kafka listeners, by name.
    pub extra_kafka: BTreeMap<String, HostPort>,
}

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

/// Gives the members of `region` the role of voters, and makes those of other regions standbys. Moves no vote by itself.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct SetPrimaryRegion {
    pub region: String,
}

/// Makes every member run a scavenge, also one that is down now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct RequestScavenge;

/// Why a command about the members had no effect.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRefusal {
    #[error("node {node} was removed from the cluster; to add the machine again, join with an empty data directory")]
    Removed { node: NodeId },
    #[error("node id {node} belongs to another data directory")]
    OtherIncarnation { node: NodeId },
    #[error(
        "node {node} has joined with another node.role or node.region; restore these settings, or remove the member and \
         join with an empty data directory"
    )]
    OtherRole { node: NodeId },
    #[error("the region has no member that could vote; `daybook cluster status` lists the regions")]
    EmptyRegion,
}

impl Default for MemberProfile {
    fn default() -> Self {
        Self { is_serving: false, region: DEFAULT_REGION.to_owned(), labels: BTreeSet::new(), prefers_to_lead: false }
    }
}

impl std::fmt::Display for HostPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl EstimatedSize for PutMember {}

impl EstimatedSize for RemoveMember {}

impl EstimatedSize for SetPrimaryRegion {}

impl EstimatedSize for RequestScavenge {}
