//! The list of the cluster's members, with the addresses, regions and versions that they have reported. It is state of
//! the log, so each member can tell clients where the others are. Which members vote is stored by consensus.
//!
//! A node id is never reused, so a removed member cannot return under its id.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{DEFAULT_REGION, MemberInfo, MemberRefusal};
use daybook_types::codec::DecodeError;
use daybook_types::{Lsn, NodeId};

use crate::MemberRoles;

const FORMAT_VERSION: u8 = 1;

/// The members of the cluster. Empty on a node that no other node has ever joined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    by_node: BTreeMap<NodeId, MemberInfo>,
    next_node: NodeId,
    /// Repeats the profiles of `by_node`, in the form that is shared with readers.
    roles: Arc<MemberRoles>,
    /// The LSN of the last request that all members remove the bytes of deleted events (`RequestScavenge`), or 0.
    pub scavenge_requested: Lsn,
}

impl Members {
    pub fn get(&self, node: NodeId) -> Option<&MemberInfo> {
        self.by_node.get(&node)
    }

    /// All members, ordered by node id.
    pub fn iter(&self) -> impl Iterator<Item = &MemberInfo> {
        self.by_node.values()
    }

    pub fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    pub fn roles(&self) -> &Arc<MemberRoles> {
        &self.roles
    }

    /// The id for the next member that joins.
    pub fn next_node(&self) -> NodeId {
        self.next_node
    }

    /// Whether the id can never be a member again. Once true on any member, this is final.
    pub fn is_removed(&self, node: NodeId) -> bool {
        node < self.next_node && !self.by_node.contains_key(&node)
    }

    /// Applies `PutMember`.
    pub fn put(&mut self, member: &MemberInfo) -> Result<(), MemberRefusal> {
        self.check(member)?;

        let roles = Arc::make_mut(&mut self.roles);
        if self.by_node.is_empty() {
            roles.primary_region.clone_from(&member.profile.region);
        }
        roles.profiles.insert(member.node, member.profile.clone());
        self.next_node = self.next_node.max(NodeId(member.node.0.saturating_add(1)));
        self.by_node.insert(member.node, member.clone());
        Ok(())
    }

    /// Fails if [`Self::put`] would fail. A member keeps its region, whether it only serves queries, and its
    /// *incarnation*, which identifies its data directory.
    pub fn check(&self, member: &MemberInfo) -> Result<(), MemberRefusal> {
        let node = member.node;
        if self.is_removed(node) {
            return Err(MemberRefusal::Removed { node });
        }

        let Some(known) = self.get(node) else { return Ok(()) };
        if known.incarnation != member.incarnation {
            return Err(MemberRefusal::OtherIncarnation { node });
        }
        if known.profile.is_serving != member.profile.is_serving || known.profile.region != member.profile.region {
            return Err(MemberRefusal::OtherRole { node });
        }
        Ok(())
    }

    /// Applies `SetPrimaryRegion`.
    pub fn set_primary_region(&mut self, region: &str) -> Result<(), MemberRefusal> {
        if self.roles.full_members_of(region).next().is_none() {
            return Err(MemberRefusal::EmptyRegion);
        }
        region.clone_into(&mut Arc::make_mut(&mut self.roles).primary_region);
        Ok(())
    }

    /// Applies `RemoveMember`.
    pub fn remove(&mut self, node: NodeId) {
        self.by_node.remove(&node);
        Arc::make_mut(&mut self.roles).profiles.remove(&node);
    }

    /// The value in the index store (`docs/formats/index.md`).
    pub fn encode(&self) -> Bytes {
        daybook_types::codec::encode(FORMAT_VERSION, |out| {
            out.put(&self.next_node);
            out.list(self.by_node.values());

            let has_region = self.roles.primary_region != DEFAULT_REGION;
            if self.scavenge_requested > Lsn(0) || has_region {
                out.u64(self.scavenge_requested.0);
            }
            if has_region {
                out.put(&self.roles.primary_region);
            }
        })
    }

    pub fn decode(value: Bytes) -> Result<Self, DecodeError> {
        daybook_types::codec::decode(value, FORMAT_VERSION, |from| {
            let next_node = from.get()?;
            let members: Vec<MemberInfo> = from.get()?;
            let scavenge_requested = Lsn(if from.is_at_end() { 0 } else { from.u64()? });
            let primary_region = if from.is_at_end() { DEFAULT_REGION.to_owned() } else { from.get()? };

            let profiles = members.iter().map(|member| (member.node, member.profile.clone())).collect();
            let roles = Arc::new(MemberRoles { primary_region, profiles });
            let by_node = members.into_iter().map(|member| (member.node, member)).collect();
            Ok(Self { by_node, next_node, roles, scavenge_requested })
        })
    }
}

#[cfg(test)]
mod tests;
