//! The service that changes the members: admission, promotion, replacement, removal, leadership and the rules version.
//!
//! A member is added to the replicated list before consensus learns of it. It loses its vote before it is removed from
//! that list, because it stops as soon as it sees the removal. Between these two steps it is *draining*: its data shards
//! move to other members. Every step can be repeated by the next leader.
//!
//! A new member is a *learner* until it gets a vote. *Serving* members and the *standbys* in another region stay
//! learners. An *incarnation* is a number that identifies a member's data directory, and is 0 for the founder. The
//! *rules version* selects the behavior with which all members apply the log, so it is raised only when all support it.
//!
//! There are two lists of members. `member_infos` is the replicated list, which commands in the main log change.
//! `members` is the membership of Raft, which `control` changes. A *data shard* is a further Raft group with the
//! records of some partitions. `choose_voters` computes a `Plan`: the new set of voters, and perhaps a member to
//! remove.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::{
    DEFAULT_REGION, DrainMember, Member, MemberId, MemberInfo, MemberProfile, MemberStatus, PutMember, RemoveMember,
    Role, UpgradeRules,
};
use daybook_handle::{Service, ShardHandle, StopSignal};
use daybook_shard::ShardControl;
use daybook_types::{NodeId, NodeRole, RulesVersion};
use tokio::sync::{Mutex, watch};

use crate::balance::{check_room, create_shards};
use crate::change::ChangeError::{self, Refused, Retry};
use crate::change::{Change, RETRY_PAUSE, Refusal};
use crate::choose_voters::{self, Plan};
use crate::jobs::cancel;
use crate::member_file::MemberFile;
use crate::preferred_leader::{PreferredLeader, preferred_successor};
use crate::replicas::replicas;
use crate::switchover::{move_votes, switching_shards};

/// Voters and learners together. The leader sends the whole log to each.
const MEMBERS_MAX: usize = 16;

#[derive(Clone)]
pub struct MembershipService {
    /// This member.
    pub member: Member,
    pub info: watch::Receiver<MemberInfo>,
    pub file: Arc<MemberFile>,
    pub control: ShardControl,
    /// A voter that is silent for this long loses its vote to a learner.
    pub replace_after: Duration,
}

/// The service in one term.
pub struct Leader {
    local: MembershipService,
    /// Fenced to the term.
    shard: ShardHandle,
    /// Held during a change, because each is planned from the result of the previous one.
    changing: Mutex<()>,
}

impl Service for MembershipService {
    const NAME: &'static str = "membership";
    type Api = Arc<Leader>;

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> (Self::Api, impl Future<Output = ()> + Send + 'static) {
        let leader = Arc::new(Leader { local: self.clone(), shard, changing: Mutex::new(()) });
        (Arc::clone(&leader), stop.cancel(leader.maintain(self.replace_after)))
    }
}

impl Leader {
    /// Carries out a change, after any that is running. Returns the node that it concerns, or this node if it concerns
    /// the whole cluster.
    pub async fn change(&self, change: Change) -> Result<NodeId, ChangeError> {
        let _changing = self.changing.lock().await;
        match change {
            Change::Join { info, address } => self.admit(info, &address).await,
            Change::Update { info, address } => self.register(info, &address).await,
            Change::Remove(node) => self.remove(node).await.map(|()| node),
            Change::Lead(node) => self.transfer(node).await.map(|()| node),
            Change::Upgrade => self.upgrade().await.map(|()| self.local.member.id.node),
            Change::Shards(count) => create_shards(&self.shard, count).await.map(|()| self.local.member.id.node),
            Change::Switchover(switchover) => switchover.begin(&self.shard).await.map(|()| self.local.member.id.node),
            Change::Cancel(job) => cancel(&self.shard, job).await.map(|()| self.local.member.id.node),
        }
    }

    async fn maintain(self: Arc<Self>, replace_after: Duration) {
        let mut status = self.shard.status();
        let mut preferred = PreferredLeader::default();
        loop {
            if let Some(successor) = preferred.due(&self.shard)
                && let Err(error) = self.change(Change::Lead(successor)).await
            {
                tracing::info!(%error, "cannot hand over to the rack that is preferred for leaders");
            }
            if let Err(error) = self.maintain_once(replace_after).await {
                tracing::warn!(%error, "cannot change the members yet");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    /// Makes at most one change that is due. It first completes the changes that have begun, because the new ones are
    /// planned from their result.
    async fn maintain_once(&self, replace_after: Duration) -> Result<(), ChangeError> {
        let _changing = self.changing.lock().await;
        let status = self.shard.status().borrow().clone();
        let infos = self.shard.member_infos();
        if status.changing_members {
            return Ok(());
        }
        if let Some(removed) = status.members.iter().find(|member| infos.is_removed(member.id.node)) {
            return Ok(self.local.control.remove(removed.id).await?);
        }
        // A *switchover* is moving the cluster to the region of its standbys, which get the votes.
        if switching_shards(&self.shard).contains(&self.shard.id()) {
            return move_votes(&self.shard, &self.local.control, self.local.member.id).await;
        }

        // Removes a serving member or a standby at whose address a newer member answers, because its data directory is
        // gone. Lost voters are left to `choose_voters::automatic` below.
        let mut never_voting = status
            .members
            .iter()
            .filter(|member| member.role == Role::Learner && infos.roles().role(member.id.node) != NodeRole::Voter);
        if let Some(old) = never_voting
            .find(|old| choose_voters::is_superseded(&status.members, old) && !self.holds_replicas(old.id.node))
        {
            return self.remove(old.id.node).await;
        }

        // A member that has never served clients may still fail to start, for example on a port that is taken.
        let mut members = self.staying_members();
        members.iter_mut().filter(|member| member.role == Role::Learner).for_each(|learner| {
            learner.in_sync &= infos.get(learner.id.node).is_some_and(|info| info.listeners.is_some());
        });
        let racks = self.racks();
        let leader = self.local.member.id;
        match choose_voters::automatic(&members, &racks, replace_after)
            .or_else(|| choose_voters::spread(&members, &racks, leader))
        {
            Some(plan) => self.carry_out(plan).await,
            None => self.remove_drained().await,
        }
    }

    async fn remove_drained(&self) -> Result<(), ChangeError> {
        let map = self.shard.shard_map().borrow().clone();
        match map.draining.iter().find(|node| !self.holds_replicas(**node)) {
            Some(node) => self.remove(*node).await,
            None => Ok(()),
        }
    }

    fn holds_replicas(&self, node: NodeId) -> bool {
        self.shard.shard_map().borrow().shards.values().flat_map(replicas).any(|replica| replica.node == node)
    }

    /// Omits the learners that must not get a vote: serving members, standbys, and those that are draining.
    fn staying_members(&self) -> Vec<MemberStatus> {
        let mut members = self.shard.members();
        let map = self.shard.shard_map().borrow().clone();
        choose_voters::retain_eligible(&mut members, &self.shard.member_roles(), &map);
        members
    }

    fn racks(&self) -> choose_voters::Racks {
        let infos = self.shard.member_infos();
        self.shard
            .members()
            .iter()
            .filter_map(|member| Some((member.id, infos.get(member.id.node)?.rack.clone()?)))
            .collect()
    }

    /// Changes the voters. A member that still has replicas of data shards only begins to drain here, and
    /// `remove_drained` removes it later.
    async fn carry_out(&self, Plan { voters, remove }: Plan) -> Result<(), ChangeError> {
        let map = self.shard.shard_map().borrow().clone();
        if let Some(member) = remove.filter(|member| !map.shards.is_empty() && !map.draining.contains(&member.node)) {
            self.shard.propose(DrainMember { node: member.node }).await?;
            tracing::info!(node = member.node.0, "moving the data shards of a member before its removal");
        }

        if voters != choose_voters::voters(&self.shard.members()) {
            let nodes: Vec<_> = voters.iter().map(|voter| voter.node.0).collect();
            self.local.control.set_voters(voters).await?;
            tracing::info!(?nodes, "changed the voters");
        }

        if let Some(member) = remove.filter(|member| !self.holds_replicas(member.node)) {
            self.shard.propose(RemoveMember { node: member.node }).await?;
            self.local.control.remove(member).await?;
            tracing::info!(node = member.node.0, "removed a member");
        }
        Ok(())
    }

    async fn admit(&self, mut info: MemberInfo, address: &str) -> Result<NodeId, ChangeError> {
        if info.rules_max < self.shard.rules() {
            return Err(Refused(Refusal::OldProgram { rules: self.shard.rules(), program: info.version }));
        }
        if is_loopback(address) && !is_loopback(&self.local.member.address) {
            return Err(Refused(Refusal::Loopback { address: address.to_owned() }));
        }
        if info.incarnation == 0 {
            return Err(Refused(Refusal::ReservedIncarnation));
        }

        self.local.file.update(|file| file.in_cluster = true).map_err(|error| Retry(error.to_string()))?;
        // A node that has run alone is not in the replicated list yet, so it adds itself before the first other member.
        if self.shard.member_infos().is_empty() {
            let founder = self.local.info.borrow().clone();
            self.put(founder).await?;
        }

        let infos = self.shard.member_infos();
        check_region(&info.profile, &Vec::from_iter(infos.iter())).map_err(Refused)?;
        // A node that repeats its request, and has never opened its listeners, gets the same id again.
        info.node = match infos.iter().find(|known| known.incarnation == info.incarnation && known.listeners.is_none())
        {
            Some(retried) => retried.node,
            None if infos.iter().count() >= MEMBERS_MAX => {
                return Err(Refused(Refusal::Full { members: MEMBERS_MAX }));
            }
            None => infos.next_node(),
        };
        if i32::try_from(info.node.0).is_err() {
            return Err(Refused(Refusal::NodeIdTooLarge { node: info.node }));
        }
        self.register(info, address).await
    }

    /// Writes only what has changed.
    async fn register(&self, info: MemberInfo, address: &str) -> Result<NodeId, ChangeError> {
        let id = MemberId { node: info.node, incarnation: info.incarnation };
        self.put(info).await?;
        if !self.shard.members().iter().any(|member| member.id == id && *member.address == *address) {
            self.local.control.add_learner(Member { id, address: address.into() }).await?;
            tracing::info!(node = id.node.0, address, "registered a member");
        }
        Ok(id.node)
    }

    async fn put(&self, mut info: MemberInfo) -> Result<(), ChangeError> {
        let infos = self.shard.member_infos();
        let known = infos.get(info.node);
        infos.check(&info).map_err(|refusal| Refused(Refusal::Reported(refusal.to_string())))?;

        // A member that is starting has not opened its listeners yet.
        info.listeners = info.listeners.or_else(|| known?.listeners.clone());
        if known != Some(&info) {
            self.shard
                .propose(PutMember(info))
                .await?
                .map_err(|refusal| Refused(Refusal::Reported(refusal.to_string())))?;
        }
        Ok(())
    }

    async fn remove(&self, node: NodeId) -> Result<(), ChangeError> {
        let members = self.shard.members();
        let infos = self.shard.member_infos();
        let Some(member) = members.iter().find(|member| member.id.node == node) else {
            // An earlier attempt has succeeded, or the node's admission was interrupted.
            return match node < infos.next_node() {
                true => Ok(self.shard.propose(RemoveMember { node }).await?),
                false => Err(Refused(Refusal::NotMember { node })),
            };
        };
        let members = self.staying_members();
        if members.iter().all(|other| other.id == member.id) {
            return Err(Refused(Refusal::OnlyMember { node }));
        }
        check_room(&self.shard, node)?;

        // A new leader may not have heard from all voters yet.
        let plan = choose_voters::removal(&members, &self.racks(), member.id).ok_or_else(|| {
            Retry(format!("without node {node}, no majority of the voters would be in sync; add a member, or remove the unreachable one first"))
        })?;
        if member.id != self.local.member.id {
            return self.carry_out(plan).await;
        }

        // The leader does not remove itself. It hands over, if necessary to a new voter, and the client repeats the
        // request.
        if choose_voters::voters(&members).len() == 1 {
            self.local.control.set_voters(plan.voters.into_iter().chain([member.id]).collect()).await?;
        }
        self.local.control.transfer_leadership(None).await?;
        Err(Retry(format!("node {node} was the leader and has handed over")))
    }

    async fn transfer(&self, node: NodeId) -> Result<(), ChangeError> {
        let member = self
            .shard
            .members()
            .into_iter()
            .find(|member| member.id.node == node)
            .ok_or(Refused(Refusal::NotMember { node }))?;
        let roles = self.shard.member_roles();
        match member.role {
            _ if member.id == self.local.member.id => Ok(()),
            Role::Learner => Err(Refused(Refusal::Learner { node })),
            Role::Voter
                if !roles.prefers_to_lead(node)
                    && (roles.prefers_to_lead(self.shard.node()) || preferred_successor(&self.shard).is_some()) =>
            {
                Err(Refused(Refusal::OtherRack { node }))
            }
            Role::Voter if !member.in_sync => Err(Retry(format!("node {node} is unreachable or has not caught up"))),
            Role::Voter => Ok(self.local.control.transfer_leadership(Some(member.id)).await?),
        }
    }

    async fn upgrade(&self) -> Result<(), ChangeError> {
        let current = self.shard.rules();
        let version =
            rules_of_all(&Vec::from_iter(self.shard.member_infos().iter())).map_err(Refused)?.unwrap_or(current);

        if current < version {
            self.shard
                .propose(UpgradeRules { version })
                .await?
                .map_err(|refusal| Refused(Refusal::Reported(refusal.to_string())))?;
            tracing::info!(from = %current, to = %version, "upgraded the apply rules");
        }
        Ok(())
    }
}

/// The newest rules that a member supports, or `None` without members. Fails if another member does not support them yet.
fn rules_of_all(members: &[&MemberInfo]) -> Result<Option<RulesVersion>, Refusal> {
    let Some(rules) = members.iter().map(|member| member.rules_max).max() else { return Ok(None) };
    match members.iter().find(|member| member.rules_max < rules) {
        Some(old) => Err(Refusal::OldMember { node: old.node, program: old.version.clone(), rules }),
        None => Ok(Some(rules)),
    }
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse().is_ok_and(|address: std::net::SocketAddr| address.ip().is_loopback())
}

/// Refuses a node that names no region if the members do. It would silently get no vote, and serve stale reads.
///
/// A lost region can return with its old settings after all its members were removed, which includes the founder.
fn check_region(joining: &MemberProfile, members: &[&MemberInfo]) -> Result<(), Refusal> {
    let regions = BTreeSet::from_iter(members.iter().map(|member| member.profile.region.as_str()));
    let has_founder = members.iter().any(|member| member.incarnation == 0);
    let may_be_returning = !has_founder && !joining.is_serving;
    if joining.region != DEFAULT_REGION || regions.contains(DEFAULT_REGION) || may_be_returning {
        return Ok(());
    }
    Err(Refusal::NoRegion { regions: Vec::from_iter(regions).join(", ") })
}

#[cfg(test)]
mod tests;
