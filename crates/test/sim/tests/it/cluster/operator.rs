//! A cluster as its operator sees it: founding it, changing its members, repairing it and waiting for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::{AllocateProducerId, MemberId};
use daybook_shard::{ControlError, ShardControl, StartMode};
use daybook_types::{NodeId, Term};
use parking_lot::Mutex;

use crate::cluster::journal::Journal;
use crate::cluster::run::{now_ms, sleep_ms, trace, within};
use crate::cluster::world::{Crash, Link, Machine, Network, Settings, Snapshot, Turns};

/// Time for anything that must happen, such as a write while a majority is connected. It allows several elections.
pub const PROGRESS_MS_MAX: u64 = 20_000;

pub struct Cluster {
    pub settings: Settings,
    pub network: Arc<Network>,
    pub journal: Journal,
    pub turns: Turns,
    /// Also those that were removed, or are not yet members.
    machines: Mutex<Vec<Arc<Machine>>>,
    /// As of the last change that was completed.
    voters: Mutex<Vec<Arc<Machine>>>,
}

impl Cluster {
    /// Starts one node, and joins the others to it.
    pub async fn start(settings: Settings) -> Arc<Self> {
        trace(format_args!("{settings:?}"));
        let cluster = Self::without_machines(settings);
        let mut voters = vec![cluster.start_machine(MemberId { node: NodeId(1), incarnation: 0 }, StartMode::Found)];
        voters.extend((1..settings.voters).map(|_| cluster.add_machine()));
        cluster.expect("the cluster forms", cluster.change_voters(voters)).await;
        cluster.converge().await;
        cluster
    }

    pub fn without_machines(settings: Settings) -> Arc<Self> {
        let (journal, turns, machines, voters) = Default::default();
        Arc::new(Self { settings, network: Network::start(settings.far_nodes), journal, turns, machines, voters })
    }

    pub fn machine(&self, node: NodeId) -> Option<Arc<Machine>> {
        self.machines().into_iter().find(|machine| machine.id.node == node)
    }

    pub fn forget(&self, old: &Machine) {
        self.machines.lock().retain(|machine| machine.id != old.id);
    }

    /// Makes [`Self::converge`] wait for all machines, after a service has changed the members.
    pub fn expect_all_machines(&self) {
        *self.voters.lock() = self.machines();
    }

    pub fn machines(&self) -> Vec<Arc<Machine>> {
        self.machines.lock().clone()
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.machines.lock().iter().map(|machine| machine.id.node).collect()
    }

    pub fn voters(&self) -> Vec<Arc<Machine>> {
        self.voters.lock().clone()
    }

    /// Of the members that report that they lead, the one with the highest term.
    pub fn leader(&self) -> Option<Arc<Machine>> {
        let with_term = |machine: Arc<Machine>| Some((machine.running()?.shard.leads()?.term, machine));
        self.machines().into_iter().filter_map(with_term).max_by_key(|(term, _)| *term).map(|(_, machine)| machine)
    }

    /// The leader, followed by the other voters.
    pub async fn roles<const N: usize>(&self) -> [Arc<Machine>; N] {
        self.until("a member leads", || self.leader().is_some()).await;
        let leader = self.leader().unwrap();
        let mut voters = self.voters();
        voters.sort_by_key(|voter| voter.id != leader.id);
        std::array::from_fn(|number| voters[number].clone())
    }

    /// The highest term of a running voter.
    pub fn term(&self) -> Term {
        self.voters()
            .iter()
            .filter_map(|voter| Some(voter.running()?.shard.status().borrow().term))
            .max()
            .unwrap_or_default()
    }

    pub fn isolate(&self, machine: &Machine, link: Link) {
        self.network.set_both_ways(&[machine.id.node], &self.nodes(), link);
    }

    /// Starts an empty machine that waits to be added.
    pub fn add_machine(self: &Arc<Self>) -> Arc<Machine> {
        let node = NodeId(self.nodes().len() as u32 + 1);
        self.start_machine(MemberId { node, incarnation: 0 }, StartMode::Join)
    }

    /// Empties the disk of a machine and starts it at the same address.
    pub async fn wipe(self: &Arc<Self>, old: &Machine) -> Arc<Machine> {
        old.crash(Crash::Kill).await;
        old.trace("gets an empty disk");
        self.forget(old);
        self.start_machine(MemberId { incarnation: old.id.incarnation + 1, ..old.id }, StartMode::Join)
    }

    pub fn start_machine(self: &Arc<Self>, id: MemberId, mode: StartMode) -> Arc<Machine> {
        let machine = Machine::new(id, self.settings.shard, mode);
        self.machines.lock().push(machine.clone());
        machine.start(self);
        machine
    }

    /// Adds a machine with a copy of `snapshot`, but does not start it.
    pub fn add_with_files(&self, id: MemberId, snapshot: &Snapshot) -> Arc<Machine> {
        let machine = Machine::new(id, self.settings.shard, StartMode::Join);
        machine.install(snapshot);
        self.machines.lock().push(machine.clone());
        machine
    }

    pub async fn replace(&self, old: &Machine, new: Arc<Machine>) {
        self.change_voters(self.voters().into_iter().filter(|voter| voter.id != old.id).chain([new]).collect()).await;
    }

    /// Adds learners, changes the voters, and removes the former voters, which keep running. Retries until it is done.
    pub async fn change_voters(&self, voters: Vec<Arc<Machine>>) {
        let ids = |machines: &[Arc<Machine>]| machines.iter().map(|machine| machine.id).collect::<BTreeSet<_>>();
        let old = ids(&self.voters());
        let new = ids(&voters);
        trace(format_args!("the voters are to be {:?}", new.iter().map(|id| id.node.0).collect::<Vec<_>>()));
        for machine in &voters {
            if !old.contains(&machine.id) {
                self.on_leader(|control| async move { control.add_learner(machine.member()).await }).await;
            }
        }
        let new = &new;
        self.on_leader(|control| async move { control.set_voters(new.clone()).await }).await;
        for id in &old - new {
            self.on_leader(|control| async move { control.remove(id).await }).await;
        }
        *self.voters.lock() = voters;
        trace("the voters have changed");
    }

    async fn on_leader<F: Future<Output = Result<(), ControlError>>>(&self, operation: impl Fn(ShardControl) -> F) {
        loop {
            if let Some(leader) = self.leader().map(|leader| leader.up()) {
                match leader.process.unless_crashed(operation(leader.control)).await {
                    Some(Ok(())) => return,
                    Some(Err(error)) => tracing::info!(%error, "the change of members is retried"),
                    None => {}
                }
            }
            sleep_ms(100).await;
        }
    }

    /// Ends all faults, and restarts the members that are down or have failed.
    pub async fn repair(self: &Arc<Self>) {
        self.network.heal();
        for machine in self.machines() {
            if machine.state.lock().may_fail {
                // After a failed fsync, only a reboot shows what the disk holds.
                machine.start(self);
                machine.crash(Crash::PowerCut).await;
            }
            let mut state = machine.state.lock();
            state.sync_delay_ms = 0;
            state.may_fail = false;
            drop(state);
            machine.start(self);
        }
    }

    /// Waits until a new write is acknowledged by any member.
    pub async fn progress(&self) {
        let write = async {
            loop {
                if let Some(leader) = self.leader().map(|leader| leader.up())
                    && let Some(Ok(_)) = within(2000, leader.shard.propose(AllocateProducerId)).await
                {
                    return;
                }
                sleep_ms(100).await;
            }
        };
        self.expect("a write is acknowledged", write).await;
    }

    /// Waits, without writing, until all voters follow one leader and have applied what it has.
    pub async fn converge(&self) {
        self.until("all voters catch up", || {
            let Some(leader) = self.leader() else { return false };
            let applied = leader.up().shard.applied();
            self.voters().iter().all(|voter| {
                voter.running().is_some_and(|running| {
                    let status = running.shard.status().borrow().clone();
                    let is_ready =
                        status.caught_up && status.snapshot_needed.is_none() && !voter.state.lock().is_pulling;
                    is_ready && status.leader == Some(leader.id) && running.shard.applied() == applied
                })
            })
        })
        .await;
    }

    pub async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let wait = async {
            while !condition() {
                sleep_ms(47).await;
            }
        };
        self.expect(what, wait).await;
    }

    /// Fails the run if `future` takes longer than [`PROGRESS_MS_MAX`].
    pub async fn expect<T>(&self, what: &str, future: impl Future<Output = T>) -> T {
        let began_ms = now_ms();
        within(PROGRESS_MS_MAX, future).await.unwrap_or_else(|| {
            self.machines().iter().for_each(|machine| trace_status(machine));
            panic!("no progress: expected since {began_ms} ms that {what}")
        })
    }
}

pub fn trace_status(machine: &Machine) {
    let Some(running) = machine.running() else { return machine.trace("is down") };
    let status = running.shard.status().borrow().clone();
    let members =
        status.members.iter().map(|member| format!("{} {:?} {:?}", member.id.node, member.role, member.matched));
    machine.trace(format_args!(
        "has term {}, leader {:?}, applied {}, caught up {}, members {:?}",
        status.term,
        status.leader.map(|leader| leader.node.0),
        running.shard.applied(),
        status.caught_up,
        members.collect::<Vec<_>>(),
    ));
}
