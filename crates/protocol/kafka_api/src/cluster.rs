//! The members of a shard as Kafka clients see them.
//!
//! Every member is a broker and every voter is a replica of every partition. The leader of the shard leads all
//! partitions, and is the controller and the coordinator of all groups and transactions.

use std::borrow::Cow;
use std::time::Duration;

use daybook_command::{MemberStatus, Role};
use daybook_shards::ShardHandle;
use daybook_types::NodeId;

use crate::broker::{Broker, Caller, Endpoint};
use crate::error_code::ErrorCode;
use crate::wire::messages::BrokerId;
use crate::wire::text;

/// A member remains a broker until it has been silent for this long, which covers an election and a restart.
const BROKER_SILENCE_MAX: Duration = Duration::from_secs(30);

/// The brokers at one moment.
pub(crate) struct Cluster {
    /// The members that clients can use. Never empty, because some clients do not recover from an empty list.
    pub brokers: Vec<Endpoint>,
    /// [`Endpoint::none`] during an election.
    pub leader: Endpoint,
    pub leader_epoch: i32,
    /// The leader first, so that tools regard it as the preferred one.
    pub replicas: Vec<BrokerId>,
    pub in_sync: Vec<BrokerId>,
}

impl Cluster {
    pub fn of(broker: &Broker) -> Self {
        let (shard, this) = (broker.shards.of_whole_request(), &broker.advertised);
        let mut cluster = Self {
            brokers: vec![this.clone()],
            leader: this.clone(),
            leader_epoch: shard.leader_epoch().0,
            replicas: vec![this.node],
            in_sync: vec![this.node],
        };
        if shard.is_replicated() {
            cluster.add_members(shard, this.node);
        }
        cluster
    }

    fn add_members(&mut self, shard: &ShardHandle, this: BrokerId) {
        let (members, infos) = (shard.members_with_health(), shard.member_infos());
        let is_in_sync = |member: &&MemberStatus| member.in_sync;
        let is_broker = |member: &&MemberStatus| member.silent_for.is_none_or(|silence| silence < BROKER_SILENCE_MAX);
        for info in members.iter().filter(is_broker).filter_map(|member| infos.get(member.id.node)) {
            let (node, rack) = (broker_id(info.node), info.rack.clone().map(text));
            if node == this {
                self.brokers[0].rack = rack;
            } else if let Some(listeners) = &info.listeners {
                let (host, port) = (text(listeners.kafka.host.clone()), listeners.kafka.port.into());
                self.brokers.push(Endpoint { node, host, port, rack });
            }
        }
        self.brokers.sort_by_key(|broker| broker.node);
        self.leader = Endpoint::none();
        if let Some((node, epoch)) = shard.established_leader()
            && let Some(leader) = self.brokers.iter().find(|broker| broker.node == broker_id(node))
        {
            (self.leader, self.leader_epoch) = (leader.clone(), epoch.0);
        }
        let voters = || members.iter().filter(|member| member.role == Role::Voter);
        self.replicas = voters().map(|member| broker_id(member.id.node)).collect();
        self.replicas.sort_by_key(|node| *node != self.leader.node);
        self.in_sync = voters().filter(is_in_sync).map(|member| broker_id(member.id.node)).collect();
    }

    /// Adapts the brokers of a Metadata response to the client. Several clients send requests to any listed broker and
    /// do not retry, so they get only those that are known to work. librdkafka retries.
    pub fn select_brokers(&mut self, broker: &Broker, caller: &Caller) {
        let shard = broker.shards.of_whole_request();
        if !shard.is_replicated() {
            return;
        }
        let (software, _) = caller.as_client().software;
        if software.contains("rdkafka") || software.starts_with("confluent-kafka") {
            return self.keep_lost_coordinators(shard);
        }
        for member in shard.members_with_health().iter().filter(|member| !member.in_sync) {
            let node = broker_id(member.id.node);
            if node != broker.advertised.node && node != self.leader.node {
                self.brokers.retain(|broker| broker.node != node);
            }
        }
    }

    /// Lists each voter that is down at the address of a follower, for librdkafka. It discards a broker that is missing
    /// from a response, but a transactional producer keeps waiting for it as group coordinator. The follower answers
    /// NOT_COORDINATOR, and adds nothing to the lists that an admin client collects from all brokers.
    fn keep_lost_coordinators(&mut self, shard: &ShardHandle) {
        let is_lost = |node: &&BrokerId| self.brokers.iter().all(|broker| broker.node != **node);
        let lost: Vec<_> = self.replicas.iter().filter(is_lost).copied().collect();
        let follows = |broker: &&Endpoint| broker.node != self.leader.node && self.in_sync.contains(&broker.node);
        if !lost.is_empty()
            && shard.inspect_transactions(|all| all.after(None).next().is_some())
            && let Some(follower) = self.brokers.iter().find(follows).cloned()
        {
            self.brokers.extend(lost.into_iter().map(|node| Endpoint { node, ..follower.clone() }));
        }
    }

    pub fn has_leader(&self) -> bool {
        self.leader.node.0 >= 0
    }

    /// The error of every partition in a metadata response.
    pub fn partition_error(&self) -> Option<ErrorCode> {
        (!self.has_leader()).then_some(ErrorCode::LeaderNotAvailable)
    }

    /// The follower from which a client in `rack` should fetch (KIP-392), unless the leader is in that rack too.
    pub fn replica_in(&self, rack: &str) -> Option<BrokerId> {
        let is_near = |broker: &Endpoint| broker.rack.as_deref() == Some(rack);
        let near = self.brokers.iter().find(|broker| is_near(broker) && self.in_sync.contains(&broker.node));
        near.filter(|_| !is_near(&self.leader)).map(|broker| broker.node)
    }

    /// Whether `assigned` names distinct replicas. The partition is stored on all replicas in any case.
    pub fn accepts_assignment(&self, assigned: &[BrokerId]) -> bool {
        !assigned.is_empty() && self.replicas.iter().filter(|node| assigned.contains(node)).count() == assigned.len()
    }

    /// For messages: `broker 1` or `brokers 1, 2, 3`.
    pub fn replicas_text(&self) -> String {
        let ids: Vec<_> = self.replicas.iter().map(|node| node.0.to_string()).collect();
        format!("{} {}", if ids.len() == 1 { "broker" } else { "brokers" }, ids.join(", "))
    }
}

pub(crate) fn broker_id(node: NodeId) -> BrokerId {
    BrokerId(node.0 as i32)
}

/// Refuses a request for which the state of a follower may be too old.
pub(crate) fn check_leads(shard: &ShardHandle) -> Result<(), ErrorCode> {
    if shard.follows() { Err(ErrorCode::NotLeaderOrFollower) } else { Ok(()) }
}

/// A handle that never forwards. A forwarded write could be applied after the client has retried it at the new leader, and
/// would then become part of the client's next transaction.
pub(crate) fn leading(shard: &ShardHandle) -> Cow<'_, ShardHandle> {
    if shard.is_replicated() { Cow::Owned(shard.fenced(shard.status().borrow().term)) } else { Cow::Borrowed(shard) }
}

/// The error code of a follower's empty list of groups or transactions. Without a leader, no broker has the real list.
pub(crate) fn empty_list_code(broker: &Broker) -> i16 {
    let cluster = Cluster::of(broker);
    let another_leads = cluster.has_leader() && cluster.leader.node != broker.advertised.node;
    crate::error_code::code((!another_leads).then_some(ErrorCode::CoordinatorLoadInProgress))
}
