//! Handles JoinGroup, with which a client enters a classic Kafka group or takes part in its next rebalance.
//!
//! There are three cases. A new client gets a member id, and causes a rebalance. A known member joins again, which
//! causes a rebalance only if something may have changed. A *static* member, which has a configured instance id,
//! returns after a restart and takes the place of its earlier self, if possible without a rebalance.
//!
//! The answer usually has to wait until all members have joined. The request is then remembered as a *waiter*, and a
//! later call returns its answer.
//!
//! Answers are returned as `Effect`s. A *pending* member has been given an id, but has not joined with it yet. `touch`
//! restarts the session timeout of a member, and `gathering` is the delay with which a new group waits for more
//! members.
//!
//! These are methods of `Group` (`classic.rs`), the state machine of one group. In `PreparingRebalance` it waits for
//! all members to join, and in `CompletingRebalance` for the assignment from the *leader*, which is one of the members.
//! `prepare_rebalance` begins the first phase, and `maybe_complete_join` ends it if no one is missing. A member's
//! `protocols` are the assignors that it supports, each with its subscription. `changes.all` has the whole group stored
//! in the log before the answers are sent, and `has_new_static_id` notes that this will be necessary.

use tracing::{debug, info};

use super::member::{Member, duration_ms};
use super::protocols::Protocols;
use super::subscription::same_topics;
use super::timers::Timer;
use super::{Effect, Group, GroupState, IdSource, WaiterId};
use crate::answer::{Joined, JoinedMember};
use crate::error::GroupError;
use crate::ident::{InstanceId, MemberId, MonotonicMs};
use crate::request::JoinRequest;

/// Maximum bytes of the client or instance name used in a member id. A name may have the protocol's maximum string
/// length, and the id must fit into a string too.
const ID_PREFIX_BYTES_MAX: usize = 1_024;

impl Group {
    /// Handles a JoinGroup request. The answer to `waiter` is among the returned effects, or those of a later event.
    pub fn join(
        &mut self,
        request: &JoinRequest,
        waiter: WaiterId,
        ids: &mut dyn IdSource,
        now: MonotonicMs,
    ) -> Vec<Effect> {
        if self.state == GroupState::Dead {
            self.refuse_join(waiter, GroupError::CoordinatorNotAvailable, request.member.clone());
        } else if !self.has_room_for(request) {
            self.refuse_join(waiter, GroupError::GroupMaxSizeReached, MemberId::none());
            self.remove_refused(&request.member, now);
        } else if !self.suits(request) {
            self.refuse_join(waiter, GroupError::InconsistentGroupProtocol, request.member.clone());
        } else if !self.has_bytes_for(request) {
            self.refuse_join(waiter, GroupError::GroupTooLarge, request.member.clone());
        } else if request.member.is_none() {
            self.join_new(request, waiter, ids, now);
        } else {
            self.join_known(request, waiter, now);
        }
        self.take_effects()
    }

    fn join_new(&mut self, request: &JoinRequest, waiter: WaiterId, ids: &mut dyn IdSource, now: MonotonicMs) {
        let name = request.instance.as_ref().map_or(&*request.client_id, InstanceId::as_str);
        let prefix = &name[..name.floor_char_boundary(ID_PREFIX_BYTES_MAX)];
        let id = MemberId::new(&format!("{prefix}-{}", ids.draw()));
        self.has_new_static_id |= request.instance.is_some();
        match &request.instance {
            Some(instance) => match self.member_list.of_instance(instance).cloned() {
                Some(old) => self.replace_static(&old, id, request, waiter, now),
                None => self.add_member(id, request, waiter, now),
            },
            None if request.member_id_first => self.hand_out_id(id, request, waiter, now),
            None => self.add_member(id, request, waiter, now),
        }
    }

    /// Refuses the first join of a client, and gives it the id with which to join again (KIP-394). So a client that
    /// times out during its first join and retries does not become two members.
    fn hand_out_id(&mut self, id: MemberId, request: &JoinRequest, waiter: WaiterId, now: MonotonicMs) {
        if self.member_list.pending_count() >= self.settings.group_size_max {
            self.refuse_join(waiter, GroupError::GroupMaxSizeReached, MemberId::none());
            return;
        }
        debug!(group = %self.id, member = %id, "member id assigned");
        self.member_list.add_pending(id.clone());
        self.timers.set(Timer::Session(id.clone()), now.plus(duration_ms(request.session_timeout_ms)));
        self.refuse_join(waiter, GroupError::MemberIdRequired, id);
    }

    fn join_known(&mut self, request: &JoinRequest, waiter: WaiterId, now: MonotonicMs) {
        let id = &request.member;
        if self.member_list.is_pending(id) && request.instance.is_none() {
            return self.add_member(id.clone(), request, waiter, now);
        }
        if let Err(error) = self.check_member(id, request.instance.as_ref()) {
            return self.refuse_join(waiter, error, id.clone());
        }
        let protocols = Protocols::new(&request.protocols);
        let is_unchanged = self.member_list.get(id).is_some_and(|member| member.protocols == protocols);
        match self.state {
            GroupState::PreparingRebalance => {
                self.update_member(id, protocols, request, waiter);
                self.maybe_complete_join(now);
            }
            // It may have missed the answer to its join.
            GroupState::CompletingRebalance if is_unchanged => self.answer_with_current(id, waiter, now),
            // A leader rejoins to reassign after a change that only it sees, such as new partitions.
            GroupState::Stable if is_unchanged && !self.member_list.is_leader(id) => {
                self.answer_with_current(id, waiter, now);
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                let reason = if is_unchanged { "the leader joins again" } else { "a member changed its metadata" };
                self.update_member(id, protocols, request, waiter);
                self.prepare_rebalance(reason, now);
            }
            GroupState::Empty | GroupState::Dead => {
                self.refuse_join(waiter, GroupError::UnknownMemberId, id.clone());
            }
        }
    }

    fn add_member(&mut self, id: MemberId, request: &JoinRequest, waiter: WaiterId, now: MonotonicMs) {
        debug!(group = %self.id, member = %id, client_id = %request.client_id, "member joins");
        if self.member_list.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        let mut member = Member::new(id.clone(), request);
        member.is_new = true;
        member.join_waiter = Some(waiter);
        self.member_list.add(member);
        self.timers.set(Timer::Session(id), now.plus(self.settings.new_member_join_timeout_ms));
        if self.state == GroupState::PreparingRebalance {
            if let Some(gathering) = &mut self.gathering {
                gathering.member_came = true;
            }
            self.maybe_complete_join(now);
        } else {
            self.prepare_rebalance("a member joins", now);
        }
    }

    fn update_member(&mut self, id: &MemberId, protocols: Protocols, request: &JoinRequest, waiter: WaiterId) {
        let session_timeout_ms = duration_ms(request.session_timeout_ms);
        let rebalance_timeout_ms = duration_ms(request.rebalance_timeout_ms);
        self.member_list.update(id, protocols, session_timeout_ms, rebalance_timeout_ms);
        // The member has sent a second join while its first one still waits. Only the new one gets the real answer.
        if let Some(displaced) = self.member_list.await_join(id, waiter) {
            self.refuse_join(displaced, GroupError::RebalanceInProgress, id.clone());
        }
    }

    /// KIP-345: a returning static member takes its previous place; a client that still uses the old id is fenced.
    fn replace_static(
        &mut self,
        old: &MemberId,
        id: MemberId,
        request: &JoinRequest,
        waiter: WaiterId,
        now: MonotonicMs,
    ) {
        info!(group = %self.id, old_member = %old, member = %id, "static member is replaced");
        self.refuse_waiting_join(old, GroupError::FencedInstanceId, old.clone());
        self.refuse_waiting_sync(old, GroupError::FencedInstanceId);
        self.timers.cancel(&Timer::Session(old.clone()));
        let old_leader = self.member_list.leader().cloned();
        let mut member = Member::new(id.clone(), request);
        member.join_waiter = Some(waiter);
        if let Some(replaced) = self.member_list.get(old) {
            member.assignment = replaced.assignment.clone();
            member.owes_sync = replaced.owes_sync;
        }
        let Some(replaced) = self.member_list.replace(old, member) else { return };
        self.touch(&id, now);
        match self.state {
            GroupState::Stable if self.assignment_still_fits(&id, &replaced.protocols) => {
                self.answer_returned_static(&id, old_leader, request.knows_skip_assignment);
            }
            GroupState::Stable => self.prepare_rebalance("a static member rejoined with changes", now),
            // The leader may already be assigning to the old id; the new one would get nothing.
            GroupState::CompletingRebalance => self.prepare_rebalance("a static member rejoined", now),
            GroupState::PreparingRebalance => self.maybe_complete_join(now),
            GroupState::Empty | GroupState::Dead => {}
        }
    }

    /// Whether the current assignment is still valid after one member was replaced.
    fn assignment_still_fits(&self, id: &MemberId, old_protocols: &Protocols) -> bool {
        let Some(protocol_name) = &self.protocol_name else { return false };
        if self.member_list.elect_protocol().as_ref() != Some(protocol_name) {
            return false;
        }
        if !self.is_of_consumers() {
            // The metadata of other protocol types cannot be parsed; Kafka does not compare metadata at all.
            return true;
        }
        let new = self.member_list.get(id).and_then(|member| member.protocols.metadata(protocol_name));
        match (old_protocols.metadata(protocol_name), new) {
            (Some(old), Some(new)) => same_topics(old, new),
            _ => false,
        }
    }

    /// A returning leader must not assign, because a stable group would ignore the assignment. Clients older than
    /// KIP-814 are sent the old id as the leader instead.
    fn answer_returned_static(&mut self, id: &MemberId, old_leader: Option<MemberId>, knows_skip_assignment: bool) {
        let Some(waiter) = self.member_list.take_join_waiter(id) else { return };
        // The group must be stored before the member learns its new id. After a restart, the stored old id would
        // otherwise fence it.
        self.changes.all |= std::mem::take(&mut self.has_new_static_id);
        let mut joined = self.joined(id);
        if knows_skip_assignment {
            joined.skip_assignment = self.member_list.is_leader(id);
        } else {
            joined.members = Vec::new();
            joined.leader = old_leader.unwrap_or_else(MemberId::none);
        }
        self.accept_join(waiter, joined);
    }

    fn answer_with_current(&mut self, id: &MemberId, waiter: WaiterId, now: MonotonicMs) {
        let mut joined = self.joined(id);
        if self.state == GroupState::Stable {
            joined.members = Vec::new();
        }
        self.accept_join(waiter, joined);
        self.touch(id, now);
    }

    /// The present generation as `id` sees it.
    pub(super) fn joined(&self, id: &MemberId) -> Joined {
        let protocol_name = self.protocol_name_or_empty();
        let members: Vec<JoinedMember> = if self.member_list.is_leader(id) {
            self.member_list.iter().map(|member| member.for_leader(&protocol_name)).collect()
        } else {
            Vec::new()
        };
        Joined {
            member: id.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type_or_empty(),
            protocol_name,
            leader: self.member_list.leader().cloned().unwrap_or_else(MemberId::none),
            members,
            skip_assignment: false,
        }
    }

    fn has_room_for(&self, request: &JoinRequest) -> bool {
        let returns = request.member.is_none()
            && request.instance.as_ref().is_some_and(|instance| self.member_list.of_instance(instance).is_some());
        if returns {
            return true;
        }
        match self.state {
            GroupState::Empty | GroupState::Dead => true,
            // The limit may have been lowered, so only the first members to rejoin are kept.
            GroupState::PreparingRebalance => {
                self.member_list.get(&request.member).is_some_and(Member::is_joining)
                    || self.member_list.joining_count() < self.settings.group_size_max
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.member_list.contains(&request.member) || self.member_list.len() < self.settings.group_size_max
            }
        }
    }

    /// Removes a member that was refused for lack of room, so that the group does not wait for it.
    fn remove_refused(&mut self, id: &MemberId, now: MonotonicMs) {
        if self.member_list.remove_pending(id) || self.member_list.remove(id).is_some() {
            self.timers.cancel(&Timer::Session(id.clone()));
            self.maybe_complete_join(now);
        }
    }

    fn suits(&self, request: &JoinRequest) -> bool {
        if self.state == GroupState::Empty {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && self.member_list.knows_any(request.protocols.iter().map(|protocol| &protocol.name))
    }

    /// A request that needs no additional memory is never refused.
    fn has_bytes_for(&self, request: &JoinRequest) -> bool {
        let returning = request.instance.as_ref().and_then(|instance| self.member_list.of_instance(instance));
        let id = returning.unwrap_or(&request.member);
        let growth = match self.member_list.get(id) {
            Some(member) => request.protocols_bytes().saturating_sub(member.protocols.bytes()),
            None => request.bytes().saturating_sub(self.member_list.bytes_of(id)),
        };
        growth == 0 || self.member_list.bytes() + growth <= self.settings.group_bytes_max
    }
}
