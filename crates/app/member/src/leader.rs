//! The service that changes the members: admission, promotion, replacement, removal, leadership and the rules version.
//!
//! A member is added to the replicated list before consensus learns of it. It loses its vote before it is removed from
//! that list, because it stops as soon as it sees the removal. Every step can be repeated by the next leader.

use std::sync::Arc;
use std::time::Duration;

use daybook_codec::Reader;
use daybook_command::{Member, MemberId, MemberInfo, PutMember, RemoveMember, Role, UpgradeRules};
use daybook_peer::wire::{Changed, Registration, change};
use daybook_shards::{Service, ShardHandle, StopSignal};
use daybook_types::NodeId;
use tokio::sync::Mutex;

use crate::change::ChangeError::{self, Refused, Retry};
use crate::change::RETRY_PAUSE;
use crate::cluster::Local;
use crate::plan::{self, Plan};

/// Voters and learners together. The leader sends the whole log to each.
const MEMBERS_MAX: usize = 16;
const ADDRESS_BYTES_MAX: usize = 300;

pub(crate) struct MembershipService {
    pub local: Arc<Local>,
    pub replace_after: Duration,
}

/// The service in one term.
pub(crate) struct Leader {
    local: Arc<Local>,
    /// Fenced to the term.
    shard: ShardHandle,
    /// Held during a change, because each is planned from the result of the previous one.
    changing: Mutex<()>,
}

impl Service for MembershipService {
    const NAME: &'static str = "membership";
    type Api = Arc<Leader>;

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> (Self::Api, impl Future<Output = ()> + Send + 'static) {
        let leader = Arc::new(Leader { local: Arc::clone(&self.local), shard, changing: Mutex::new(()) });
        (Arc::clone(&leader), stop.cancel(leader.maintain(self.replace_after)))
    }
}

impl Leader {
    pub async fn change(&self, change: change::Kind) -> Result<Changed, ChangeError> {
        let _changing = self.changing.lock().await;
        let node = match change {
            change::Kind::Join(registration) => self.admit(registration).await?,
            change::Kind::Update(registration) => self.register(decode(&registration)?, &registration.address).await?,
            change::Kind::Remove(node) => self.remove(NodeId(node)).await.map(|()| NodeId(node))?,
            change::Kind::Lead(node) => self.transfer(NodeId(node)).await.map(|()| NodeId(node))?,
            change::Kind::Upgrade(_) => self.upgrade().await.map(|()| self.local.member.id.node)?,
        };
        let cluster_id = self.local.network.credentials().cluster_id.clone();
        Ok(Changed { node: node.0, rules: self.shard.rules().0, cluster_id, secret: None })
    }

    async fn maintain(self: Arc<Self>, replace_after: Duration) {
        let mut status = self.shard.status();
        loop {
            if let Err(error) = self.maintain_once(replace_after).await {
                tracing::warn!(%error, "cannot change the members yet");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    async fn maintain_once(&self, replace_after: Duration) -> Result<(), ChangeError> {
        let _changing = self.changing.lock().await;
        let (status, infos) = (self.shard.status().borrow().clone(), self.shard.member_infos());
        if status.changing_members {
            return Ok(());
        }
        if let Some(removed) = status.members.iter().find(|member| infos.is_removed(member.id.node)) {
            return Ok(self.local.control.remove(removed.id).await?);
        }
        // A member that has never served clients may still fail to start, for example on a port that is taken.
        let mut members = status.members;
        members.iter_mut().filter(|member| member.role == Role::Learner).for_each(|learner| {
            learner.in_sync &= infos.get(learner.id.node).is_some_and(|info| info.listeners.is_some());
        });
        let (racks, leader) = (self.racks(), self.local.member.id);
        match plan::automatic(&members, &racks, replace_after).or_else(|| plan::spread(&members, &racks, leader)) {
            Some(plan) => self.carry_out(plan).await,
            None => Ok(()),
        }
    }

    fn racks(&self) -> plan::Racks {
        let infos = self.shard.member_infos();
        self.shard
            .members()
            .iter()
            .filter_map(|member| Some((member.id, infos.get(member.id.node)?.rack.clone()?)))
            .collect()
    }

    async fn carry_out(&self, Plan { voters, remove }: Plan) -> Result<(), ChangeError> {
        if voters != plan::voters(&self.shard.members()) {
            let nodes: Vec<_> = voters.iter().map(|voter| voter.node.0).collect();
            self.local.control.set_voters(voters).await?;
            tracing::info!(?nodes, "changed the voters");
        }
        if let Some(member) = remove {
            self.shard.propose(RemoveMember { node: member.node }).await?;
            self.local.control.remove(member).await?;
            tracing::info!(node = member.node.0, "removed a member");
        }
        Ok(())
    }

    async fn admit(&self, registration: Registration) -> Result<NodeId, ChangeError> {
        let (mut info, address) = (decode(&registration)?, &registration.address);
        if info.rules_max < self.shard.rules() {
            let (version, rules) = (&info.version, self.shard.rules());
            return Err(Refused(format!(
                "the cluster uses version {rules} of the apply rules, which Daybook {version} does not support; upgrade it"
            )));
        }
        if is_loopback(address) && !is_loopback(&self.local.member.address) {
            return Err(Refused(format!(
                "other machines cannot reach {address}; set --cluster, --kafka, --http and --sql to an address of this machine"
            )));
        }
        if info.incarnation == 0 {
            return Err(Refused("incarnation 0 is reserved for the first member".to_owned()));
        }
        self.local.file.update(|file| file.in_cluster = true).map_err(|error| Retry(error.to_string()))?;
        if self.shard.member_infos().is_empty() {
            self.put(self.local.info()).await?;
        }
        let infos = self.shard.member_infos();
        info.node = match infos.iter().find(|known| known.incarnation == info.incarnation && known.listeners.is_none())
        {
            Some(retried) => retried.node,
            None if infos.iter().count() >= MEMBERS_MAX => {
                return Err(Refused(format!(
                    "the cluster has {MEMBERS_MAX} members, which is the maximum; remove one first"
                )));
            }
            None => infos.next_node(),
        };
        if i32::try_from(info.node.0).is_err() {
            return Err(Refused(format!("the next node id, {}, is too large for a Kafka broker id", info.node)));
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
        // A member that is starting has not opened its listeners yet.
        info.listeners = info.listeners.or_else(|| known?.listeners.clone());
        if known != Some(&info) {
            self.shard.propose(PutMember(info)).await?.map_err(|refusal| Refused(refusal.to_string()))?;
        }
        Ok(())
    }

    async fn remove(&self, node: NodeId) -> Result<(), ChangeError> {
        let (members, infos) = (self.shard.members(), self.shard.member_infos());
        let Some(member) = members.iter().find(|member| member.id.node == node) else {
            // An earlier attempt has succeeded, or the node's admission was interrupted.
            return match node < infos.next_node() {
                true => Ok(self.shard.propose(RemoveMember { node }).await?),
                false => Err(unknown(node)),
            };
        };
        if members.len() == 1 {
            return Err(Refused(format!("node {node} is the only member")));
        }
        // A new leader may not have heard from all voters yet.
        let plan = plan::removal(&members, &self.racks(), member.id).ok_or_else(|| {
            Retry(format!("without node {node}, no majority of the voters would be in sync; add a member, or remove the unreachable one first"))
        })?;
        if member.id != self.local.member.id {
            return self.carry_out(plan).await;
        }
        if plan::voters(&members).len() == 1 {
            self.local.control.set_voters(plan.voters.into_iter().chain([member.id]).collect()).await?;
        }
        self.local.control.transfer_leadership(None).await?;
        Err(Retry(format!("node {node} was the leader and has handed over")))
    }

    async fn transfer(&self, node: NodeId) -> Result<(), ChangeError> {
        let member =
            self.shard.members().into_iter().find(|member| member.id.node == node).ok_or_else(|| unknown(node))?;
        match member.role {
            _ if member.id == self.local.member.id => Ok(()),
            Role::Learner => Err(Refused(format!("node {node} is a learner; only a voter can lead"))),
            Role::Voter if !member.in_sync => Err(Retry(format!("node {node} is unreachable or has not caught up"))),
            Role::Voter => Ok(self.local.control.transfer_leadership(Some(member.id)).await?),
        }
    }

    async fn upgrade(&self) -> Result<(), ChangeError> {
        let (infos, current) = (self.shard.member_infos(), self.shard.rules());
        let version = infos.iter().map(|info| info.rules_max).max().unwrap_or(current);
        if let Some(MemberInfo { node, version: program, .. }) = infos.iter().find(|info| info.rules_max < version) {
            return Err(Refused(format!(
                "node {node} runs Daybook {program}, which does not support version {version} of the apply rules; upgrade or remove it first"
            )));
        }
        if current < version {
            self.shard.propose(UpgradeRules { version }).await?.map_err(|refusal| Refused(refusal.to_string()))?;
            tracing::info!(from = %current, to = %version, "upgraded the apply rules");
        }
        Ok(())
    }
}

fn decode(registration: &Registration) -> Result<MemberInfo, ChangeError> {
    let info = MemberInfo::read(&mut Reader::new(registration.info.clone())).ok();
    info.filter(|_| (1..=ADDRESS_BYTES_MAX).contains(&registration.address.len()))
        .ok_or_else(|| Refused("the registration of the member is malformed".to_owned()))
}

fn unknown(node: NodeId) -> ChangeError {
    Refused(format!("node {node} is not a member; `daybook cluster status` lists the members"))
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse().is_ok_and(|address: std::net::SocketAddr| address.ip().is_loopback())
}
