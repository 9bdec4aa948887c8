//! Moves the votes of all shards to another region without losing a write.
//!
//! A switchover is one entry, which changes the primary region. It is in progress while a shard has a voter outside that
//! region. No other state is stored, so any leader can continue it, and a switchover to the former region undoes it.
//!
//! Invariants: votes move only through Raft's changes of members, and only to replicas that are in sync. Until enough
//! of them are, the former voters continue to take writes.
//!
//! The members outside the primary region have the role of *standbys*: they receive all logs, and should have no votes.
//! Each *shard* is a Raft group. This file moves shard 0, the main one, and `shard_placement/region.rs` moves the
//! others.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{MemberId, MemberStatus, REPLICAS, Role, SetPrimaryRegion};
use daybook_handle::ShardHandle;
use daybook_shard::ShardControl;
use daybook_types::{Lsn, NodeId, NodeRole, ShardId};

use crate::can_stop::ReplicaAnswer;
use crate::change::ChangeError::{self, Refused};
use crate::change::Refusal;
use crate::choose_voters::voters;
use crate::replicas::replicas;
use crate::voters_of;

/// An operator's request.
#[derive(Clone, Debug)]
pub struct Switchover {
    pub region: String,
    /// Whether the cluster may afterwards have a single voter, although it has several now.
    pub accepts_one_voter: bool,
}

/// What the standbys must confirm before a switchover begins.
#[derive(Debug)]
pub struct SwitchoverCheck {
    /// The members to ask. Empty if the region still has votes, because a switchover can always be repeated or undone.
    pub standbys: Vec<NodeId>,
    /// For each shard, an entry that was committed at the time of the request.
    required: BTreeMap<ShardId, Lsn>,
}

impl Switchover {
    /// Fails if the leader can refuse the request without asking the standbys.
    pub fn check(&self, main: &ShardHandle) -> Result<SwitchoverCheck, ChangeError> {
        let roles = main.member_roles();
        let map = main.shard_map().borrow().clone();
        let region = self.region.clone();
        let standbys: Vec<_> = roles.full_members_of(&region).filter(|node| !map.draining.contains(node)).collect();
        if standbys.is_empty() {
            return Err(Refused(Refusal::NoStandbys { region }));
        }

        let former = former_voters(main);
        if region == roles.primary_region() || former.iter().any(|(_, node)| standbys.contains(node)) {
            return Ok(SwitchoverCheck { standbys: Vec::new(), required: BTreeMap::new() });
        }

        // A job moves replicas, and a data shard is not formed until its first replicas are complete.
        let is_copying = map.jobs.running().next().is_some();
        if is_copying || !former.is_empty() || map.active().any(|(_, info)| !info.is_formed) {
            return Err(Refused(Refusal::Moving));
        }
        if standbys.len() < REPLICAS && voters(&main.members()).len() > 1 && !self.accepts_one_voter {
            return Err(Refused(Refusal::FewStandbys { region, standbys: standbys.len() }));
        }

        // A standby needs each data shard up to the last entry to which shard 0 refers.
        let ordered = |id| main.order_progress(id).map_or(Lsn(0), |progress| progress.borrow().at);
        let required = map.active().map(|(id, _)| (id, ordered(id))).chain([(main.id(), main.applied())]).collect();
        Ok(SwitchoverCheck { standbys, required })
    }

    /// Changes the primary region. The votes move afterwards.
    pub(crate) async fn begin(self, main: &ShardHandle) -> Result<(), ChangeError> {
        self.check(main)?;
        if self.region != main.member_roles().primary_region() {
            let answer = main.propose(SetPrimaryRegion { region: self.region.clone() }).await?;
            answer.map_err(|refusal| Refused(Refusal::Reported(refusal.to_string())))?;
            tracing::info!(region = self.region, "began a switchover");
        }
        Ok(())
    }
}

impl SwitchoverCheck {
    /// Says why a standby cannot take over yet, or `None` if it can. `answer` describes its replica of a shard.
    pub fn obstacle(&self, answer: impl Fn(ShardId) -> ReplicaAnswer) -> Option<String> {
        self.required.iter().find_map(|(shard, required)| {
            let cause = match answer(*shard) {
                ReplicaAnswer::Absent(cause) | ReplicaAnswer::Running { problem: Some(cause), .. } => cause,
                ReplicaAnswer::Running { applied, .. } if applied >= Some(*required) => return None,
                ReplicaAnswer::Running { applied, .. } => {
                    format!("behind, at LSN {} of {required}", applied.unwrap_or_default())
                }
            };
            Some(if *shard == ShardId(0) { cause } else { format!("data shard {shard}: {cause}") })
        })
    }
}

/// The shards that a switchover still has to move, including shard 0. Any member can call this.
pub fn switching_shards(main: &ShardHandle) -> BTreeSet<ShardId> {
    former_voters(main).into_iter().map(|(shard, _)| shard).collect()
}

/// Makes the next change of shard 0 on its leader: of the voters, or else of the leader.
pub(crate) async fn move_votes(main: &ShardHandle, control: &ShardControl, own: MemberId) -> Result<(), ChangeError> {
    let roles = main.member_roles();
    let map = main.shard_map().borrow().clone();
    let mut members = main.members();
    let current = voters(&members);
    members.retain(|member| roles.role(member.id.node) == NodeRole::Voter && !map.draining.contains(&member.id.node));
    let Some(mut wanted) = future_voters(&members) else { return Ok(()) };

    let successors = members.iter().filter(|member| member.in_sync && wanted.contains(&member.id));
    let preferred = successors.map(|member| member.id).find(|id| roles.prefers_to_lead(id.node));

    // The leader keeps its vote until it has handed over. Its successor then takes that vote away.
    wanted.insert(own);
    if wanted != current {
        let nodes: Vec<_> = wanted.iter().map(|voter| voter.node.0).collect();
        control.set_voters(wanted).await?;
        tracing::info!(?nodes, "changed the voters for a switchover");
    } else if preferred.is_none() || control.transfer_leadership(preferred).await.is_err() {
        control.transfer_leadership(None).await?;
    }
    Ok(())
}

/// Chooses the voters among the `members` of the primary region. `None` while too few of them are in sync.
fn future_voters(members: &[MemberStatus]) -> Option<BTreeSet<MemberId>> {
    let mut chosen = voters(members);
    let candidates = members.iter().filter(|member| member.role == Role::Learner && member.in_sync);
    let count = voters_of(chosen.len() + candidates.clone().count());
    chosen.extend(candidates.map(|member| member.id).take(count.saturating_sub(chosen.len())));

    let working = members.iter().filter(|member| member.in_sync && chosen.contains(&member.id)).count();
    let are_enough = chosen.len() >= voters_of(members.len()).min(REPLICAS);
    (are_enough && 2 * working > chosen.len()).then_some(chosen)
}

/// The standbys that still vote in a shard.
fn former_voters(main: &ShardHandle) -> Vec<(ShardId, NodeId)> {
    let roles = main.member_roles();
    let map = main.shard_map().borrow().clone();
    let of_main = voters(&main.members()).into_iter().map(|voter| (main.id(), voter.node));
    let of_data = map.active().flat_map(|(id, info)| replicas(info).map(move |replica| (id, replica.node)));
    of_main.chain(of_data).filter(|(_, node)| roles.role(*node) == NodeRole::Standby).collect()
}
