//! Judges whether the cluster can do without a member. Readiness, `can-stop`, removals and `abandon` all
//! ask here.
//!
//! Each *shard* is a Raft group. Shard 0 is the main one, and the *data shards* store the batches that it orders. The
//! cluster needs a member if a shard would lose its majority without it, or if only that member has a view or can do
//! some *work*, which means to run a source or a sink, or to write to the bucket.
//!
//! Shard 0 says which voters each shard has, and which entry they must contain. The files of a member never add a voter
//! to that list. A member's own answer can only show that its replica is in a worse state than shard 0 has recorded.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{MemberStatus, REPLICAS, Role};
use daybook_handle::{Abilities, Ability, MemberReport, MemberRoles, Presence, ShardHandle, ShardInfo, WorkKind};
use daybook_types::{Lsn, NodeId, NodeRole, ShardId};

use crate::replicas::{is_moving, replicas};
use crate::switchover::switching_shards;

const MAIN: ShardId = ShardId(0);

/// The voters of all shards at one moment, including those of shard 0.
#[derive(Clone, Debug, Default)]
pub struct Safety {
    shards: BTreeMap<ShardId, Quorum>,
    /// The members that can vote, and are not being removed.
    staying: BTreeSet<NodeId>,
    /// For each member, the materialized views that no other member in sync has.
    sole_views: BTreeMap<NodeId, SoleViews>,
    /// For each member and kind of work, how many works only that member is known to be able to do.
    sole_work: BTreeMap<(NodeId, WorkKind), usize>,
    /// For each member at whose address a newer one has joined, as after a new disk, that newer member.
    successors: BTreeMap<NodeId, NodeId>,
}

/// What a member says about its replica of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaAnswer {
    /// The member does not answer, or has no data of the shard. The text is a few words for the operator.
    Absent(String),
    /// `applied` is `None` if the replica is not open.
    Running { applied: Option<Lsn>, problem: Option<String> },
}

/// A reason why the cluster cannot do without a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Risk {
    pub shard: ShardId,
    /// A complete statement for the operator.
    pub reason: String,
}

/// Numbers of materialized views.
#[derive(Clone, Copy, Debug, Default)]
struct SoleViews {
    /// They may be lost without the member.
    irreplaceable: usize,
    /// They can be built again, but cannot be read while the member is stopped.
    replaceable: usize,
}

#[derive(Clone, Debug, Default)]
struct Quorum {
    /// A replica that has applied this entry has all batches that shard 0 has ordered.
    required: Lsn,
    voters: BTreeMap<NodeId, Voter>,
    /// The members that will vote when the current plan is completed.
    wanted: BTreeSet<NodeId>,
    /// While a replica moves, the members that are not listed in `voters`, but may get a vote or already have one.
    /// The value says whether the member is running.
    possible_voters: BTreeMap<NodeId, bool>,
    /// The listed voters may not be committed yet, so a majority of them proves nothing.
    is_changing: bool,
}

#[derive(Clone, Debug)]
struct Voter {
    is_recorded_in_sync: bool,
    answer: Option<ReplicaAnswer>,
}

impl Safety {
    /// Reads what this member's copy of shard 0 has recorded. Call [`ShardHandle::catch_up`] first if the result must
    /// be current. A data shard without a leader records nothing, so also [`Self::hear`] the members if you can.
    pub fn recorded(main: &ShardHandle) -> Self {
        let members = main.members_with_health();
        let map = main.shard_map().borrow().clone();
        // A member counts as in sync for a moment after it has stopped. A newer one at its address shows that it is gone.
        let with_successor = |member: &MemberStatus| {
            let is_newer = |other: &&MemberStatus| other.address == member.address && other.id.node > member.id.node;
            Some((member.id.node, members.iter().find(is_newer)?.id.node))
        };
        let successors = BTreeMap::from_iter(members.iter().filter_map(with_successor));
        let is_replaced = |member: &MemberStatus| successors.contains_key(&member.id.node);
        let leader = main.leader();
        let working =
            members.iter().filter(|member| (member.in_sync || leader == Some(member.id)) && !is_replaced(member));
        let working: BTreeSet<_> = working.map(|member| member.id.node).collect();

        let voters = members.iter().filter(|member| member.role == Role::Voter).map(|member| member.id.node);
        let of_main = Quorum {
            required: main.applied(),
            voters: voters.map(|node| (node, Voter::recorded(working.contains(&node)))).collect(),
            wanted: BTreeSet::new(),
            possible_voters: BTreeMap::new(),
            is_changing: main.status().borrow().changing_members || switching_shards(main).contains(&MAIN),
        };

        let mut shards = BTreeMap::from([(MAIN, of_main)]);
        for (id, info) in map.active() {
            let required = main.order_progress(id).map_or(Lsn(0), |progress| progress.borrow().at);
            shards.insert(id, Quorum::of_data_shard(info, required, &working));
        }

        let roles = main.member_roles();
        let stays = |node: &NodeId| roles.role(*node) == NodeRole::Voter && !map.draining.contains(node);
        let staying = members.iter().map(|member| member.id.node).filter(stays).collect();

        let sole_views = sole_views(&main.member_reports(), &roles);
        let sole_work = sole_work(&main.abilities(), &roles);
        Self { shards, staying, sole_views, sole_work, successors }
    }

    /// Adds the answers of one member. `answer` is called for each shard in which that member votes. If the member may
    /// get a vote in a data shard, its answer for shard 0 shows whether it is running.
    pub fn hear(&mut self, node: NodeId, answer: impl Fn(ShardId) -> ReplicaAnswer) {
        for (id, quorum) in &mut self.shards {
            if let Some(voter) = quorum.voters.get_mut(&node) {
                voter.answer = Some(answer(*id));
            }
            if let Some(is_running) = quorum.possible_voters.get_mut(&node) {
                *is_running &= matches!(answer(MAIN), ReplicaAnswer::Running { .. });
            }
        }
    }

    /// Whether a replica of `node` works, but has not applied its required entry. Under load, a follower applies an
    /// entry slightly later than its leader, so it is worth asking such a member again.
    pub fn is_lagging(&self, node: NodeId) -> bool {
        self.shards.values().any(|quorum| quorum.voters.get(&node).is_some_and(|voter| voter.lags(quorum.required)))
    }

    /// Whether `node` votes in `shard`, and has all its data.
    pub fn is_in_sync(&self, shard: ShardId, node: NodeId) -> bool {
        self.shards.get(&shard).is_some_and(|quorum| quorum.is_in_sync(node))
    }

    /// Answers whether every shard keeps a majority, with all its data, if `node` stops or loses its disk. The result
    /// is empty if so, and if all its views and work can continue elsewhere. A shard in which `node` has no vote, and
    /// is not to get one, is not affected, even if it is already down.
    pub fn stop_risks(&self, node: NodeId) -> Vec<Risk> {
        let mut risks = self.risks(node, |id, quorum| {
            if quorum.is_changing && (quorum.voters.contains_key(&node) || quorum.wanted.contains(&node)) {
                return Some(format!("the voters of shard {id} are changing"));
            }
            quorum.lacking_majority(id, node, quorum.voters.len()).or_else(|| quorum.risk_of_move(id, node))
        });

        if let Some(count) = self.sole_views.get(&node).map(|views| views.replaceable).filter(|count| *count > 0) {
            let reason = format!(
                "no other running member has {count} of the tables and materialized views; start another member with their label"
            );
            risks.push(Risk { shard: MAIN, reason });
        }
        for ((_, kind), count) in self.sole_work.iter().filter(|((able, _), _)| *able == node) {
            let reason = format!("no other member can {}; see daybook cluster status", kind.describe(*count));
            risks.push(Risk { shard: MAIN, reason });
        }
        risks
    }

    /// Like [`Self::stop_risks`], for a member that is removed. Its vote is then no longer counted.
    pub fn removal_risks(&self, node: NodeId) -> Vec<Risk> {
        self.risks(node, |id, quorum| {
            if let Some(old) = self.lost_predecessor(quorum, node) {
                return Some(format!("it has not yet replaced node {old}, which had the same address"));
            }

            // The only replica is copied to another member before the removal.
            let is_copied = quorum.voters.len() == 1 && quorum.is_in_sync(node);
            quorum.lacking_majority(id, node, quorum.voters.len().saturating_sub(1)).filter(|_| !is_copied)
        })
    }

    /// Whether the stop of `node` would leave `shard` with fewer than `wanted` voters in sync. As for
    /// `min.insync.replicas`, a number above that of the voters means all of them.
    pub fn falls_below(&self, shard: ShardId, node: NodeId, wanted: usize) -> bool {
        self.shards.get(&shard).is_some_and(|quorum| {
            let in_sync = quorum.voters.keys().filter(|voter| quorum.is_in_sync(**voter)).count();
            quorum.is_in_sync(node) && in_sync <= wanted.min(quorum.voters.len())
        })
    }

    /// The voters of `shard` that have answered and have data, if they are a majority. They can then elect a leader,
    /// so the shard is not lost.
    pub fn running_majority(&self, shard: ShardId) -> Option<Vec<NodeId>> {
        let voters = &self.shards.get(&shard)?.voters;
        let running = voters.iter().filter(|(_, voter)| matches!(voter.answer, Some(ReplicaAnswer::Running { .. })));
        let running: Vec<_> = running.map(|(node, _)| *node).collect();
        (2 * running.len() > voters.len()).then_some(running)
    }

    /// The first data shard that `node` should have, and in which it is not yet a voter that is in sync.
    pub(crate) fn awaited_replica(&self, node: NodeId) -> Option<ShardId> {
        let is_awaited = |quorum: &Quorum| quorum.wanted.contains(&node) && !quorum.is_in_sync(node);
        self.data_shards().find(|(_, quorum)| is_awaited(quorum)).map(|(id, _)| id)
    }

    /// What `node` has said is wrong with its replica of `shard`.
    pub(crate) fn problem(&self, shard: ShardId, node: NodeId) -> Option<&str> {
        self.shards.get(&shard)?.voters.get(&node)?.problem()
    }

    /// The first data shard that continues without the replica of `node`, because that replica has a problem.
    pub(crate) fn failed_replica(&self, node: NodeId) -> Option<ShardId> {
        let has_failed = |voter: &Voter| !voter.is_recorded_in_sync && voter.problem().is_some();
        let is_failed =
            |quorum: &Quorum| quorum.wanted.contains(&node) && quorum.voters.get(&node).is_some_and(has_failed);
        self.data_shards().find(|(_, quorum)| is_failed(quorum)).map(|(id, _)| id)
    }

    /// The first data shard with fewer good replicas than the cluster has room for. A replica is good if it is in sync
    /// and its member stays.
    pub(crate) fn incomplete_shard(&self) -> Option<ShardId> {
        // A shard grows to three replicas only if three members stay. In a smaller cluster, one is enough.
        let expected = if self.staying.len() >= REPLICAS { REPLICAS } else { 1 };
        let good = |quorum: &Quorum| self.staying.iter().filter(|node| quorum.is_in_sync(**node)).count();
        self.data_shards().find(|(_, quorum)| good(quorum) < expected).map(|(id, _)| id)
    }

    /// A voter that is gone, and that `node` is about to replace. Only its successor shows that it will not return.
    /// If the successor were removed first, the lost voter would keep its vote.
    fn lost_predecessor(&self, quorum: &Quorum, node: NodeId) -> Option<NodeId> {
        let is_gone = |voter: &Voter| !matches!(voter.answer, Some(ReplicaAnswer::Running { .. }));
        let mut gone = quorum.voters.iter().filter(|(_, voter)| is_gone(voter)).map(|(old, _)| *old);
        gone.find(|old| self.successors.get(old) == Some(&node) && self.staying.contains(old))
    }

    fn risks(&self, node: NodeId, reason: impl Fn(ShardId, &Quorum) -> Option<String>) -> Vec<Risk> {
        let of_shard = |(id, quorum): (&ShardId, &Quorum)| Some(Risk { shard: *id, reason: reason(*id, quorum)? });
        let mut risks: Vec<_> = self.shards.iter().filter_map(of_shard).collect();

        if let Some(count) = self.sole_views.get(&node).map(|views| views.irreplaceable).filter(|count| *count > 0) {
            let reason = format!("no other member has finished building or copying {count} of the materialized views");
            risks.push(Risk { shard: MAIN, reason });
        }
        risks
    }

    fn data_shards(&self) -> impl Iterator<Item = (ShardId, &Quorum)> {
        self.shards.iter().filter(|(id, _)| **id != MAIN).map(|(id, quorum)| (*id, quorum))
    }
}

impl Quorum {
    /// `working` are the members that are in sync with shard 0.
    fn of_data_shard(info: &ShardInfo, required: Lsn, working: &BTreeSet<NodeId>) -> Self {
        let mut voters = BTreeMap::new();
        if let Some(report) = &info.report {
            for node in &report.voters {
                voters.insert(*node, Voter::recorded(report.in_sync.contains(node) && working.contains(node)));
            }
        }

        // While a new replica is being copied, the old voters are still in force. The voters count as changing only
        // from when all `wanted` replicas are reported as voters until the plan is completed (`is_moving` ends). A
        // shard that has not completed its first plan (`is_formed`) counts as changing too.
        let wanted: BTreeSet<_> = info.wanted.iter().map(|replica| replica.node).collect();
        let is_switching = is_moving(info) && wanted.iter().all(|node| voters.contains_key(node));
        let unlisted =
            replicas(info).map(|replica| replica.node).filter(|node| is_moving(info) && !voters.contains_key(node));
        let possible_voters = unlisted.map(|node| (node, working.contains(&node))).collect();
        Self { required, voters, wanted, possible_voters, is_changing: !info.is_formed || is_switching }
    }

    fn is_in_sync(&self, node: NodeId) -> bool {
        self.voters.get(&node).is_some_and(|voter| voter.fault(self.required).is_none())
    }

    /// Explains why the voters other than `node` that are in sync are not a majority of `voters`. `None` if they are.
    fn lacking_majority(&self, id: ShardId, node: NodeId, voters: usize) -> Option<String> {
        self.voters.get(&node)?;
        let others = || self.voters.iter().filter(|(other, _)| **other != node);
        let describe =
            |(other, voter): (&NodeId, &Voter)| Some(format!("node {other}: {}", voter.fault(self.required)?));
        let faults: Vec<_> = others().filter_map(describe).collect();

        let in_sync = others().count() - faults.len();
        let needed = voters / 2 + 1;
        let cause = match faults.is_empty() {
            true => "a shard needs three voters to continue without one".to_owned(),
            false => faults.join("; "),
        };
        (in_sync < needed)
            .then(|| format!("shard {id} would have {in_sync} of the {needed} voters in sync that it needs ({cause})"))
    }

    /// Explains why a shard with a moving replica could lose its majority without `node`. `None` if it cannot.
    ///
    /// During a move, the listed voters can be outdated at any moment. The shard's leader may still follow an earlier
    /// plan, and it can give a vote to a member that has just stopped. For example, member 1 has lost its disk while a
    /// replica moves from 3 to 4. The listed voters 1, 2 and 3 do not need 4, but they can become 1, 2 and 4. So of all
    /// members that can vote, only one may be missing.
    fn risk_of_move(&self, id: ShardId, node: NodeId) -> Option<String> {
        let mut is_usable = self.possible_voters.clone();
        is_usable.extend(self.voters.keys().map(|voter| (*voter, self.is_in_sync(*voter))));
        if self.possible_voters.is_empty() || is_usable.remove(&node).is_none() {
            return None;
        }

        let cause = match is_usable.iter().find(|(_, is_usable)| !**is_usable) {
            Some((other, _)) => format!("node {other} is not in sync"),
            None if self.wanted.len() < REPLICAS => "the shard will have fewer than three voters".to_owned(),
            None => return None,
        };
        Some(format!("a replica of shard {id} is moving, and {cause}"))
    }
}

impl Voter {
    fn recorded(is_recorded_in_sync: bool) -> Self {
        Self { is_recorded_in_sync, answer: None }
    }

    /// Why this voter does not count, if it does not.
    fn fault(&self, required: Lsn) -> Option<&str> {
        let is_behind = !self.is_recorded_in_sync || self.lags(required);
        self.problem().or(is_behind.then_some("not in sync"))
    }

    fn problem(&self) -> Option<&str> {
        match self.answer.as_ref()? {
            ReplicaAnswer::Absent(cause) => Some(cause),
            ReplicaAnswer::Running { problem, .. } => problem.as_deref(),
        }
    }

    fn lags(&self, required: Lsn) -> bool {
        matches!(self.answer, Some(ReplicaAnswer::Running { applied: Some(applied), problem: None }) if applied < required)
    }
}

/// Counts, for each member, the views of which only that member has a complete, running copy (`is_live`). Retention can
/// have removed the input of such a view. It then cannot be built again, so losing that copy would lose data.
fn sole_views(reports: &BTreeMap<NodeId, MemberReport>, roles: &MemberRoles) -> BTreeMap<NodeId, SoleViews> {
    let mut holders: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for (node, report) in reports.iter().filter(|(_, report)| report.in_sync && !report.is_disconnected) {
        for (name, _) in report.views.iter().filter(|(_, view)| view.is_live) {
            holders.entry(name).or_default().push(*node);
        }
    }

    let is_on_a_voter = |name: &str, presence: Presence| {
        let mut of_voters =
            reports.iter().filter(|(node, report)| report.in_sync && roles.role(**node) == NodeRole::Voter);
        of_voters.any(|(_, report)| report.views.get(name).is_some_and(|view| view.presence == presence))
    };

    let mut counts = BTreeMap::<NodeId, SoleViews>::new();
    for (name, nodes) in holders {
        let [node] = nodes[..] else { continue };
        let views = counts.entry(node).or_default();

        // The option `members` can place a view `Elsewhere` than on the voters. Its input is then kept, so it can be
        // built again. A *serving* member, which never votes, is needed only while the view is `Arriving` on a voter,
        // which copies it from there.
        if !is_on_a_voter(name, Presence::Elsewhere)
            && (roles.role(node) != NodeRole::Serving || is_on_a_voter(name, Presence::Arriving))
        {
            views.irreplaceable += 1;
        } else {
            views.replaceable += 1;
        }
    }
    counts
}

/// Counts the work that only one member is able to do. Members check whether they can do each work, and are then
/// `Able`, or `Avoided` if the checks have failed. A work counts only if another member is `Avoided`, because a member
/// without a result may be able too.
fn sole_work(abilities: &Abilities, roles: &MemberRoles) -> BTreeMap<(NodeId, WorkKind), usize> {
    let mut counts = BTreeMap::new();
    for (work, members) in abilities {
        let possible = || members.iter().filter(|(node, _)| work.kind.is_possible_for(roles.role(**node)));
        let able = Vec::from_iter(possible().filter(|(_, ability)| **ability == Ability::Able).map(|(node, _)| *node));

        if let [node] = able[..]
            && possible().any(|(_, ability)| *ability == Ability::Avoided)
        {
            *counts.entry((node, work.kind)).or_default() += 1;
        }
    }
    counts
}

#[cfg(test)]
mod tests;
