//! Decides which members vote. Pure: the leader passes its view of the members and carries out the result.
//!
//! Invariants: only a learner that has caught up becomes a voter, and the number of voters never shrinks by itself.

use std::collections::BTreeSet;
use std::time::Duration;

use daybook_command::{MemberId, MemberStatus, Role};

/// Further members remain learners. More voters would slow down every write.
const VOTERS_MAX: usize = 5;

/// Two steps, in this order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub voters: BTreeSet<MemberId>,
    pub remove: Option<MemberId>,
}

/// How many of `members` vote. An even number would tolerate no more failures than the odd number below it.
pub fn voters_of(members: usize) -> usize {
    let possible = members.min(VOTERS_MAX);
    if possible.is_multiple_of(2) { possible.saturating_sub(1) } else { possible }
}

/// The change that the leader makes by itself, if any.
pub(crate) fn automatic(members: &[MemberStatus], replace_after: Duration) -> Option<Plan> {
    let is_lost = |member: &&MemberStatus| {
        // A newer member that answers at the same address shows that the old directory is gone.
        let is_superseded = members
            .iter()
            .any(|other| other.in_sync && other.address == member.address && other.id.node > member.id.node);
        let is_silent = member.role == Role::Voter && member.silent_for.is_some_and(|time| time >= replace_after);
        !member.in_sync && (is_superseded || is_silent)
    };
    let mut voters = voters(members);
    let mut removals = members.iter().filter(is_lost).filter_map(|lost| removal(members, lost.id));
    if let Some(plan) = removals.find(|plan| plan.voters.len() == voters.len()) {
        return Some(plan);
    }
    let added = voters_of(voters.len() + candidates(members).count()).saturating_sub(voters.len());
    voters.extend(candidates(members).take(added));
    (added > 0).then_some(Plan { voters, remove: None })
}

/// Removes `member`, and gives its vote to a learner if possible. `None` if no working majority would remain.
pub(crate) fn removal(members: &[MemberStatus], member: MemberId) -> Option<Plan> {
    let mut voters = voters(members);
    if voters.remove(&member) {
        voters.extend(candidates(members).next());
    }
    let working = members.iter().filter(|member| member.in_sync && voters.contains(&member.id)).count();
    (working * 2 > voters.len()).then_some(Plan { voters, remove: Some(member) })
}

pub(crate) fn voters(members: &[MemberStatus]) -> BTreeSet<MemberId> {
    members.iter().filter(|member| member.role == Role::Voter).map(|member| member.id).collect()
}

fn candidates(members: &[MemberStatus]) -> impl Iterator<Item = MemberId> {
    members.iter().filter(|member| member.role == Role::Learner && member.in_sync).map(|member| member.id)
}

#[cfg(test)]
mod tests;
