//! What a node does around its shards: it runs their services, and creates, reopens and deletes replicas.
//!
//! A replica can crash alone, and is then reopened. When shard 0 ends, all replicas of its node end.

use std::path::Path;
use std::sync::Arc;

use daybook_handle::{ConsistentPrefix, Relay, Replica, Services, ShardHandle, ShardInfo};
use daybook_membership::{
    BalanceService, MemberFile, MembershipService, ReplicaAction, ReplicaService, ask_for_new_copy,
    avoid_leading_without_main, needs_current_plan, replica_action,
};
use daybook_shard::{ElectionFloor, StartMode};
use daybook_types::{NodeId, ShardId};
use tokio::sync::watch;

use super::{Sharded, member_info};
use crate::cluster::operator::Cluster;
use crate::cluster::run::{random, sleep_ms};
use crate::cluster::world::{Machine, Running, Settings};

/// One start of a node.
#[derive(Clone)]
struct Node {
    cluster: Arc<Sharded>,
    id: NodeId,
    main: Running,
    prefix: ConsistentPrefix,
}

pub(super) async fn run(cluster: Arc<Sharded>, machine: Arc<Machine>) {
    let id = machine.id.node;
    while cluster.main.machine(id).is_some() {
        if let Some(main) = machine.running() {
            let node = Node { cluster: cluster.clone(), id, main, prefix: machine.prefix() };
            node.main.process.unless_crashed(node.serve(&machine)).await;

            let (crash, _) = node.main.process.crashed().await;
            let processes = node.stored().into_iter().filter_map(|(_, replica)| replica.process());
            processes.for_each(|process| process.crash(crash));
            for (group, _) in node.stored() {
                // The next process knows only that the replica exists.
                node.prefix.set_stored(group.settings.shard, false);
                node.prefix.set_stored(group.settings.shard, true);
            }
        }
        sleep_ms(50).await;
    }
}

impl Node {
    async fn serve(&self, machine: &Machine) {
        let main = &self.main.shard;
        let turns = &self.cluster.main.turns;
        let replace_after = self.cluster.replace_after;
        let membership = MembershipService {
            member: machine.member(),
            info: watch::channel(member_info(&self.cluster.main.settings, machine.id)).1,
            // Only `Change::Join` writes it, and simulated members register with their node id instead.
            file: Arc::new(MemberFile::read(Path::new(env!("CARGO_MANIFEST_DIR")), "absent.toml").unwrap()),
            control: self.main.control.clone(),
            replace_after,
        };
        let mut services = Services::new(main.clone());
        services.add(turns.service(BalanceService { replace_after, job_timeout: std::time::Duration::from_secs(300) }));
        self.cluster.nodes.lock().insert(self.id, Some(services.add(turns.service(membership))));

        self.stored().into_iter().for_each(|(group, replica)| self.open(group, replica));
        loop {
            for (shard, info, action) in self.actions() {
                if !needs_current_plan(&info, self.id, self.stored_of(shard).map(|(_, replica)| replica.id)) {
                    self.act(shard, &info, action);
                }
            }
            if !self.actions().is_empty() && main.catch_up().await.is_ok() {
                self.actions().into_iter().for_each(|(shard, info, action)| self.act(shard, &info, action));
            }
            sleep_ms(random(50..300)).await;
        }
    }

    fn stored(&self) -> Vec<(Arc<Cluster>, Arc<Machine>)> {
        self.cluster
            .data_groups()
            .into_iter()
            .filter_map(|group| Some((group.clone(), group.machine(self.id)?)))
            .collect()
    }

    fn stored_of(&self, shard: ShardId) -> Option<(Arc<Cluster>, Arc<Machine>)> {
        self.stored().into_iter().find(|(group, _)| group.settings.shard == shard)
    }

    fn actions(&self) -> Vec<(ShardId, ShardInfo, ReplicaAction)> {
        let map = self.main.shard.shard_map().borrow().clone();
        let action = |(shard, info): (&ShardId, &ShardInfo)| {
            let action = replica_action(info, self.id, self.stored_of(*shard).map(|(_, replica)| replica.id));
            (action != ReplicaAction::Keep).then(|| (*shard, info.clone(), action))
        };
        map.shards.iter().filter_map(action).collect()
    }

    fn act(&self, shard: ShardId, info: &ShardInfo, action: ReplicaAction) {
        if action == ReplicaAction::AskForCopy {
            let this = self.clone();
            tokio::spawn(async move {
                this.main.process.unless_crashed(ask_for_new_copy(&this.main.shard, shard, this.id)).await;
            });
            return;
        }

        let ReplicaAction::Start { id, founds } = action else {
            let (group, replica) = self.stored_of(shard).unwrap();
            return self.cluster.delete(&group, &replica);
        };

        let group = if info.is_formed {
            self.cluster.group(shard)
        } else {
            let new = || Cluster::without_machines(Settings { shard, ..self.cluster.main.settings });
            self.cluster.groups.lock().entry((shard, info.generation)).or_insert_with(new).clone()
        };
        let replica = group.start_machine(id, if founds { StartMode::Found } else { StartMode::Join });
        self.open(group, replica);
    }

    fn open(&self, group: Arc<Cluster>, replica: Arc<Machine>) {
        let main = self.main.shard.clone();
        let shard = group.settings.shard;
        replica.state.lock().floor = Some(ElectionFloor(Arc::new(move || main.election_floor(shard))));
        replica.state.lock().prefix = self.prefix.clone();

        let this = self.clone();
        tokio::spawn(async move { this.main.process.unless_crashed(this.keep_open(&group, &replica)).await });
    }

    async fn keep_open(&self, group: &Arc<Cluster>, replica: &Arc<Machine>) {
        while group.machine(self.id).is_some_and(|stored| stored.id == replica.id) {
            replica.start(group);
            if let Some(running) = replica.running() {
                running.process.unless_crashed(self.serve_replica(self.main.shard.clone(), &running)).await;
                self.main.shard.set_replica(group.settings.shard, None);
            }
            sleep_ms(random(1..100)).await;
        }
    }

    async fn serve_replica(&self, main: ShardHandle, Running { shard, control, .. }: &Running) {
        let mut services = Services::new(shard.clone());
        let turns = &self.cluster.main.turns;
        let relay = services.add(turns.service(Relay { main: main.clone() }));
        services.add(turns.service(ReplicaService { main: main.clone(), control: control.clone() }));

        main.set_replica(shard.id(), Some(Replica { handle: shard.clone(), relay }));
        avoid_leading_without_main(main, control.clone()).await;
    }
}
