//! Decides which members of shard 0 vote. A new member is first a *learner*, which only receives the log. The leader
//! regularly asks here whether a learner should become a voter, replace a voter that is lost, or take a vote so that
//! the voters are in different racks. The functions do no I/O: the leader passes its view of the members, and carries
//! out the result.
//!
//! Invariants: only a learner that has caught up becomes a voter, and the number of machines that vote never shrinks by
//! itself.
//!
//! Shard 0 is the main Raft group, which every member of the cluster has. A member is `in_sync` if it answers, and has
//! all that was applied two election timeouts ago. `voters_of(n)` is how many of `n` members should vote: the largest
//! odd number up to `n`, with an upper limit. A *draining* member is one whose replicas are moving away before its
//! removal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use daybook_command::{MemberId, MemberStatus, Role};
use daybook_handle::{MemberRoles, ShardMap, voters_of};
use daybook_types::NodeRole;

/// The racks of the members that have one.
pub(crate) type Racks = BTreeMap<MemberId, String>;

/// A change in two steps: `voters` become the voters, and then the member `remove` is removed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub voters: BTreeSet<MemberId>,
    pub remove: Option<MemberId>,
}

/// The change that the leader makes by itself, if any. It removes a lost member if a learner can take its vote, or if
/// its machine already votes as a new member. Otherwise it adds voters until there are as many as the members allow.
pub(crate) fn automatic(members: &[MemberStatus], racks: &Racks, replace_after: Duration) -> Option<Plan> {
    let is_lost = |member: &&MemberStatus| {
        let is_silent = member.role == Role::Voter && member.silent_for.is_some_and(|time| time >= replace_after);
        is_superseded(members, member) || (!member.in_sync && is_silent)
    };
    let mut voters = voters(members);
    for lost in members.iter().filter(is_lost) {
        // A successor can have got another vote, for example that of a member which the operator has removed.
        let successor_votes = successors(members, lost).any(|successor| successor.role == Role::Voter);
        if let Some(plan) = removal(members, racks, lost.id)
            && (plan.voters.len() == voters.len() || successor_votes)
        {
            return Some(plan);
        }
    }

    // A member still counts as in sync for a moment after its disk was replaced. If it and its successor were both counted,
    // two machines would get three voters, and would then both be needed for a majority.
    let staying =
        members.iter().filter(|member| member.role == Role::Voter && successors(members, member).count() == 0);
    let added = voters_of(staying.count() + candidates(members).count()).saturating_sub(voters.len());
    for _ in 0..added {
        voters.extend(best_candidate(members, racks, &voters));
    }
    (added > 0).then_some(Plan { voters, remove: None })
}

/// Whether a newer member answers at the address of `member`, which shows that its directory is gone.
pub(crate) fn is_superseded(members: &[MemberStatus], member: &MemberStatus) -> bool {
    !member.in_sync && successors(members, member).any(|successor| successor.in_sync)
}

/// The members that have joined later at the address of `member`, as a machine does after it has got a new disk.
fn successors<'a>(members: &'a [MemberStatus], member: &'a MemberStatus) -> impl Iterator<Item = &'a MemberStatus> {
    members.iter().filter(|other| other.address == member.address && other.id.node > member.id.node)
}

/// Keeps the voters, and the learners that may get a vote. The plans of this module expect no other members.
pub(crate) fn retain_eligible(members: &mut Vec<MemberStatus>, roles: &MemberRoles, map: &ShardMap) {
    let may_vote = |node| roles.role(node) == NodeRole::Voter && !map.draining.contains(&node);
    members.retain(|member| member.role == Role::Voter || may_vote(member.id.node));
}

/// Moves the vote of a follower to a learner, if that spreads the voters more evenly over the racks.
pub(crate) fn spread(members: &[MemberStatus], racks: &Racks, leader: MemberId) -> Option<Plan> {
    let mut voters = voters(members);
    let learner = best_candidate(members, racks, &voters)?;
    let followers = voters.iter().copied().filter(|voter| *voter != leader && racks.contains_key(voter));
    let follower = followers.max_by_key(|voter| voters_in_rack(racks, &voters, *voter))?;
    let is_better = voters_in_rack(racks, &voters, learner) + 1 < voters_in_rack(racks, &voters, follower);
    let all_work = members.iter().all(|member| member.in_sync || member.role == Role::Learner);
    voters.remove(&follower);
    voters.insert(learner);
    (is_better && all_work).then_some(Plan { voters, remove: None })
}

/// Removes `member`, and gives its vote to a learner if possible. `None` if no working majority would remain.
pub(crate) fn removal(members: &[MemberStatus], racks: &Racks, member: MemberId) -> Option<Plan> {
    let mut voters = voters(members);
    if voters.remove(&member) {
        voters.extend(best_candidate(members, racks, &voters));
    }
    let working = members.iter().filter(|member| member.in_sync && voters.contains(&member.id)).count();
    (working * 2 > voters.len()).then_some(Plan { voters, remove: Some(member) })
}

/// Why `id` should get a vote that it does not have. `None` for a voter, and for a learner that is not needed as one.
pub(crate) fn awaited_vote(members: &[MemberStatus], id: MemberId) -> Option<&'static str> {
    let learner = members.iter().find(|member| member.id == id && member.role == Role::Learner)?;
    let voters = || members.iter().filter(|member| member.role == Role::Voter);
    let available = voters().count() + candidates(members).filter(|other| *other != id).count() + 1;

    if voters_of(available) > voters().count() || voters().any(|voter| voter.address == learner.address) {
        return Some("waiting for its vote");
    }
    let is_needed = voters().any(|voter| !voter.in_sync);
    is_needed.then_some(
        "waiting for the vote of a member that is not in sync; if that one is lost, run `daybook cluster remove`",
    )
}

pub(crate) fn voters(members: &[MemberStatus]) -> BTreeSet<MemberId> {
    members.iter().filter(|member| member.role == Role::Voter).map(|member| member.id).collect()
}

fn best_candidate(members: &[MemberStatus], racks: &Racks, voters: &BTreeSet<MemberId>) -> Option<MemberId> {
    candidates(members).filter(|id| !voters.contains(id)).min_by_key(|id| voters_in_rack(racks, voters, *id))
}

/// A member without a rack may share one with all voters.
fn voters_in_rack(racks: &Racks, voters: &BTreeSet<MemberId>, member: MemberId) -> usize {
    voters.iter().filter(|voter| racks.get(&member).is_none_or(|rack| racks.get(voter) == Some(rack))).count()
}

/// The learners that can get a vote.
fn candidates(members: &[MemberStatus]) -> impl Iterator<Item = MemberId> {
    let learners = members.iter().filter(|member| member.role == Role::Learner && member.in_sync);
    learners.filter(|learner| successors(members, learner).count() == 0).map(|learner| learner.id)
}

#[cfg(test)]
mod tests;
