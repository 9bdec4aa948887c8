//! Lists the members of a shard's Raft group, adds and removes them, and changes which of them vote.
//!
//! The membership service decides what to change, and calls this on the leader. A new member begins as a *learner*,
//! which receives the log but does not vote. Voters are replaced by Raft's *joint* change, during which both the old
//! and the new majority must agree. One change runs at a time, and repeating a change has no effect.
//!
//! These are methods of `Consensus` (`engine.rs`), which wraps openraft for one shard on this member. `metrics` reads
//! openraft's latest state, `status` summarizes it, and `until` waits for a condition on that status. In a status,
//! `membership` is the LSN of the latest change of members. `change_turn` is the lock for changes of the members or the
//! leader. A member counts as silent after the `lease`, which is one and a half election timeouts.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::{Member, MemberId, MemberStatus, Role};
use daybook_types::Lsn;
use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::impls::BasicNode;
use openraft::rt::Instant as _;
use thiserror::Error;
use tokio::time::timeout;

use crate::config::{lsn_of, member};
use crate::engine::{Consensus, Status, Stopped};
use crate::message::ADDRESS_BYTES_MAX;
use crate::openraft_state_machine::ApplyTarget;

/// Why a change of members or of the leader was not completed. It is always safe to repeat the request.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ControlError {
    #[error("this member does not lead the shard; send the request to the leader")]
    NotLeader,
    #[error("the shard has stopped or failed")]
    Closed,
    #[error("the change was not confirmed in time and may still take effect; check the status of the cluster")]
    TimedOut,
    #[error("{cause}")]
    Refused { cause: String },
}

/// A change of the group.
#[derive(Clone, Debug)]
pub enum MemberChange {
    /// For an existing member, only changes its address.
    AddLearner(Member),
    /// All must be members. Former voters become learners.
    SetVoters(BTreeSet<MemberId>),
    Remove(MemberId),
}

impl<M: ApplyTarget> Consensus<M> {
    /// The latest membership in the log, ordered by id. A member is in sync if it answers and has `required`.
    pub fn members(&self, required: Lsn) -> Vec<MemberStatus> {
        let mut members: Vec<_> = self.metrics(|metrics| {
            let describe = |(id, node): (&u64, &BasicNode)| {
                let is_own = *id == metrics.id;
                let is_voter = metrics.membership_config.get_joint_config().iter().any(|voters| voters.contains(id));
                let matched = metrics.replication.as_ref().and_then(|all| all.get(id)?.as_ref().map(lsn_of));
                let silent_for = metrics.heartbeat.as_ref().and_then(|all| {
                    if is_own { Some(Default::default()) } else { all.get(id)?.as_ref().map(|at| at.elapsed()) }
                });
                let answers = silent_for.is_some_and(|silence| silence < self.options().lease());
                MemberStatus {
                    id: MemberId::from_u64(*id),
                    address: node.addr.as_str().into(),
                    role: if is_voter { Role::Voter } else { Role::Learner },
                    matched,
                    silent_for,
                    in_sync: answers && (is_own || matched >= Some(required)),
                }
            };
            metrics.membership_config.nodes().map(describe).collect()
        });
        members.sort_by_key(|member| member.id);
        members
    }

    /// On the leader, the number of voters that have acknowledged the entry at `lsn`.
    pub fn replicas_of(&self, lsn: Lsn) -> usize {
        self.metrics(|metrics| {
            let matched = |voter: u64| metrics.replication.as_ref()?.get(&voter)?.as_ref().map(lsn_of);
            metrics.membership_config.voter_ids().filter(|voter| matched(*voter) >= Some(lsn)).count()
        })
    }

    /// Changes the members of the group, after any earlier change, and waits until that is committed. Fails with
    /// `TimedOut` after `leader_wait`.
    pub async fn change_members(&self, change: MemberChange) -> Result<(), ControlError> {
        let changed = async {
            let _turn = self.change_turn.lock().await;
            self.complete_joint_change().await?;
            match change {
                MemberChange::AddLearner(learner) => self.add_learner(learner).await,
                MemberChange::SetVoters(voters) => self.set_voters(voters).await,
                MemberChange::Remove(id) => self.remove(id).await,
            }
        };
        timeout(self.options().leader_wait, changed).await.unwrap_or(Err(ControlError::TimedOut))
    }

    /// Completes a change that an earlier leader or request left unfinished.
    pub(crate) async fn complete_joint_change(&self) -> Result<(), ControlError> {
        if !self.until(|now| !now.is_leader || now.applied >= now.membership).await?.is_leader {
            return Err(ControlError::NotLeader);
        }
        if self.status()?.is_changing_members {
            // A change that adds no voter makes openraft leave the joint membership for its new set of voters.
            self.commit_change(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
        }
        Ok(())
    }

    async fn add_learner(&self, learner: Member) -> Result<(), ControlError> {
        if learner.address.len() > ADDRESS_BYTES_MAX {
            let cause = format!("the address has {} bytes; use at most {ADDRESS_BYTES_MAX}", learner.address.len());
            return Err(ControlError::Refused { cause });
        }
        self.peers.set_address(&learner);
        // A directory that began as a single node may not have recorded its own address.
        let nodes = [&self.peers.own, &learner].map(|member| (member.id.to_u64(), BasicNode::new(&member.address)));
        if self.metrics(|metrics| nodes.iter().all(|(id, node)| metrics.membership_config.get_node(id) == Some(node))) {
            return Ok(());
        }
        self.commit_change(ChangeMembers::SetNodes(nodes.into())).await
    }

    async fn set_voters(&self, voters: BTreeSet<MemberId>) -> Result<(), ControlError> {
        let refuse = |cause: String| Err(ControlError::Refused { cause });
        if voters == self.voters().iter().map(|voter| voter.id).collect() {
            return Ok(());
        }
        if voters.is_empty() {
            return refuse("the cluster needs at least one voter; add another voter first".to_owned());
        }
        if let Some(id) = voters.iter().find(|id| !self.is_member(**id)) {
            return refuse(format!("{id} is not a member; let it join first"));
        }
        // Once the change is in the log, nothing is committed without a majority of the new voters. So wait until a
        // majority of them has all applied entries. The wait takes half of the request's time, which leaves the rest
        // for the change.
        let required = self.status()?.applied;
        let ready = || self.members(required).iter().filter(|one| one.in_sync && voters.contains(&one.id)).count();
        let has_majority = self.until(|now| !now.is_leader || 2 * ready() > voters.len());
        if timeout(self.options().leader_wait / 2, has_majority).await.is_err() {
            let ready = ready();
            let all = voters.len();
            return refuse(format!("only {ready} of the {all} future voters are up to date; start the others first"));
        }
        self.commit_change(ChangeMembers::ReplaceAllVoters(voters.iter().map(|id| id.to_u64()).collect())).await
    }

    async fn remove(&self, id: MemberId) -> Result<(), ControlError> {
        if !self.is_member(id) {
            return Ok(());
        }
        // Take the member's vote first, and remove it afterwards. As a learner it still receives the entry that ends
        // its right to vote, and so starts no election.
        self.set_voters(self.voters().iter().map(|voter| voter.id).filter(|voter| *voter != id).collect()).await?;
        self.commit_change(ChangeMembers::RemoveNodes([id.to_u64()].into())).await
    }

    async fn commit_change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), ControlError> {
        // If the term ends first, the result is unknown, which `TimedOut` expresses. The argument `true` keeps former
        // voters as learners.
        let term = self.leading()?.term;
        let result = tokio::select! {
            biased;
            result = self.raft.change_membership(change, true) => result,
            _ = self.until(|now| !now.is_leader || now.term != term) => return Err(ControlError::TimedOut),
        };
        match result {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(_)) => Err(ControlError::Closed),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                Err(ControlError::Refused { cause: error.to_string() })
            }
            // The first half of a joint change may be in the log.
            Err(RaftError::APIError(_)) => Err(ControlError::TimedOut),
        }
    }

    pub(crate) fn leading(&self) -> Result<Status, ControlError> {
        Some(self.status()?).filter(|status| status.is_leader).ok_or(ControlError::NotLeader)
    }

    /// During a joint change, the voters of both sets.
    pub(crate) fn voters(&self) -> Vec<Member> {
        let membership = self.metrics(|metrics| Arc::clone(&metrics.membership_config));
        membership.voter_ids().filter_map(|id| Some(member(id, membership.get_node(&id)?))).collect()
    }

    pub(crate) fn is_voter(&self, id: MemberId) -> bool {
        self.metrics(|metrics| {
            metrics.membership_config.get_joint_config().iter().any(|set| set.contains(&id.to_u64()))
        })
    }

    fn is_member(&self, id: MemberId) -> bool {
        self.metrics(|metrics| metrics.membership_config.get_node(&id.to_u64()).is_some())
    }
}

impl From<Stopped> for ControlError {
    fn from(_: Stopped) -> Self {
        Self::Closed
    }
}
