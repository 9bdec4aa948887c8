//! Decides which members hold each data shard, and which of them leads it.
//!
//! A data shard should have three replicas, in different racks, and all members should have about the same number.
//! Given the present `Layout`, this file returns the next *plans* that come closer to that. Replacing lost replicas
//! comes first, and balancing last. It does no I/O: the leader of shard 0 passes what it knows, and proposes the
//! result.
//!
//! Invariants: a replica is planned only where it fits (`room`), and a shard without a working majority is left as it
//! is. A member receives one replica at a time, except for small ones that shards lack.
//!
//! A *data shard* is a Raft group with the records of some partitions, and shard 0 is the main log. A plan lists the
//! members that are `wanted` for a shard. The shard is `Forming` until its first plan is completed, and `Moving` until
//! a later one is. A *draining* member is being removed.

mod region;
mod room;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use daybook_command::{PlanShard, REPLICAS};
use daybook_types::{NodeId, ShardId};

use self::room::Purpose;

/// The members and the data shards. A node that is not listed was removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    pub hosts: BTreeMap<NodeId, Host>,
    pub shards: Vec<PlacedShard>,
}

/// A member, as a holder of replicas.
#[derive(Clone, Debug, Default)]
pub(crate) struct Host {
    pub rack: Option<String>,
    /// Its rack is preferred for leaders.
    pub prefers_to_lead: bool,
    /// In shard 0.
    pub is_voter: bool,
    /// It is in sync with shard 0, and has served clients.
    pub works: bool,
    /// It has been silent for so long that its replicas are replaced.
    pub is_lost: bool,
    pub is_draining: bool,
    pub is_disk_full: bool,
    /// `None` until the member has reported it.
    pub free_bytes: Option<u64>,
    /// What it has on its disk of each shard.
    pub stored_bytes: BTreeMap<ShardId, u64>,
    /// The shards whose move to this member was recently stopped.
    pub paused: BTreeSet<ShardId>,
}

#[derive(Clone, Debug)]
pub(crate) struct PlacedShard {
    pub id: ShardId,
    pub generation: u64,
    /// The preferred leader is first.
    pub wanted: Vec<NodeId>,
    pub voters: Vec<NodeId>,
    pub in_sync: Vec<NodeId>,
    pub phase: Phase,
    /// Its trouble has lasted too long: it does not form, or has a [`Layout::failed_replica`].
    pub is_overdue: bool,
    /// The size of a new replica. `None` until a voter has reported it.
    pub bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Forming,
    Moving,
    Settled,
}

impl Layout {
    /// Places a new shard, and adds it to the layout. `None` if too few members work.
    pub fn create(&mut self, id: ShardId) -> Option<PlanShard> {
        let wanted = self.first_nodes()?;
        let phase = Phase::Forming;
        let shard = PlacedShard {
            id,
            generation: 0,
            wanted,
            voters: vec![],
            in_sync: vec![],
            phase,
            is_overdue: false,
            bytes: Some(0),
        };

        let plan = shard.plan(shard.wanted.clone());
        self.shards.push(shard);
        Some(plan)
    }

    /// The next changes, which belong in one entry. Empty if there is nothing to do now.
    pub fn next_plans(&self) -> Vec<PlanShard> {
        let repairs = self.repairs();
        if !repairs.is_empty() {
            return repairs;
        }

        let first = |rule: fn(&Self, &PlacedShard) -> Option<Vec<NodeId>>| {
            self.changeable().find_map(|shard| {
                rule(self, shard).filter(|nodes| self.can_start(shard, nodes)).map(|nodes| shard.plan(nodes))
            })
        };
        let by_urgency = [Self::drop_failed, Self::drain, Self::spread_over_racks, Self::lead_in_preferred_rack];

        match self.found_again().or_else(|| by_urgency.into_iter().find_map(first)).or_else(|| self.even_replicas()) {
            Some(plan) => vec![plan],
            // Leaders are balanced last, and only while no working member is receiving a replica.
            None if self.hosts.keys().any(|node| self.works(*node) && self.is_receiving(*node)) => Vec::new(),
            None => self.hosts.keys().find_map(|node| self.pass_on_leadership(*node)).unwrap_or_default(),
        }
    }

    /// The only replica of a complete shard that is not in sync, if all their members work.
    pub fn failed_replica(&self, shard: &PlacedShard) -> Option<NodeId> {
        let behind: Vec<_> = shard.wanted.iter().copied().filter(|node| !shard.in_sync.contains(node)).collect();
        let [node] = behind[..] else { return None };
        self.is_complete(shard).then_some(node)
    }

    /// Plans a replica for all shards that lack one. A new member is ready only when it has them, so small ones do not
    /// wait for each other.
    fn repairs(&self) -> Vec<PlanShard> {
        let mut after = self.clone();
        let mut plans = Vec::new();
        for shard in self.changeable() {
            let repaired = after.replace_lost(shard).or_else(|| after.grow(shard));
            let is_busy = |node: &NodeId| !shard.voters.contains(node) && after.is_busy(*node);
            if let Some(nodes) = repaired.filter(|nodes| !nodes.is_empty() && !nodes.iter().any(is_busy)) {
                after.assume(shard.id, &nodes);
                plans.push(shard.plan(nodes));
            }
        }
        plans
    }

    /// Changes a plan in this layout only, so that further decisions count its replicas.
    fn assume(&mut self, id: ShardId, nodes: &[NodeId]) {
        self.shards.iter_mut().filter(|shard| shard.id == id).for_each(|shard| shard.wanted = nodes.to_vec());
    }

    /// In a cluster of fewer than three, only voters get replicas, so that the failure of a learner stops nothing.
    fn first_nodes(&self) -> Option<Vec<NodeId>> {
        let staying = || self.hosts.iter().filter(|(_, host)| !host.is_draining);
        let mut nodes = match staying().count() {
            REPLICAS.. => self.filled(Vec::new(), |node| self.accepts(node))?,
            _ => staying().filter(|(_, host)| host.is_voter).map(|(node, _)| *node).collect(),
        };

        nodes.sort_by_key(|node| (!self.prefers_to_lead(*node), self.leaders_on(*node)));
        (!nodes.is_empty()).then_some(nodes)
    }

    /// A shard has no data until it has formed, so it can start again on any members.
    fn found_again(&self) -> Option<PlanShard> {
        let shard = self.shards.iter().find(|shard| shard.phase == Phase::Forming && shard.is_overdue)?;
        let mut others = self.clone();
        others.shards.retain(|other| other.id != shard.id);
        Some(shard.plan(others.first_nodes()?))
    }

    /// Without a spare member, a lost voter stays, because it may return.
    fn replace_lost(&self, shard: &PlacedShard) -> Option<Vec<NodeId>> {
        let is_lost = |host: &Host| host.is_lost || (host.is_draining && !host.works);
        let lost = *shard.wanted.iter().find(|node| self.hosts.get(node).is_none_or(is_lost))?;
        self.replaced(shard, lost, Purpose::Repair)
            .or_else(|| (!shard.voters.contains(&lost)).then(|| shard.without(lost)))
    }

    /// Takes a replica that has been behind for too long out of the plan. The shard then grows again, with a new
    /// replica that can be on the same member.
    fn drop_failed(&self, shard: &PlacedShard) -> Option<Vec<NodeId>> {
        self.failed_replica(shard).filter(|_| shard.is_overdue).map(|node| shard.without(node))
    }

    fn grow(&self, shard: &PlacedShard) -> Option<Vec<NodeId>> {
        let is_short = shard.phase == Phase::Settled && shard.wanted.len() < REPLICAS;
        is_short.then(|| self.filled(shard.wanted.clone(), |node| self.takes(node, shard, Purpose::Repair)))?
    }

    /// The shard shrinks only if no other member remains that could take the replica later.
    fn drain(&self, shard: &PlacedShard) -> Option<Vec<NodeId>> {
        let leaving = *shard.wanted.iter().find(|node| self.hosts.get(node).is_none_or(|host| host.is_draining))?;
        match self.spares(shard).next() {
            Some(_) => self.replaced(shard, leaving, Purpose::Removal),
            None => Some(shard.without(leaving)),
        }
    }

    fn spread_over_racks(&self, shard: &PlacedShard) -> Option<Vec<NodeId>> {
        let mut sources = self.is_healthy(shard).then(|| shard.wanted.clone())?;
        sources.sort_by_key(|node| Reverse(self.replicas_on(*node)));

        let mut choices = sources.into_iter().filter_map(|source| self.replaced(shard, source, Purpose::Balance));
        choices.find(|nodes| self.rank_racks(nodes) > self.rank_racks(&shard.wanted))
    }

    fn lead_in_preferred_rack(&self, shard: &PlacedShard) -> Option<Vec<NodeId>> {
        let preferred = shard.wanted.iter().copied().find(|node| self.prefers_to_lead(*node))?;
        (self.is_healthy(shard) && !shard.prefers(preferred))
            .then(|| [vec![preferred], shard.without(preferred)].concat())
    }

    /// Moves a replica between the members whose counts differ most, if they differ by two or more.
    fn even_replicas(&self) -> Option<PlanShard> {
        let counts: BTreeMap<_, _> = self.hosts.keys().map(|node| (*node, self.replicas_on(*node))).collect();
        let mut moves = Vec::new();

        for shard in self.shards.iter().filter(|shard| self.is_healthy(shard)) {
            let targets: Vec<_> = self.targets(shard, Purpose::Balance).collect();
            for source in &shard.wanted {
                for target in targets.iter().copied().filter(|target| counts[target] + 1 < counts[source]) {
                    let nodes = shard.swapped(*source, target);
                    if self.rank_racks(&nodes) >= self.rank_racks(&shard.wanted) {
                        moves.push((
                            counts[source] - counts[&target],
                            self.can_start(shard, &nodes),
                            shard.plan(nodes),
                        ));
                    }
                }
            }
        }

        let (_, can_start, plan) = moves.into_iter().max_by_key(|(gap, can_start, _)| (*gap, *can_start))?;
        can_start.then_some(plan)
    }

    /// Finds the shortest chain of handovers from `source` to a member that leads at least two shards fewer. One
    /// handover is not always enough, because the two may have no shard in common.
    fn pass_on_leadership(&self, source: NodeId) -> Option<Vec<PlanShard>> {
        let mut reached = BTreeSet::from([source]);
        let mut chains = VecDeque::from([(source, Vec::new())]);

        while let Some((node, chain)) = chains.pop_front() {
            if self.leaders_on(node) + 1 < self.leaders_on(source) {
                return Some(chain);
            }
            for shard in self.shards.iter().filter(|shard| shard.prefers(node) && self.is_healthy(shard)) {
                let may_lead = |next: &NodeId| self.prefers_to_lead(*next) || !self.prefers_to_lead(node);
                for next in shard.wanted.iter().copied().filter(may_lead).filter(|next| reached.insert(*next)) {
                    let plan = shard.plan([vec![next], shard.without(next)].concat());
                    chains.push_back((next, chain.iter().cloned().chain([plan]).collect()));
                }
            }
        }
        None
    }

    /// Adds the best possible members to `nodes` until there are three. `None` if too few are possible.
    fn filled(&self, mut nodes: Vec<NodeId>, is_possible: impl Fn(NodeId) -> bool) -> Option<Vec<NodeId>> {
        while nodes.len() < REPLICAS {
            let targets = self.hosts.keys().copied().filter(|node| !nodes.contains(node) && is_possible(*node));
            let best = targets.min_by_key(|target| self.cost(&nodes, *target))?;
            nodes.push(best);
        }
        Some(nodes)
    }

    /// Prefers a voter that was about to leave, because it needs no copy.
    fn replaced(&self, shard: &PlacedShard, source: NodeId, purpose: Purpose) -> Option<Vec<NodeId>> {
        let others = shard.without(source);
        let cost = |target: &NodeId| (!shard.voters.contains(target), self.cost(&others, *target));
        Some(shard.swapped(source, self.targets(shard, purpose).min_by_key(cost)?))
    }

    fn targets(&self, shard: &PlacedShard, purpose: Purpose) -> impl Iterator<Item = NodeId> {
        self.spares(shard).filter(move |node| self.takes(*node, shard, purpose))
    }

    /// The members that stay and do not have the shard, whether or not they can take it now.
    fn spares(&self, shard: &PlacedShard) -> impl Iterator<Item = NodeId> {
        let staying = self.hosts.iter().filter(|(_, host)| !host.is_draining).map(|(node, _)| *node);
        staying.filter(move |node| !shard.wanted.contains(node))
    }

    /// Ranks `target` as a further holder beside `others`. Lower is better, and the first criterion matters most.
    fn cost(&self, others: &[NodeId], target: NodeId) -> (bool, bool, bool, usize) {
        let shares_rack = others.iter().any(|other| self.rack(*other) == self.rack(target));
        let lacks_leader = !others.iter().chain([&target]).any(|node| self.prefers_to_lead(*node));
        (self.is_nearly_full(target), lacks_leader, shares_rack, self.replicas_on(target))
    }

    /// Whether the plan `nodes` may begin now. A member that needs a copy for it must not be receiving another one.
    fn can_start(&self, shard: &PlacedShard, nodes: &[NodeId]) -> bool {
        let mut added = nodes.iter().filter(|node| !shard.wanted.contains(node) && !shard.voters.contains(node));
        !nodes.is_empty() && !added.any(|node| self.is_receiving(*node))
    }

    fn is_receiving(&self, node: NodeId) -> bool {
        self.changeable().any(|shard| shard.wanted.contains(&node) && !shard.voters.contains(&node))
    }

    /// The shards that have formed, and have a working majority.
    pub fn changeable(&self) -> impl Iterator<Item = &PlacedShard> {
        self.shards.iter().filter(|shard| {
            let working = shard.voters.iter().filter(|node| self.works(**node)).count();
            shard.phase != Phase::Forming && 2 * working > shard.voters.len()
        })
    }

    fn is_healthy(&self, shard: &PlacedShard) -> bool {
        self.is_complete(shard) && shard.wanted.iter().all(|node| shard.in_sync.contains(node))
    }

    /// Whether the shard has three replicas on members that work and stay, and no move is running. They need not be in
    /// sync.
    fn is_complete(&self, shard: &PlacedShard) -> bool {
        let stays = |node| self.hosts.get(node).is_some_and(|host| host.works && !host.is_draining);
        shard.phase == Phase::Settled && shard.wanted.len() == REPLICAS && shard.wanted.iter().all(stays)
    }

    fn works(&self, node: NodeId) -> bool {
        self.hosts.get(&node).is_some_and(|host| host.works)
    }

    fn accepts(&self, node: NodeId) -> bool {
        self.hosts.get(&node).is_some_and(|host| host.works && !host.is_draining && !host.is_disk_full)
    }

    /// Members without a rack count as sharing one.
    fn rack(&self, node: NodeId) -> Option<&str> {
        self.hosts.get(&node)?.rack.as_deref()
    }

    fn racks_of(&self, nodes: &[NodeId]) -> usize {
        nodes.iter().map(|node| self.rack(*node)).collect::<BTreeSet<_>>().len()
    }

    /// Ranks the racks of `nodes`. More racks are better, and so is one that is preferred for leaders.
    fn rank_racks(&self, nodes: &[NodeId]) -> (usize, bool) {
        (self.racks_of(nodes), nodes.iter().any(|node| self.prefers_to_lead(*node)))
    }

    fn prefers_to_lead(&self, node: NodeId) -> bool {
        self.hosts.get(&node).is_some_and(|host| host.prefers_to_lead)
    }

    fn replicas_on(&self, node: NodeId) -> usize {
        self.shards.iter().filter(|shard| shard.wanted.contains(&node)).count()
    }

    fn leaders_on(&self, node: NodeId) -> usize {
        self.shards.iter().filter(|shard| shard.prefers(node)).count()
    }
}

impl PlacedShard {
    fn plan(&self, nodes: Vec<NodeId>) -> PlanShard {
        PlanShard { shard: self.id, generation: self.generation, nodes }
    }

    fn prefers(&self, node: NodeId) -> bool {
        self.wanted.first() == Some(&node)
    }

    fn without(&self, node: NodeId) -> Vec<NodeId> {
        self.wanted.iter().copied().filter(|other| *other != node).collect()
    }

    fn swapped(&self, source: NodeId, target: NodeId) -> Vec<NodeId> {
        self.wanted.iter().map(|node| if *node == source { target } else { *node }).collect()
    }
}

#[cfg(test)]
mod tests;
