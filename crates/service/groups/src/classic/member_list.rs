//! The member list of a classic Kafka group: its members in join order, static members by instance id, pending members
//! (which have an id but have not joined with it), and the leader, which computes the assignment.
//!
//! The group asks after each request whether all members have joined, which protocols they share, and how much memory
//! they use. The list keeps counters for that, so all changes go through its methods.
//!
//! Invariants: there is a leader exactly when there are members, and it is one of them; an instance id belongs to one
//! member; no id is both pending and a member; the counters (joins, bytes, protocols) match the members.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use indexmap::{IndexMap, IndexSet};

use super::member::Member;
use super::protocols::{self, ProtocolCounts, Protocols};
use crate::ident::{InstanceId, MemberId, WaiterId};

#[derive(Debug, Default)]
pub(crate) struct MemberList {
    members: IndexMap<MemberId, Member>,
    by_instance: HashMap<InstanceId, MemberId>,
    pending: IndexSet<MemberId>,
    leader: Option<MemberId>,
    tally: ProtocolCounts,
    joining_count: usize,
    bytes: usize,
}

impl MemberList {
    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn joining_count(&self) -> usize {
        self.joining_count
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The part of `bytes` used by one member or pending member.
    pub fn bytes_of(&self, id: &MemberId) -> usize {
        match self.get(id) {
            Some(member) => member.bytes(),
            None if self.is_pending(id) => pending_bytes(id),
            None => 0,
        }
    }

    pub fn contains(&self, id: &MemberId) -> bool {
        self.members.contains_key(id)
    }

    pub fn get(&self, id: &MemberId) -> Option<&Member> {
        self.members.get(id)
    }

    /// Gives mutable access to a member. The counters of the list are not updated, so change nothing that they count.
    pub fn get_mut(&mut self, id: &MemberId) -> Option<&mut Member> {
        self.members.get_mut(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.members.values_mut()
    }

    pub fn ids(&self) -> Vec<MemberId> {
        self.members.keys().cloned().collect()
    }

    pub fn ids_where(&self, filter: impl Fn(&Member) -> bool) -> Vec<MemberId> {
        self.iter().filter(|member| filter(member)).map(|member| member.id.clone()).collect()
    }

    pub fn of_instance(&self, instance: &InstanceId) -> Option<&MemberId> {
        self.by_instance.get(instance)
    }

    pub fn leader(&self) -> Option<&MemberId> {
        self.leader.as_ref()
    }

    pub fn is_leader(&self, id: &MemberId) -> bool {
        self.leader.as_ref() == Some(id)
    }

    /// Whether all members have rejoined and none is pending.
    pub fn have_all_joined(&self) -> bool {
        self.joining_count == self.members.len() && self.pending.is_empty()
    }

    /// The largest rebalance timeout of any member.
    pub fn rebalance_timeout_ms(&self) -> u64 {
        self.iter().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    /// Adds a member, which becomes the leader if there is none. The caller must ensure that neither the member id nor
    /// the instance id is in use.
    pub fn add(&mut self, member: Member) {
        debug_assert!(!self.contains(&member.id));
        self.remove_pending(&member.id);
        if let Some(instance) = &member.instance {
            self.by_instance.insert(instance.clone(), member.id.clone());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        self.tally.add(&member.protocols);
        self.joining_count += usize::from(member.is_joining());
        self.bytes += member.bytes();
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member. If it was the leader, the first remaining member becomes the leader.
    pub fn remove(&mut self, id: &MemberId) -> Option<Member> {
        let member = self.members.shift_remove(id)?;
        self.forget(&member);
        if let Some(instance) = &member.instance {
            self.by_instance.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Puts `new` in the place of a static member, leadership included, and returns the old one.
    pub fn replace(&mut self, old: &MemberId, new: Member) -> Option<Member> {
        let index = self.members.get_index_of(old)?;
        let was_leader = self.is_leader(old);
        let new_id = new.id.clone();
        let removed = self.members.shift_remove(old)?;
        self.forget(&removed);
        if was_leader {
            self.leader = Some(new_id.clone());
        }
        self.add(new);
        let last = self.members.get_index_of(&new_id)?;
        self.members.move_index(last, index);
        Some(removed)
    }

    fn forget(&mut self, member: &Member) {
        self.tally.remove(&member.protocols);
        self.joining_count -= usize::from(member.is_joining());
        self.bytes -= member.bytes();
    }

    pub fn add_pending(&mut self, id: MemberId) {
        debug_assert!(!self.contains(&id));
        self.bytes += pending_bytes(&id);
        self.pending.insert(id);
    }

    pub fn remove_pending(&mut self, id: &MemberId) -> bool {
        let removed = self.pending.shift_remove(id);
        if removed {
            self.bytes -= pending_bytes(id);
        }
        removed
    }

    pub fn is_pending(&self, id: &MemberId) -> bool {
        self.pending.contains(id)
    }

    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Updates the protocols and timeouts of a member.
    pub fn update(&mut self, id: &MemberId, protocols: Protocols, session_timeout_ms: u64, rebalance_timeout_ms: u64) {
        if let Some(member) = self.members.get_mut(id) {
            self.bytes -= member.bytes();
            self.tally.remove(&member.protocols);
            member.protocols = protocols;
            member.session_timeout_ms = session_timeout_ms;
            member.rebalance_timeout_ms = rebalance_timeout_ms;
            self.tally.add(&member.protocols);
            self.bytes += member.bytes();
        }
    }

    pub fn assign(&mut self, id: &MemberId, assignment: Bytes) {
        if let Some(member) = self.members.get_mut(id) {
            self.bytes = self.bytes - member.assignment.len() + assignment.len();
            member.assignment = assignment;
        }
    }

    /// Registers the member's waiting join and returns the previous one.
    pub fn await_join(&mut self, id: &MemberId, waiter: WaiterId) -> Option<WaiterId> {
        let displaced = self.members.get_mut(id)?.join_waiter.replace(waiter);
        self.joining_count += usize::from(displaced.is_none());
        displaced
    }

    pub fn take_join_waiter(&mut self, id: &MemberId) -> Option<WaiterId> {
        let waiter = self.members.get_mut(id)?.join_waiter.take();
        self.joining_count -= usize::from(waiter.is_some());
        waiter
    }

    /// Ensures that the leader is a member that has rejoined. Returns `false` if none has.
    pub fn elect_joined_leader(&mut self) -> bool {
        if self.leader.as_ref().and_then(|leader| self.get(leader)).is_some_and(Member::is_joining) {
            return true;
        }
        let first_joined = self.iter().find(|member| member.is_joining()).map(|member| member.id.clone());
        if first_joined.is_some() {
            self.leader = first_joined;
            return true;
        }
        false
    }

    pub fn knows_any(&self, mut names: impl Iterator<Item = impl AsRef<str>>) -> bool {
        names.any(|name| self.tally.is_known_to_all(name.as_ref(), self.members.len()))
    }

    pub fn elect_protocol(&self) -> Option<Arc<str>> {
        protocols::elect(self.iter().map(|member| &member.protocols), &self.tally, self.members.len())
    }

    #[cfg(test)]
    pub fn pending(&self) -> impl Iterator<Item = &MemberId> {
        self.pending.iter()
    }

    #[cfg(test)]
    pub fn instances(&self) -> &HashMap<InstanceId, MemberId> {
        &self.by_instance
    }
}

/// Memory used by a pending member, including its map entries.
pub(crate) fn pending_bytes(id: &MemberId) -> usize {
    const PENDING_BYTES: usize = 128;
    PENDING_BYTES + id.as_str().len()
}
