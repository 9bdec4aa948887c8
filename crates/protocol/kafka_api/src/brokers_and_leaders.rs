//! Presents the cluster to Kafka clients: which brokers exist, and which of them leads and stores each partition.
//! Metadata responses use this, and so do the handlers that must refuse a request because another member leads.
//!
//! Every member is a broker. The leader of the main shard is the controller and the coordinator of all groups and
//! transactions. A partition has the leader and the voters of its data shard if it is spread, and otherwise those of the
//! main shard.
//!
//! Other members do not list a serving member or a standby, because a producer asks any listed broker for its id and for
//! metadata, and would wait for a slow one. A standby that has lost the primary region
//! describes a cluster of one broker, which leads all partitions and serves only reads.
//!
//! The *main shard* is the Raft log that all members have. A partition is *spread* if a *data shard*, a further Raft
//! group on three members, stores its records. A *serving member* only answers queries. A *standby* is a member in a
//! second region, and gets a vote only in a *switchover* to that region.
//!
//! A `ShardHandle` reads the state of the main shard. Its `shard_map` has the last `report` of each data shard, with
//! the leader and the voters. `follows` means that this member has others and does not lead, and `catch_up` waits until
//! it has applied all acknowledged writes. `serves_without_leader` is the case of the standby above. `Arrival` says at
//! which listener the client has connected, which decides the addresses that it is given.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use daybook_command::{MemberStatus, Role};
use daybook_handle::{Members, ShardHandle};
use daybook_types::{LeaderEpoch, NodeId, NodeRole, PartitionId};

use crate::advertised_addresses::Arrival;
use crate::broker::{Broker, Caller, Endpoint};
use crate::error_code::ErrorCode;
use crate::refusal::Refusal;
use crate::topic_ref::TopicRef;
use crate::wire::messages::BrokerId;
use crate::wire::{ResponseEncoder, text};

/// A member remains a broker until it has been silent for this long, which covers an election and a restart.
const BROKER_SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long a request for more replicas waits for the votes of new members.
const VOTERS_WAIT_MAX: Duration = Duration::from_secs(10);
/// A standby with this label is listed as a broker and as a replica, so that consumers in its rack can fetch from it.
const FETCH_LABEL: &str = "kafka-fetch";

/// The brokers, and the leader and replicas of the main shard, at one moment.
pub(crate) struct Cluster {
    main: ShardHandle,
    /// The members that clients can use. Never empty, because some clients do not recover from an empty list.
    pub brokers: Vec<Endpoint>,
    /// [`Endpoint::none`] during an election.
    pub leader: Endpoint,
    pub leader_epoch: i32,
    /// The leader first, so that tools regard it as the preferred one.
    pub replicas: Vec<BrokerId>,
    pub in_sync: Vec<BrokerId>,
    /// The standbys that consumers can choose with `client.rack`.
    standbys: Vec<BrokerId>,
    /// The standbys that are not among the brokers.
    unlisted_standbys: Vec<Endpoint>,
    /// This broker, if it serves reads without a leader.
    alone: Option<BrokerId>,
}

/// The brokers that store one partition.
pub(crate) struct PartitionBrokers {
    /// -1 if there is none.
    pub leader: BrokerId,
    pub leader_epoch: i32,
    pub replicas: Vec<BrokerId>,
    pub in_sync: Vec<BrokerId>,
}

/// Names the leaders of the partitions that a response redirects (KIP-951).
pub(crate) struct LeaderHints<'a> {
    broker: &'a Broker,
    arrival: &'a Arrival,
    cluster: Option<Cluster>,
    /// The leaders that were named.
    pub endpoints: Vec<Endpoint>,
}

impl Cluster {
    /// The cluster for a response that contains no addresses.
    pub fn of(broker: &Broker) -> Self {
        Self::seen_from(broker, &Arrival::default())
    }

    /// The cluster with the addresses that a client can reach.
    pub fn seen_from(broker: &Broker, arrival: &Arrival) -> Self {
        let shard = broker.shards.of_whole_request();
        let this = arrival.own_endpoint(broker);
        let mut cluster = Self {
            main: shard.clone(),
            brokers: vec![this.clone()],
            leader: this.clone(),
            leader_epoch: shard.leader_epoch().0,
            replicas: vec![this.node],
            in_sync: vec![this.node],
            standbys: Vec::new(),
            unlisted_standbys: Vec::new(),
            alone: None,
        };
        if shard.serves_without_leader() {
            cluster.alone = Some(this.node);
            cluster.leader = Endpoint::none();
        } else if shard.is_replicated() {
            cluster.add_members(shard, this.node, arrival);
        }
        cluster
    }

    fn add_members(&mut self, shard: &ShardHandle, this: BrokerId, arrival: &Arrival) {
        let members = shard.members_with_health();
        let infos = shard.member_infos();
        let is_in_sync = |member: &&MemberStatus| member.in_sync;
        self.standbys = fetchable_standbys(&members, &infos);
        let is_broker = |member: &&MemberStatus| {
            let node = broker_id(member.id.node);
            let is_needed = node == this || can_lead(shard, member) || self.standbys.contains(&node);
            is_needed && member.silent_for.is_none_or(|silence| silence < BROKER_SILENCE_MAX)
        };
        for info in members.iter().filter(is_broker).filter_map(|member| infos.get(member.id.node)) {
            let node = broker_id(info.node);
            let rack = info.rack.clone().map(text);
            if node == this {
                self.brokers[0].rack = rack;
            } else if let Some(listeners) = &info.listeners {
                let (host, port) = arrival.address_of(listeners);
                self.brokers.push(Endpoint { node, host, port, rack });
            }
        }
        self.brokers.sort_by_key(|broker| broker.node);
        self.note_unlisted_standbys(&infos, arrival);
        self.leader = Endpoint::none();
        if let Some((node, epoch)) = shard.established_leader()
            && let Some(leader) = self.brokers.iter().find(|broker| broker.node == broker_id(node))
        {
            self.leader = leader.clone();
            self.leader_epoch = epoch.0;
        }
        let voters = || members.iter().filter(|member| member.role == Role::Voter);
        self.replicas = voters().map(|member| broker_id(member.id.node)).collect();
        self.replicas.sort_by_key(|node| *node != self.leader.node);
        self.in_sync = voters().filter(is_in_sync).map(|member| broker_id(member.id.node)).collect();
    }

    fn note_unlisted_standbys(&mut self, infos: &Members, arrival: &Arrival) {
        for info in infos.iter().filter(|info| infos.roles().role(info.node) == NodeRole::Standby) {
            let node = broker_id(info.node);
            if let Some(listeners) = info.listeners.as_ref().filter(|_| self.endpoint(node).is_none()) {
                let (host, port) = arrival.address_of(listeners);
                self.unlisted_standbys.push(Endpoint { node, host, port, rack: None });
            }
        }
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

        let map = shard.shard_map().borrow().clone();
        let reports = || map.shards.values().filter(|info| !info.is_abandoned).filter_map(|info| info.report.as_ref());
        for member in shard.members_with_health().iter().filter(|member| !member.in_sync) {
            let node = broker_id(member.id.node);
            let leads = node == self.leader.node || reports().any(|report| report.leader.node == member.id.node);
            if node != broker.advertised.node && !leads {
                self.brokers.retain(|broker| broker.node != node);
            }
        }
    }

    /// Lists each voter that is down at the address of a follower, for librdkafka. It discards a broker that is missing
    /// from a response, but a transactional producer keeps waiting for it as group coordinator. The follower answers
    /// NOT_COORDINATOR, and adds nothing to the lists that an admin client collects from all brokers.
    ///
    /// A standby can have been the coordinator before a switchover, so it is listed in the same way. Without a follower,
    /// it is listed at its own address.
    fn keep_lost_coordinators(&mut self, shard: &ShardHandle) {
        let candidates = self.replicas.iter().copied().chain(self.unlisted_standbys.iter().map(|standby| standby.node));
        let lost: BTreeSet<_> = candidates.filter(|node| self.endpoint(*node).is_none()).collect();
        // If the cluster knows no transactional id, no producer can be waiting in this way.
        if lost.is_empty() || shard.inspect_transactions(|all| all.after(None).next().is_none()) {
            return;
        }

        let follows = |broker: &&Endpoint| broker.node != self.leader.node && self.in_sync.contains(&broker.node);
        match self.brokers.iter().find(follows).cloned() {
            Some(follower) => self.brokers.extend(lost.into_iter().map(|node| Endpoint { node, ..follower.clone() })),
            None => self.brokers.append(&mut self.unlisted_standbys),
        }
    }

    pub fn has_leader(&self) -> bool {
        self.leader.node.0 >= 0
    }

    pub fn partition(&self, id: PartitionId) -> PartitionBrokers {
        if let Some(leader) = self.alone {
            let leader_epoch = leader_epoch(&self.main, id).0;
            return PartitionBrokers { leader, leader_epoch, replicas: vec![leader], in_sync: vec![leader] };
        }

        let Some(spread) = self.main.spread_leader(id) else {
            let replicas = self.replicas.clone();
            let in_sync = self.in_sync.clone();
            let leader_epoch = epoch_in_main_shard(&self.main, id, LeaderEpoch(self.leader_epoch)).0;
            return PartitionBrokers { leader: self.leader.node, leader_epoch, replicas, in_sync };
        };

        let leader = spread.node.map(broker_id).filter(|node| self.endpoint(*node).is_some()).unwrap_or(BrokerId(-1));
        let [mut replicas, mut in_sync] =
            [spread.replicas, spread.in_sync].map(|nodes| nodes.into_iter().map(broker_id).collect::<Vec<_>>());
        replicas.sort_by_key(|node| *node != leader);

        // A shard that is down cannot correct its last report. Its leader stays listed, so that clients retry there.
        let shard = self.main.placement(id).map(|placement| placement.shard);
        if shard.is_some_and(|shard| self.main.shard_map().borrow().down.contains(&shard)) {
            in_sync.clear();
        }
        PartitionBrokers { leader, leader_epoch: spread.epoch.0, replicas, in_sync }
    }

    /// Like [`Self::partition`], with [`Self::standbys`]. The Java client fetches only from brokers that are listed as replicas.
    pub fn partition_with_standbys(&self, id: PartitionId) -> PartitionBrokers {
        let mut brokers = self.partition(id);
        for standby in &self.standbys {
            if !brokers.in_sync.is_empty() && !brokers.replicas.contains(standby) {
                brokers.replicas.push(*standby);
                brokers.in_sync.push(*standby);
            }
        }
        brokers
    }

    /// The follower from which a client in `rack` should fetch (KIP-392), unless the leader is in that rack too.
    pub fn replica_in(&self, id: PartitionId, rack: &str) -> Option<BrokerId> {
        let is_near = |node: &BrokerId| self.endpoint(*node).is_some_and(|broker| broker.rack.as_deref() == Some(rack));
        let PartitionBrokers { leader, in_sync, .. } = self.partition_with_standbys(id);
        in_sync.into_iter().find(is_near).filter(|_| !is_near(&leader))
    }

    /// Whether `assigned` names distinct brokers that can store a partition. It has no effect on where that is stored.
    pub fn accepts_assignment(&self, assigned: &[BrokerId]) -> bool {
        !assigned.is_empty()
            && self.assignable().iter().filter(|node| assigned.contains(node)).count() == assigned.len()
    }

    pub fn assignable(&self) -> Vec<BrokerId> {
        match self.main.has_data_shards() {
            true => self.main.members().iter().map(|member| broker_id(member.id.node)).collect(),
            false => self.replicas.clone(),
        }
    }

    /// Refuses replicas that are not possible. While further voters are joining, the code is one that clients retry.
    pub fn refuse_replicas(&self, code: ErrorCode, message: String) -> Refusal {
        if !self.awaits_replicas() {
            return Refusal::new(code, message);
        }
        Refusal::new(ErrorCode::RequestTimedOut, format!("{message} until further members have their votes; try again"))
    }

    /// Waits for a short time if [`Self::assignable`] is about to grow. Clients see a new broker before it has its vote.
    pub async fn wait_for_replicas(&self, timeout_ms: i32) {
        let limit = Duration::from_millis(timeout_ms.max(0) as u64 / 2).min(VOTERS_WAIT_MAX);
        let mut status = self.main.status();
        let joined = async { while self.awaits_replicas() && status.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(limit, joined).await;
    }

    fn awaits_replicas(&self) -> bool {
        !self.main.has_data_shards() && self.main.awaits_voters()
    }

    pub fn assignable_text(&self) -> String {
        brokers_text(&self.assignable())
    }

    fn endpoint(&self, node: BrokerId) -> Option<&Endpoint> {
        self.brokers.iter().find(|broker| broker.node == node)
    }
}

impl PartitionBrokers {
    /// The error of the partition in a metadata response.
    pub fn error(&self) -> Option<ErrorCode> {
        (self.leader.0 < 0).then_some(ErrorCode::LeaderNotAvailable)
    }
}

impl<'a> LeaderHints<'a> {
    pub fn new(broker: &'a Broker, arrival: &'a Arrival) -> Self {
        Self { broker, arrival, cluster: None, endpoints: Vec::new() }
    }

    /// The leader and its epoch, if `error` asks for them and they are known.
    pub fn name(&mut self, topic: &TopicRef, index: i32, error: Option<ErrorCode>) -> Option<(BrokerId, i32)> {
        if !error.is_some_and(crate::error_code::asks_for_leader) {
            return None;
        }

        let id = topic.find(&self.broker.shards.catalog()).ok()?.partition(index)?;
        let cluster = self.cluster.get_or_insert_with(|| Cluster::seen_from(self.broker, self.arrival));
        let PartitionBrokers { leader, leader_epoch, .. } = cluster.partition(id);
        if self.endpoints.iter().all(|named| named.node != leader) {
            self.endpoints.push(cluster.endpoint(leader)?.clone());
        }
        Some((leader, leader_epoch))
    }

    /// Writes `node_endpoints` of a Fetch or ShareFetch response.
    pub fn write_endpoints(&self, out: &mut ResponseEncoder) {
        out.length(self.endpoints.len());
        for endpoint in &self.endpoints {
            out.i32(endpoint.node.0);
            out.text(&endpoint.host);
            out.i32(endpoint.port);
            out.optional_text(endpoint.rack.as_deref());
            out.no_tags();
        }
    }
}

/// During a switchover, members of both regions can lead.
fn can_lead(main: &ShardHandle, member: &MemberStatus) -> bool {
    let node = member.id.node;
    if member.role == Role::Voter || main.member_roles().role(node) == NodeRole::Voter {
        return true;
    }

    let map = main.shard_map().borrow().clone();
    map.active().filter_map(|(_, info)| info.report.as_ref()).any(|report| report.voters.contains(&node))
}

/// The standbys that have [`FETCH_LABEL`] and are in sync.
fn fetchable_standbys(members: &[MemberStatus], infos: &Members) -> Vec<BrokerId> {
    let roles = infos.roles();
    let is_offered = |node: &NodeId| roles.role(*node) == NodeRole::Standby && roles.has_label(*node, FETCH_LABEL);
    let has_listeners = |node: &NodeId| infos.get(*node).is_some_and(|info| info.listeners.is_some());
    let in_sync = members.iter().filter(|member| member.in_sync).map(|member| member.id.node);
    in_sync.filter(is_offered).filter(has_listeners).map(broker_id).collect()
}

/// For messages: `broker 1` or `brokers 1, 2, 3`.
pub(crate) fn brokers_text(nodes: &[BrokerId]) -> String {
    let ids: Vec<_> = nodes.iter().map(|node| node.0.to_string()).collect();
    format!("{} {}", if ids.len() == 1 { "broker" } else { "brokers" }, ids.join(", "))
}

pub(crate) fn broker_id(node: NodeId) -> BrokerId {
    BrokerId(node.0 as i32)
}

/// Refuses a request for which the state of a follower may be too old.
pub(crate) fn check_leads(shard: &ShardHandle) -> Result<(), ErrorCode> {
    if shard.follows() { Err(ErrorCode::NotLeaderOrFollower) } else { Ok(()) }
}

/// Whether this member can lead partitions although its state of the main shard is behind. It must then catch up before it
/// refuses a request: the client can know of a newer topic, leader, schema or access rule.
pub(crate) fn can_lead_behind(main: &ShardHandle) -> bool {
    main.has_data_shards() && main.follows() && !main.serves_without_leader()
}

/// Ensures that the main shard shows the current offsets of all partitions. With data shards, every member can do so.
pub(crate) async fn confirm_offsets(main: &ShardHandle) -> Result<(), ErrorCode> {
    match main.has_data_shards() {
        _ if main.serves_without_leader() => Ok(()),
        true => main.catch_up().await.map_err(|_| ErrorCode::NotLeaderOrFollower),
        false => check_leads(main),
    }
}

pub(crate) fn leader_epoch(main: &ShardHandle, id: PartitionId) -> LeaderEpoch {
    main.spread_leader(id).map_or_else(|| epoch_in_main_shard(main, id, main.leader_epoch()), |leader| leader.epoch)
}

fn epoch_in_main_shard(main: &ShardHandle, id: PartitionId, of_shard: LeaderEpoch) -> LeaderEpoch {
    main.catalog().topic_by_id(id.topic).map_or(of_shard, |topic| topic.leader_epoch(of_shard))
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
