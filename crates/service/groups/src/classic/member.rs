//! What the coordinator knows about one member of a classic Kafka group: its ids, timeouts, supported protocols and
//! assignment, and its requests that wait for the end of a rebalance.
//!
//! Clients choose the size of much of this, so each member also estimates its memory for the limits of the coordinator.
//!
//! `JoinRequest` is a JoinGroup request. A `WaiterId` names a request whose answer is sent later. The fields without
//! `codec(skip)` are stored in the log. A member with an `instance` id is *static*, and keeps its place across
//! restarts.

use std::sync::Arc;

use bytes::Bytes;
use daybook_types::codec::Codec;

use super::protocols::{self, Protocols};
use crate::answer::{JoinedMember, MemberDescription};
use crate::ident::{InstanceId, MemberId, WaiterId};
use crate::request::JoinRequest;

/// An estimate for the struct and its map entries.
const MEMBER_BYTES: usize = 512;

#[derive(Debug, Codec)]
pub(crate) struct Member {
    #[codec(skip)]
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub session_timeout_ms: u64,
    pub rebalance_timeout_ms: u64,
    pub protocols: Protocols,
    pub assignment: Bytes,
    /// The waiting join, only while the group prepares a rebalance. Change it through the member list, which counts
    /// waiting joins.
    #[codec(skip)]
    pub(super) join_waiter: Option<WaiterId>,
    /// The member's SyncGroup request, while it waits for the leader to submit the assignment.
    #[codec(skip)]
    pub sync_waiter: Option<WaiterId>,
    /// The member's first join is still waiting. It may expire anyway: its client does not know its id, cannot
    /// heartbeat, and may already have retried as a new member.
    #[codec(skip)]
    pub is_new: bool,
    /// The member was sent a generation and has not synced in it.
    #[codec(skip)]
    pub owes_sync: bool,
}

impl Member {
    pub fn new(id: MemberId, request: &JoinRequest) -> Self {
        Self {
            id,
            instance: request.instance.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            session_timeout_ms: duration_ms(request.session_timeout_ms),
            rebalance_timeout_ms: duration_ms(request.rebalance_timeout_ms),
            protocols: Protocols::new(&request.protocols),
            assignment: Bytes::new(),
            join_waiter: None,
            sync_waiter: None,
            is_new: false,
            owes_sync: false,
        }
    }

    pub fn is_joining(&self) -> bool {
        self.join_waiter.is_some()
    }

    /// Whether the session timeout applies. A member that waits for a response is not expected to heartbeat.
    pub fn may_expire(&self) -> bool {
        self.is_new || (self.join_waiter.is_none() && self.sync_waiter.is_none())
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        MEMBER_BYTES
            + self.id.as_str().len()
            + self.instance.as_ref().map_or(0, |instance| instance.as_str().len())
            + self.client_id.len()
            + self.client_host.len()
            + self.protocols.bytes()
            + self.assignment.len()
    }

    /// The member as described to the leader.
    pub fn for_leader(&self, protocol_name: &str) -> JoinedMember {
        JoinedMember {
            member: self.id.clone(),
            instance: self.instance.clone(),
            metadata: self.protocols.metadata(protocol_name).cloned().unwrap_or_default(),
        }
    }

    pub fn describe(&self, protocol_name: Option<&str>) -> MemberDescription {
        MemberDescription {
            member: self.id.clone(),
            instance: self.instance.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            metadata: protocol_name.and_then(|name| self.protocols.metadata(name)).cloned().unwrap_or_default(),
            assignment: self.assignment.clone(),
        }
    }
}

impl JoinRequest {
    /// An upper bound on the memory of a member created from this request. The member id includes the instance or
    /// client name.
    pub(crate) fn bytes(&self) -> usize {
        const ID_SUFFIX_BYTES: usize = 64;
        let instance_bytes = self.instance.as_ref().map_or(0, |instance| instance.as_str().len());
        MEMBER_BYTES
            + ID_SUFFIX_BYTES
            + self.member.as_str().len()
            + 2 * (instance_bytes + self.client_id.len())
            + self.client_host.len()
            + self.protocols_bytes()
    }

    pub(crate) fn protocols_bytes(&self) -> usize {
        self.protocols.iter().map(protocols::entry_bytes).sum()
    }
}

/// Kafka's durations are signed; a negative one counts as zero.
pub(crate) fn duration_ms(duration_ms: i32) -> u64 {
    u64::try_from(duration_ms).unwrap_or(0)
}
