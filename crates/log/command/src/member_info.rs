//! The commands that maintain the list of cluster members. Which members vote is stored by consensus, not here.

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{NodeId, RulesVersion};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;

/// What a member reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    pub node: NodeId,
    /// Identifies the member's data directory.
    pub incarnation: u32,
    /// `None` from the admission of the member until it first serves clients.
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
}

/// An advertised address. Displays as `HOST:PORT`, with an IPv6 host in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
}

/// Updates a member, or adds one whose node id is above all ids that were ever used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutMember(pub MemberInfo);

/// Removes a member permanently. Has no effect if it does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoveMember {
    pub node: NodeId,
}

/// Makes every member run a scavenge, also one that is down now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestScavenge;

/// Why a member was not stored.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRefusal {
    #[error("node {node} was removed from the cluster; to add the machine again, join with an empty data directory")]
    Removed { node: NodeId },
    #[error("node id {node} belongs to another data directory")]
    OtherIncarnation { node: NodeId },
}

impl MemberInfo {
    /// Writes the layout that commands and checkpoints share (`docs/formats/entry.md`).
    pub fn write(&self, out: &mut Writer) {
        out.u32(self.node.0);
        out.u32(self.incarnation);
        out.bool(self.listeners.is_some());
        for address in self.listeners.iter().flat_map(|all| [&all.kafka, &all.http, &all.sql]) {
            out.text(&address.host);
            out.u16(address.port);
        }
        out.optional_text(self.rack.as_deref());
        out.text(&self.version);
        out.u32(self.rules_max.0);
    }

    /// Reads what [`Self::write`] wrote.
    pub fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let address = |from: &mut Reader| Ok::<_, DecodeError>(HostPort { host: from.text()?, port: from.u16()? });
        Ok(Self {
            node: NodeId(from.u32()?),
            incarnation: from.u32()?,
            listeners: match from.bool()? {
                true => Some(Listeners { kafka: address(from)?, http: address(from)?, sql: address(from)? }),
                false => None,
            },
            rack: from.optional_text()?,
            version: from.text()?,
            rules_max: RulesVersion(from.u32()?),
        })
    }
}

impl std::fmt::Display for HostPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Body for PutMember {
    fn write(&self, out: &mut Writer) {
        self.0.write(out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        MemberInfo::read(from).map(Self)
    }
}

impl Body for RemoveMember {
    fn write(&self, out: &mut Writer) {
        out.u32(self.node.0);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { node: NodeId(from.u32()?) })
    }
}

impl Body for RequestScavenge {
    fn write(&self, _: &mut Writer) {}

    fn read(_: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}
