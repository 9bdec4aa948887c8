//! The requests of Kafka's classic group protocol (JoinGroup, SyncGroup, LeaveGroup), and the identity that a heartbeat
//! or a commit claims.
//!
//! The Kafka handlers convert every version of the wire format into these types, so the state machines of groups know
//! no versions.

use std::sync::Arc;

use bytes::Bytes;
use daybook_types::GroupId;
use daybook_types::codec::Codec;

use crate::ident::{Generation, InstanceId, MemberId};

/// A protocol that a member supports (for consumers: an assignor), with the member's metadata for it.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct Protocol {
    pub name: Arc<str>,
    pub metadata: Bytes,
}

#[derive(Clone, Debug)]
pub struct JoinRequest {
    pub group: GroupId,
    /// `MemberId::none()` in a member's first request.
    pub member: MemberId,
    pub instance: Option<InstanceId>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub session_timeout_ms: i32,
    /// JoinGroup v0 has none and uses the session timeout instead.
    pub rebalance_timeout_ms: i32,
    pub protocol_type: Arc<str>,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// Whether a new member is first given an id and asked to come again with it: JoinGroup v4 and later.
    pub member_id_first: bool,
    /// Whether the client understands `skip_assignment`: JoinGroup v9 and later.
    pub knows_skip_assignment: bool,
}

/// The member identity that a request claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberClaim {
    pub member: MemberId,
    pub instance: Option<InstanceId>,
    pub generation: Generation,
}

impl MemberClaim {
    /// Whether member, instance and generation are all absent, as for clients with manual assignment.
    pub fn is_anonymous(&self) -> bool {
        self.generation.is_none() && self.member.is_none() && self.instance.is_none()
    }
}

#[derive(Clone, Debug)]
pub struct SyncRequest {
    pub group: GroupId,
    pub claim: MemberClaim,
    /// Absent before SyncGroup v5.
    pub protocol_type: Option<Arc<str>>,
    /// Absent before SyncGroup v5.
    pub protocol_name: Option<Arc<str>>,
    /// Empty unless the sender is the leader.
    pub assignments: Vec<(MemberId, Bytes)>,
}

/// A member that a LeaveGroup request removes. An administrator names only the instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaver {
    pub member: MemberId,
    pub instance: Option<InstanceId>,
}
