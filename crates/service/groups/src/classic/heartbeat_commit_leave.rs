//! Handles what the members of a classic Kafka group send between rebalances: heartbeats, offset commits and
//! LeaveGroup.
//!
//! Each request claims a member id, and usually a *generation*, which is the number of the rebalance that the member
//! has last completed. These claims are checked here, so that a member that was removed or replaced cannot commit
//! offsets for partitions that another one now reads.
//!
//! A *static* member has a configured instance id. A *pending* member has been given an id, but has not joined with it
//! yet. `touch` restarts the session timeout of a member.
//!
//! These are methods of `Group` (`classic.rs`), the state machine of one group. In `PreparingRebalance` it waits for
//! all members to join, and in `CompletingRebalance` for the assignment. `generation.is_none` means that the request
//! has a negative one. `expel` removes a member, `after_removal` starts or continues the rebalance, and
//! `maybe_complete_join` ends its join phase if no one is missing. An `Effect` is the answer to a request that was
//! waiting.

use tracing::info;

use super::{Effect, Group, GroupState, Timer};
use crate::answer::Left;
use crate::error::GroupError;
use crate::ident::{InstanceId, MemberId, MonotonicMs};
use crate::request::{Leaver, MemberClaim};

impl Group {
    pub fn heartbeat(&mut self, claim: &MemberClaim, now: MonotonicMs) -> Result<(), GroupError> {
        self.check_claim(claim)?;
        self.touch(&claim.member, now);
        match self.state {
            // A consumer may heartbeat as soon as its join is answered, before it syncs.
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::Empty | GroupState::Dead => Err(GroupError::UnknownMemberId),
        }
    }

    /// Whether the claimed member may commit offsets. Commits without a generation (manual assignment or an
    /// administrator) are allowed only while the group is empty. During a rebalance, commits are allowed until the new
    /// generation begins, so that members can commit partitions that they are about to release.
    pub fn check_commit(&mut self, claim: &MemberClaim, now: MonotonicMs) -> Result<(), GroupError> {
        if claim.generation.is_none() && self.state == GroupState::Empty {
            return Ok(());
        }
        self.check_claim(claim)?;
        match self.state {
            GroupState::Stable | GroupState::PreparingRebalance => {
                self.touch(&claim.member, now);
                Ok(())
            }
            GroupState::CompletingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::Empty | GroupState::Dead => Err(GroupError::UnknownMemberId),
        }
    }

    /// Whether the claimed member may commit offsets in a transaction. A request without a generation is allowed,
    /// because producers before KIP-447 send none. An incomplete rebalance does not matter if the generation is
    /// current.
    pub fn check_transactional_commit(&mut self, claim: &MemberClaim, now: MonotonicMs) -> Result<(), GroupError> {
        if claim.is_anonymous() {
            return Ok(());
        }
        self.check_claim(claim)?;
        self.touch(&claim.member, now);
        Ok(())
    }

    /// Returns one result per leaving member, in order. Starts at most one rebalance.
    pub fn leave(&mut self, leavers: &[Leaver], now: MonotonicMs) -> (Vec<Left>, Vec<Effect>) {
        let members_before = self.member_list.len();
        let left = leavers
            .iter()
            .map(|leaver| Left {
                member: leaver.member.clone(),
                instance: leaver.instance.clone(),
                outcome: self.leave_one(leaver),
            })
            .collect();
        if self.member_list.len() < members_before {
            self.after_removal("a member leaves", now);
        } else {
            // A pending member that leaves need no longer be waited for, nor is it a reason to rebalance.
            self.maybe_complete_join(now);
        }
        (left, self.take_effects())
    }

    fn leave_one(&mut self, leaver: &Leaver) -> Result<(), GroupError> {
        if self.member_list.remove_pending(&leaver.member) {
            self.timers.cancel(&Timer::Session(leaver.member.clone()));
            return Ok(());
        }
        let id = if leaver.member.is_none() {
            let instance = leaver.instance.as_ref().ok_or(GroupError::UnknownMemberId)?;
            self.member_list.of_instance(instance).cloned().ok_or(GroupError::UnknownMemberId)?
        } else {
            self.check_member(&leaver.member, leaver.instance.as_ref())?;
            leaver.member.clone()
        };
        info!(group = %self.id, member = %id, "member leaves");
        self.expel(&id);
        Ok(())
    }

    pub(super) fn check_claim(&self, claim: &MemberClaim) -> Result<(), GroupError> {
        self.check_member(&claim.member, claim.instance.as_ref())?;
        if claim.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(())
    }

    /// Fails unless `id` is a current member. The instance id is checked first, because a static member whose id is no
    /// longer known must learn that it was replaced.
    pub(super) fn check_member(&self, id: &MemberId, instance: Option<&InstanceId>) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            let current = self.member_list.of_instance(instance).ok_or(GroupError::UnknownMemberId)?;
            if current != id {
                return Err(GroupError::FencedInstanceId);
            }
        }
        if self.member_list.contains(id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }
}
