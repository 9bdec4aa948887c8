//! The map of the *data shards*, which are further Raft groups that each store the records of some partitions on three
//! members.
//!
//! For each, the main shard stores a *plan* with the members that should hold it, and the last report of its leader
//! with those that do. A replica's identity has an *incarnation*, which is new each time that a member gets the shard.
//!
//! Invariants: a shard is never removed. A node has at most one identity in a shard, and an identity that is no longer
//! listed never returns, so its replica can be deleted.
//!
//! The *main shard* is the Raft group of all members. A plan is *completed* when the leader of the shard reports that
//! its voters are the wanted ones. A *standby* is a member in a second region, with a replica of every shard but no
//! vote. A *switchover* makes that region the primary one. A shard is *abandoned* when an operator gives up its data.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{AbandonShard, MemberId, PlanShard, ReportShard, ShardRefusal};
use daybook_types::codec::Codec;
use daybook_types::{NodeId, NodeRole, ShardId, Term};

use crate::{Jobs, MemberRoles};

/// Data shards have the ids from 1 to this.
pub const DATA_SHARDS_MAX: u32 = 64;

/// The data shards of the cluster, and their replicas. Empty unless an operator has created data shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct ShardMap {
    pub shards: BTreeMap<ShardId, ShardInfo>,
    /// The members whose replicas must move.
    pub draining: BTreeSet<NodeId>,
    /// The shards that take no writes, as the leader of shard 0 has last seen them.
    #[codec(skip)]
    pub down: BTreeSet<ShardId>,
    #[codec(skip)]
    pub jobs: Jobs,
}

/// One data shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct ShardInfo {
    /// Counts its plans, from 1.
    pub generation: u64,
    /// The preferred leader is first.
    pub wanted: Vec<MemberId>,
    /// Replicas of earlier plans. They can be voters until the current plan is completed.
    pub leaving: Vec<MemberId>,
    /// The replicas of standbys, which have no vote. See [`ShardMap::assign_standbys`].
    #[codec(skip)]
    pub standbys: Vec<MemberId>,
    pub report: Option<ReportShard>,
    /// Whether a plan was ever completed. Until then the shard holds no data, and a new plan founds it again.
    pub is_formed: bool,
    /// It then has no replicas and no partitions.
    pub is_abandoned: bool,
}

impl ShardMap {
    /// The shards that are not abandoned. There is at least one, unless the map is empty.
    pub fn active(&self) -> impl Iterator<Item = (ShardId, &ShardInfo)> {
        self.shards.iter().filter(|(_, info)| !info.is_abandoned).map(|(id, info)| (*id, info))
    }

    /// The shards that can get new partitions.
    pub fn working(&self) -> impl Iterator<Item = ShardId> {
        self.active().map(|(id, _)| id).filter(|id| !self.down.contains(id))
    }

    /// The shard, unless it is abandoned.
    pub fn find(&self, shard: ShardId) -> Result<&ShardInfo, ShardRefusal> {
        self.shards.get(&shard).filter(|info| !info.is_abandoned).ok_or(ShardRefusal::Unknown)
    }

    /// Applies `PlanShard`. New replicas get the incarnations after `last_incarnation`.
    pub fn plan(&mut self, plan: &PlanShard, last_incarnation: &mut u32) -> Result<(), ShardRefusal> {
        let are_distinct = BTreeSet::from_iter(&plan.nodes).len() == plan.nodes.len();
        if !(1..=DATA_SHARDS_MAX).contains(&plan.shard.0) || plan.nodes.is_empty() || !are_distinct {
            return Err(ShardRefusal::Invalid);
        }
        let creates = plan.generation == 0 && !self.shards.contains_key(&plan.shard);
        if !creates && self.find(plan.shard)?.generation != plan.generation {
            return Err(ShardRefusal::Stale);
        }

        let info = self.shards.entry(plan.shard).or_default();
        if !info.is_formed {
            *info = ShardInfo::default();
        }

        info.generation = plan.generation + 1;
        info.leaving.append(&mut info.wanted);
        for &node in &plan.nodes {
            let kept = info.leaving.extract_if(.., |replica| replica.node == node).next();
            let kept = kept.or_else(|| info.standbys.extract_if(.., |replica| replica.node == node).next());
            info.wanted.push(kept.unwrap_or_else(|| new_replica(node, last_incarnation)));
        }
        Ok(())
    }

    /// Gives every standby a replica of every shard that has formed. Call it after each change of the members or of the
    /// map, with the map from `before` that change.
    ///
    /// When the primary region changes, no replica is copied again. The former standbys keep theirs until the shard has
    /// moved, and the former voters keep theirs as standbys.
    pub fn assign_standbys(&mut self, before: &Self, roles: &MemberRoles, last_incarnation: &mut u32) {
        let is_standby = |replica: &MemberId| roles.role(replica.node) == NodeRole::Standby;

        for (id, info) in self.shards.iter_mut().filter(|(_, info)| info.is_formed) {
            let changes_region = info.wanted.iter().chain(&info.leaving).any(is_standby);
            info.standbys
                .retain(|replica| is_standby(replica) || (changes_region && roles.profile(replica.node).is_some()));

            // A recovery raises the generation. The logs of the replicas that it drops may differ from the new one.
            let earlier = before.shards.get(id).filter(|earlier| earlier.generation == info.generation);
            for node in roles.nodes_with(NodeRole::Standby) {
                if info.replica_on(node).is_none() {
                    let kept = earlier.and_then(|earlier| earlier.replica_on(node));
                    info.standbys.push(kept.unwrap_or_else(|| new_replica(node, last_incarnation)));
                }
            }

            // If a switchover is undone, its plan can still be completed. The next plan needs the replicas that have left.
            for left in earlier.filter(|_| changes_region).iter().flat_map(|earlier| &earlier.leaving) {
                if info.replica_on(left.node).is_none() && roles.profile(left.node).is_some() {
                    info.standbys.push(*left);
                }
            }
        }
    }

    /// Applies `ReportShard`.
    pub fn report(&mut self, report: &ReportShard) -> Result<(), ShardRefusal> {
        let mut info = self.find(report.shard)?.clone();
        let (term, completed) = info.report.as_ref().map_or((Term(0), 0), |last| (last.term, last.completed));
        let is_wanted = info.wanted.contains(&report.leader);
        let completes = report.completed == info.generation;
        if report.term < term || !(is_wanted || info.leaving.contains(&report.leader)) {
            return Err(ShardRefusal::Stale);
        }
        if report.completed > info.generation || (completes && !is_wanted) {
            return Err(ShardRefusal::Invalid);
        }

        info.report = Some(ReportShard { completed: completed.max(report.completed), ..report.clone() });
        if completes {
            info.leaving.clear();
            info.is_formed = true;
        }
        self.shards.insert(report.shard, info);
        Ok(())
    }

    /// Applies `AbandonShard`. The caller must move the partitions.
    pub fn abandon(&mut self, AbandonShard { shard, successor }: AbandonShard) -> Result<(), ShardRefusal> {
        let generation = self.find(shard)?.generation + 1;
        if shard == successor || self.find(successor).is_err() {
            return Err(ShardRefusal::Invalid);
        }

        self.shards.insert(shard, ShardInfo { generation, is_abandoned: true, ..ShardInfo::default() });
        Ok(())
    }

    /// Calls [`Self::keep_only`] after a restore, when the other members no longer exist.
    pub fn adopt(&mut self, shard: ShardId, member: MemberId, term: Term) {
        self.keep_only(shard, member, term);
        self.draining.clear();
        self.down.clear();
        self.jobs.by_id.clear();
    }

    /// Makes `member` the only replica of a shard, and its leader in `term`.
    pub fn keep_only(&mut self, shard: ShardId, member: MemberId, term: Term) {
        let generation = self.shards.get(&shard).map_or(0, |info| info.generation) + 1;
        let nodes = vec![member.node];
        let report = Some(ReportShard {
            shard,
            term,
            leader: member,
            voters: nodes.clone(),
            in_sync: nodes,
            completed: generation,
        });

        self.shards.insert(
            shard,
            ShardInfo { generation, wanted: vec![member], report, is_formed: true, ..ShardInfo::default() },
        );
    }
}

impl ShardInfo {
    /// The replicas that must not be deleted, including those of standbys.
    pub fn all_replicas(&self) -> impl Iterator<Item = MemberId> {
        self.wanted.iter().chain(&self.leaving).chain(&self.standbys).copied()
    }

    /// The identity that `node` has in this shard, if any.
    pub fn replica_on(&self, node: NodeId) -> Option<MemberId> {
        self.all_replicas().find(|replica| replica.node == node)
    }

    /// The term for leader epochs. It is 0 until the shard is formed, so that it never decreases.
    pub fn term(&self) -> Term {
        self.report.as_ref().filter(|_| self.is_formed).map_or(Term(0), |report| report.term)
    }
}

fn new_replica(node: NodeId, last_incarnation: &mut u32) -> MemberId {
    *last_incarnation = last_incarnation.wrapping_add(1);
    MemberId { node, incarnation: *last_incarnation }
}
