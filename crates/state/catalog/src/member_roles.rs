//! Derives the role of each member from its region. Members in the primary region can be *voters*. Those in another
//! region are *standbys*, which keep a copy and can take over. A *serving* member only answers queries. Labels let a
//! view choose its members.
//!
//! A role is derived and never stored, so that one entry changes the roles of all members.

use std::collections::BTreeMap;

use daybook_command::{DEFAULT_REGION, MemberProfile};
use daybook_types::{NodeId, NodeRole};
use serde::{Deserialize, Serialize};

/// The profiles of the members and the primary region, which determine each member's role. Has no members on a node
/// that no other node has ever joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRoles {
    pub(crate) primary_region: String,
    pub(crate) profiles: BTreeMap<NodeId, MemberProfile>,
}

impl Default for MemberRoles {
    fn default() -> Self {
        Self { primary_region: DEFAULT_REGION.to_owned(), profiles: BTreeMap::new() }
    }
}

impl MemberRoles {
    /// The region whose members vote. Initially it is that of the first member.
    pub fn primary_region(&self) -> &str {
        &self.primary_region
    }

    /// The role that `node` has now. A node that is not listed, such as a single node, is a voter.
    pub fn role(&self, node: NodeId) -> NodeRole {
        self.profile(node).map_or(NodeRole::Voter, |profile| self.role_of(profile))
    }

    /// The role that a member with `profile` would have now.
    pub fn role_of(&self, profile: &MemberProfile) -> NodeRole {
        match profile.is_serving {
            true => NodeRole::Serving,
            false if profile.region == self.primary_region => NodeRole::Voter,
            false => NodeRole::Standby,
        }
    }

    pub fn profile(&self, node: NodeId) -> Option<&MemberProfile> {
        self.profiles.get(&node)
    }

    /// The region of `node`, or the primary region if it is not listed.
    pub fn region(&self, node: NodeId) -> &str {
        self.profile(node).map_or(&self.primary_region, |profile| &profile.region)
    }

    pub fn has_label(&self, node: NodeId, label: &str) -> bool {
        self.profile(node).is_some_and(|profile| profile.labels.contains(label))
    }

    /// Whether `node` is in the rack that is preferred for leaders.
    pub fn prefers_to_lead(&self, node: NodeId) -> bool {
        self.profile(node).is_some_and(|profile| profile.prefers_to_lead)
    }

    /// All members, in ascending order.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.profiles.keys().copied()
    }

    pub fn nodes_with(&self, role: NodeRole) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(move |node| self.role(*node) == role)
    }

    /// The voters or standbys in `region`.
    pub fn full_members_of(&self, region: &str) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(move |node| self.region(*node) == region && self.role(*node) != NodeRole::Serving)
    }
}
