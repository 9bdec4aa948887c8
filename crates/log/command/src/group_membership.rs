//! The commands that store and delete the members of a consumer group.
//!
//! The group coordinator runs on the leader. It stores the members and their assignments in the log, so that the next
//! leader can continue the group after a failover. Only the coordinator interprets these bytes
//! (`docs/formats/groups.md`).
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use bytes::Bytes;
use daybook_types::GroupId;
use daybook_types::codec::Codec;

use crate::declare::EstimatedSize;

/// Changes the stored membership of a group, and creates it if necessary. Repeating the command is harmless.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PutGroupMembership {
    pub group: GroupId,
    /// The record of the group as a whole; `None` if it is unchanged.
    pub state: Option<Bytes>,
    /// The records of the members that changed, by member id; `None` removes a member.
    pub members: Vec<(String, Option<Bytes>)>,
}

/// Removes the stored membership of a group, if it has one. Its offsets are not affected.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct DeleteGroupMembership {
    pub group: GroupId,
}

impl EstimatedSize for PutGroupMembership {
    fn bytes(&self) -> usize {
        let size = |record: &Option<Bytes>| 9 + record.as_ref().map_or(0, Bytes::len);
        let members: usize = self.members.iter().map(|(id, record)| id.len() + size(record)).sum();
        self.group.as_str().len() + size(&self.state) + members
    }
}

impl EstimatedSize for DeleteGroupMembership {
    fn bytes(&self) -> usize {
        self.group.as_str().len()
    }
}
