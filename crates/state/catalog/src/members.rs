//! The members of the cluster, as they describe themselves.
//!
//! A node id is never reused, so a removed member cannot return under its id.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_command::{MemberInfo, MemberRefusal};
use daybook_types::{Lsn, NodeId};

const FORMAT_VERSION: u8 = 1;

/// Empty on a node that no other node has ever joined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    by_node: BTreeMap<NodeId, MemberInfo>,
    next_node: NodeId,
    /// The LSN of the last `RequestScavenge`, or 0.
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
        let node = member.node;
        if self.is_removed(node) {
            return Err(MemberRefusal::Removed { node });
        }
        if self.get(node).is_some_and(|known| known.incarnation != member.incarnation) {
            return Err(MemberRefusal::OtherIncarnation { node });
        }
        self.next_node = self.next_node.max(NodeId(node.0.saturating_add(1)));
        self.by_node.insert(node, member.clone());
        Ok(())
    }

    /// Applies `RemoveMember`.
    pub fn remove(&mut self, node: NodeId) {
        self.by_node.remove(&node);
    }

    /// The value in the index store (`docs/formats/index.md`).
    pub fn encode(&self) -> Bytes {
        daybook_codec::encode(FORMAT_VERSION, |out| {
            out.put(&self.next_node);
            out.list(self.by_node.values());
            if self.scavenge_requested > Lsn(0) {
                out.u64(self.scavenge_requested.0);
            }
        })
    }

    pub fn decode(value: Bytes) -> Result<Self, DecodeError> {
        daybook_codec::decode(value, FORMAT_VERSION, |from| {
            let next_node = from.get()?;
            let by_node = from.get::<Vec<MemberInfo>>()?.into_iter().map(|member| (member.node, member)).collect();
            let scavenge_requested = Lsn(if from.is_at_end() { 0 } else { from.u64()? });
            Ok(Self { by_node, next_node, scavenge_requested })
        })
    }
}

#[cfg(test)]
mod tests;
