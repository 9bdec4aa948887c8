//! The classic side of a change of protocol while a Kafka group has members.
//!
//! Applications move to the newer consumer protocol (KIP-848) one process at a time, and can move back. [`HandOver`]
//! carries the members and their assignments between the two state machines. This file takes them out of a classic
//! group for an upgrade, and builds a classic group from them for a downgrade. `consumer/migration.rs` has the other
//! side.
//!
//! `Group` (`classic.rs`) is the state machine of a classic group. `changes.all` has the whole group stored in the log,
//! and `touch` starts the session timeout of a member. `elect_protocol` chooses an assignor that all members support.

use std::sync::Arc;

use bytes::Bytes;
use daybook_types::GroupId;

use super::member::Member;
use super::{CONSUMER_PROTOCOL, Group, GroupState};
use crate::ident::{Generation, InstanceId, MemberId, MonotonicMs};
use crate::request::{JoinRequest, Protocol};
use crate::settings::Settings;

#[derive(Clone, Debug)]
pub(crate) struct HandOver {
    pub group: GroupId,
    pub generation: Generation,
    pub members: Vec<HandedMember>,
}

/// A member of the classic protocol.
#[derive(Clone, Debug)]
pub(crate) struct HandedMember {
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    pub protocols: Vec<Protocol>,
    pub assignment: Bytes,
}

impl Group {
    /// Returns the members and their last assignments. The caller must then close the group.
    pub(crate) fn hand_over(&self) -> HandOver {
        let member = |member: &Member| HandedMember {
            id: member.id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout_ms: timeout_ms(member.session_timeout_ms),
            rebalance_timeout_ms: timeout_ms(member.rebalance_timeout_ms),
            protocols: member.protocols.list().to_vec(),
            assignment: member.assignment.clone(),
        };
        HandOver {
            group: self.id.clone(),
            generation: self.generation,
            members: self.member_list.iter().map(member).collect(),
        }
    }

    /// A classic group of these members, which must rejoin.
    pub(crate) fn take_over(given: HandOver, settings: Arc<Settings>, now: MonotonicMs) -> Self {
        let mut group = Self::new(given.group.clone(), settings);
        group.changes.all = true;
        group.generation = given.generation;
        group.protocol_type = Some(CONSUMER_PROTOCOL.into());
        // Begin as a stable group, so that the rebalance below keeps the assignments, and skips the initial delay of an
        // empty group.
        group.state = GroupState::Stable;
        for member in given.members {
            let id = member.id.clone();
            let assignment = member.assignment.clone();
            group.member_list.add(Member::new(id.clone(), &member.into_request(given.group.clone())));
            group.member_list.assign(&id, assignment);
            group.touch(&id, now);
        }
        group.protocol_name = group.member_list.elect_protocol();
        group.prepare_rebalance("the last member that used the consumer group protocol has left", now);
        group
    }
}

impl HandedMember {
    fn into_request(self, group: GroupId) -> JoinRequest {
        JoinRequest {
            group,
            member: self.id,
            instance: self.instance,
            client_id: self.client_id,
            client_host: self.client_host,
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            protocol_type: CONSUMER_PROTOCOL.into(),
            protocols: self.protocols,
            member_id_first: true,
            knows_skip_assignment: true,
        }
    }
}

fn timeout_ms(duration_ms: u64) -> i32 {
    i32::try_from(duration_ms).unwrap_or(i32::MAX)
}
