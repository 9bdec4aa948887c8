//! A cluster with data shards, as its operator sees it. The real services relay, balance, move and remove.
//!
//! Each shard is a [`Cluster`] with its own network, disks and journal, so a fault can affect one shard or all of them.
//! `node` connects the shards of one member, `promotion` begins a timeline, and `one_log` is the final check.
//! The other modules are tests.

mod moves;
mod node;
mod one_log;
mod operator;
mod promotion;
mod random;
mod regions;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::{HostPort, Listeners, MemberId, MemberInfo, Role};
use daybook_handle::{ServiceHandle, ShardHandle, ShardInfo, ShardMap};
use daybook_membership::{Change, ChangeError, Leader, is_moving};
use daybook_shard::StartMode;
use daybook_state::apply::ShardState;
use daybook_types::{NodeId, NodeRole, RulesVersion, ShardId};
use parking_lot::Mutex;

pub use self::random::random_run;
use crate::cluster::operator::{Cluster, trace_status};
use crate::cluster::run::{sleep_ms, trace, within};
use crate::cluster::workload::Workload;
use crate::cluster::world::{Crash, Machine, Settings};

/// Time for all moves, including a shard that is founded again and handovers that are repeated.
const BALANCE_MS_MAX: u64 = 90_000;
/// A value of `replace_after` that no run reaches.
const NEVER: Duration = Duration::from_secs(3600);

struct Sharded {
    main: Arc<Cluster>,
    replace_after: Duration,
    /// By shard, and by the generation that founded the group.
    groups: Mutex<BTreeMap<(ShardId, u64), Arc<Cluster>>>,
    /// Every node that was ever added, with its latest membership service.
    nodes: Mutex<BTreeMap<NodeId, Option<ServiceHandle<Arc<Leader>>>>>,
    /// After a promotion, the state of a single shard that has applied what was kept.
    kept_prefix: Mutex<Option<ShardState>>,
}

impl Sharded {
    /// Starts `settings.voters` members with `shards` data shards.
    async fn start(settings: Settings, shards: u32, replace_after: Duration) -> Arc<Self> {
        let main = Cluster::start(Settings { voters: 1, ..settings }).await;
        let this = Arc::new(Self {
            main,
            replace_after,
            groups: Mutex::default(),
            nodes: Mutex::default(),
            kept_prefix: Mutex::default(),
        });

        this.register(this.main.machines().remove(0)).await;
        for _ in 1..settings.voters {
            this.join().await;
        }
        this.change(|| Change::Shards(shards)).await.unwrap();
        this.balanced().await;
        this
    }

    /// Shard 0 on its leader, which must exist.
    fn handle(&self) -> ShardHandle {
        self.main.leader().unwrap().up().shard
    }

    fn map(&self) -> Option<Arc<ShardMap>> {
        Some(self.main.leader()?.up().shard.shard_map().borrow().clone())
    }

    fn info(&self, shard: ShardId) -> ShardInfo {
        self.map().unwrap().shards[&shard].clone()
    }

    fn group(&self, shard: ShardId) -> Arc<Cluster> {
        self.groups.lock().range((shard, 0)..(shard, u64::MAX)).next_back().unwrap().1.clone()
    }

    fn data_groups(&self) -> Vec<Arc<Cluster>> {
        self.groups.lock().values().cloned().collect()
    }

    fn all_groups(&self) -> Vec<Arc<Cluster>> {
        [vec![self.main.clone()], self.data_groups()].concat()
    }

    /// The shards that `node` stores, including shard 0.
    fn machines_of(&self, node: NodeId) -> Vec<Arc<Machine>> {
        self.all_groups().iter().filter_map(|group| group.machine(node)).collect()
    }

    /// Crashes all shards of `node` at the same moment.
    fn crash(&self, node: NodeId, crash: Crash) {
        self.machines_of(node).iter().filter_map(|machine| machine.process()).for_each(|process| process.crash(crash));
    }

    async fn join(self: &Arc<Self>) -> NodeId {
        let node = NodeId(self.nodes.lock().len() as u32 + 1);
        self.register(self.main.start_machine(MemberId { node, incarnation: 0 }, StartMode::Join)).await;
        node
    }

    async fn register(self: &Arc<Self>, machine: Arc<Machine>) {
        self.nodes.lock().insert(machine.id.node, None);
        tokio::spawn(node::run(self.clone(), machine.clone()));

        let update = || Change::Update {
            info: member_info(&self.main.settings, machine.id),
            address: machine.member().address.to_string(),
        };
        self.change(update).await.unwrap();
    }

    fn membership(&self) -> Option<Arc<Leader>> {
        self.nodes.lock().get(&self.main.leader()?.id.node)?.as_ref()?.get().ok()
    }

    /// Repeats a change until it is made or refused.
    async fn change(&self, change: impl Fn() -> Change) -> Result<NodeId, ChangeError> {
        loop {
            if let Some(leader) = self.membership() {
                match within(15_000, leader.change(change())).await {
                    Some(Err(ChangeError::Retry(_))) | None => {}
                    Some(result) => return result,
                }
            }
            sleep_ms(100).await;
        }
    }

    async fn repair(&self) {
        // A process that has just crashed cannot start before it has ended.
        sleep_ms(5).await;
        for group in self.data_groups() {
            group.network.heal();
            group.machines().iter().for_each(|machine| machine.state.lock().sync_delay_ms = 0);
        }
        self.main.repair().await;
    }

    /// Waits until every plan is completed, and no new one follows.
    async fn balanced(&self) {
        let wait = async {
            let mut before = None;
            loop {
                sleep_ms(400).await;
                self.discard_removed();

                let now = self.map().filter(|map| self.is_settled(map));
                if now.is_some() && now == before {
                    return;
                }
                before = now;
            }
        };

        if within(BALANCE_MS_MAX, wait).await.is_none() {
            self.all_groups().iter().flat_map(|group| group.machines()).for_each(|machine| trace_status(&machine));
            panic!("the data shards do not settle: {:?}", self.map());
        }
    }

    fn is_settled(&self, map: &ShardMap) -> bool {
        let members = self.handle().members();
        let roles = self.handle().member_roles();
        let hosts = members.iter().filter(|member| roles.role(member.id.node) == NodeRole::Voter).count();
        let is_settled = |(shard, info): (ShardId, &ShardInfo)| {
            let Some(report) = info.report.as_ref().filter(|_| !is_moving(info)) else { return false };
            let group = self.group(shard);
            let count = info.wanted.len();
            let is_led = report.leader == info.wanted[0] && group.leader().is_some_and(|one| one.id == report.leader);
            let is_complete = count == 3 || hosts < 3;
            is_led
                && is_complete
                && report.in_sync.len() == count
                && group.machines().len() == count + info.standbys.len()
        };
        map.draining.is_empty() && members.iter().all(|member| member.in_sync) && map.active().all(is_settled)
    }

    /// Destroys the machines of removed members, as an operator may.
    fn discard_removed(&self) {
        let Some(infos) = self.main.leader().map(|leader| leader.up().shard.member_infos()) else { return };
        for node in self.main.nodes().into_iter().filter(|node| infos.is_removed(*node)) {
            trace(format_args!("{node} was removed"));
            for group in self.all_groups() {
                group.machine(node).inspect(|machine| self.delete(&group, machine));
            }
        }
    }

    /// Deletes the files of one shard on one member, which must no longer be needed.
    fn delete(&self, group: &Cluster, machine: &Machine) {
        let info = self.map().and_then(|map| map.shards.get(&group.settings.shard).cloned());
        if let Some((report, leader)) = info.and_then(|info| info.report).zip(group.leader()) {
            let status = leader.up().shard.status().borrow().clone();
            let is_current = (status.member, status.term) == (report.leader, report.term);
            // The replica of a former standby has no vote, so it leaves the map before its leader removes it.
            let is_used = |role| role == Role::Voter || group.settings.far_nodes.is_empty();
            let is_member = status.members.iter().any(|member| member.id == machine.id && is_used(member.role));
            assert!(!(is_current && is_member), "replica {} is deleted while its shard uses it", machine.id);
        }

        machine.trace("is deleted");
        destroy(group, machine);
    }

    /// Ends all faults and the clients, and checks what the shards have stored.
    async fn finish(&self, workload: &Workload) {
        self.repair().await;
        workload.stop_and_abort().await;
        self.balanced().await;

        let is_placed = |shard: ShardId| {
            let main = *self.handle().order_progress(shard).unwrap().borrow();
            let progress = |machine: &Machine| Some(*machine.running()?.shard.stage_progress().borrow());
            self.group(shard).machines().iter().all(|machine| {
                progress(machine).is_some_and(|own| (own.staged, own.placed) == (main.ordered, main.decided))
            }) && main.backlog_bytes == 0
        };
        self.main.expect_all_machines();
        self.main.converge().await;
        let are_placed = || self.map().is_some_and(|map| map.active().all(|(shard, _)| is_placed(shard)));
        self.main.until("all batches are ordered and placed", are_placed).await;

        workload.check(&self.handle(), &one_log::compare(self));
    }
}

fn destroy(group: &Cluster, machine: &Machine) {
    machine.process().inspect(|process| process.crash(Crash::Kill));
    group.forget(machine);
    machine.prefix().set_stored(group.settings.shard, false);
}

fn member_info(settings: &Settings, MemberId { node, incarnation }: MemberId) -> MemberInfo {
    let [kafka, http, sql] = [1, 2, 3].map(|port| HostPort { host: node.to_string(), port });
    let listeners = Some(Listeners { kafka, http, sql, extra_kafka: Default::default() });
    MemberInfo {
        node,
        incarnation,
        listeners,
        profile: regions::profile(settings, node),
        rack: None,
        version: "0".to_owned(),
        rules_max: RulesVersion::LATEST,
    }
}
