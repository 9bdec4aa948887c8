//! Runs in which the seed chooses an operator's steps: growing, shrinking, and restarting or emptying the members in turn.
//! Members crash in between, and restart with their disks.
//!
//! The operator waits only for [`Safety`] and for the end of a removal. It does not even wait until a member is ready.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::MemberId;
use daybook_membership::{Change, ReplicaAnswer, Risk, Safety};
use daybook_shard::StartMode;
use daybook_types::{Lsn, NodeId, ShardId};
use parking_lot::Mutex;

use super::{BALANCE_MS_MAX, NEVER, Sharded, destroy};
use crate::cluster::operator::trace_status;
use crate::cluster::random::run_seeds;
use crate::cluster::run::{chance, now_ms, pick, random, simulate, sleep_ms, trace, within};
use crate::cluster::scenarios::write_for_a_moment;
use crate::cluster::workload::Workload;
use crate::cluster::world::{Crash, Settings};

const SEEDS: u64 = 1;
/// The longest time for which a data shard may stay without a new batch.
const PAUSE_MS_MAX: u64 = 30_000;
/// How often a member that lags is asked again, as the server does.
const SURVEYS_MAX: usize = 10;

const COVERAGE: [&str; 5] =
    ["gets a new disk", "is restarted", "was removed", "the operator has to wait", ") installs a snapshot"];

#[test]
fn an_operator_who_waits_for_safety_loses_nothing() {
    run_seeds(SEEDS, &COVERAGE, operator_run);
}

#[test]
fn an_operator_who_does_not_wait_is_noticed() {
    let run = async {
        let cluster = Sharded::start(Settings::default(), 2, NEVER).await;
        let workload = Workload::start(&cluster.main, 2000).await;
        tokio::spawn(watch_pauses(cluster.clone()));
        write_for_a_moment(&workload).await;

        for node in cluster.main.nodes() {
            replace_disk(&cluster, node).await;
        }
        cluster.finish(&workload).await;
    };

    let report = simulate(0, run);
    assert!(report.violation.as_ref().is_some_and(|violation| violation.contains("has had no write")), "{report}");
}

async fn operator_run() {
    let settings = Settings {
        voters: 1,
        checkpoint_wal_bytes: pick(&[3000, 8000, 1 << 20]),
        log_keep_bytes: pick(&[0, 2000, 1 << 20]),
        ..Settings::default()
    };
    let cluster = Sharded::start(settings, 2, NEVER).await;
    let workload = Workload::start(&cluster.main, 2000).await;
    write_for_a_moment(&workload).await;
    let background = [tokio::spawn(crash_members(cluster.clone())), tokio::spawn(watch_pauses(cluster.clone()))];

    for size in [5, 3, pick(&[1, 3, 4, 5]), pick(&[3, 4, 5])] {
        resize(&cluster, size).await;
        // With fewer members, none can stop.
        if size >= 3 {
            work_in_turn(&cluster, &workload).await;
        }
    }

    background.iter().for_each(|task| task.abort());
    cluster.finish(&workload).await;
}

async fn resize(cluster: &Arc<Sharded>, size: usize) {
    while cluster.main.nodes().len() < size {
        cluster.join().await;
        sleep_ms(random(0..pick(&[10, 3000]))).await;
    }

    while cluster.main.nodes().len() > size {
        let node = pick(&cluster.main.nodes());
        await_safety(cluster, node, Safety::removal_risks).await;
        trace(format_args!("{node} is to be removed"));

        let removal = async {
            cluster.change(|| Change::Remove(node)).await.unwrap();
            while cluster.main.machine(node).is_some() {
                sleep_ms(100).await;
                cluster.discard_removed();
            }
        };
        expect(cluster, removal, || format!("the removal of {node} does not end")).await;
    }
}

/// Restarts all members, or replaces all disks, in a random order.
async fn work_in_turn(cluster: &Arc<Sharded>, workload: &Workload) {
    let replaces_disks = chance(60);
    let mut nodes = cluster.main.nodes();

    while !nodes.is_empty() {
        let node = nodes.swap_remove(random(0..nodes.len() as u64) as usize);
        await_safety(cluster, node, Safety::stop_risks).await;
        workload.burst();

        if replaces_disks {
            replace_disk(cluster, node).await;
        } else {
            restart(cluster, node).await;
        }
    }
}

async fn restart(cluster: &Sharded, node: NodeId) {
    let machine = cluster.main.machine(node).unwrap();
    machine.trace("is restarted");
    machine.stop().await;
    sleep_ms(random(5..2000)).await;
    machine.start(&cluster.main);
}

/// The machine joins as a new member, at the address of the old one.
async fn replace_disk(cluster: &Arc<Sharded>, node: NodeId) {
    let old = cluster.main.machine(node).unwrap();
    old.trace("gets a new disk");
    if chance(50) {
        old.stop().await;
    }
    for group in cluster.all_groups() {
        group.machine(node).inspect(|machine| destroy(&group, machine));
    }

    sleep_ms(random(5..2000)).await;
    let node = NodeId(cluster.nodes.lock().len() as u32 + 1);
    let new = cluster.main.start_machine(MemberId { node, incarnation: 0 }, StartMode::Join);
    new.take_address_of(&old);
    expect(cluster, cluster.register(new), || format!("{node} cannot join")).await;
}

async fn await_safety(cluster: &Sharded, node: NodeId, risks: fn(&Safety, NodeId) -> Vec<Risk>) {
    let latest = Mutex::new(None);
    let wait = async {
        loop {
            let found = survey(cluster).await.map(|safety| risks(&safety, node));
            if found.as_ref().is_some_and(Vec::is_empty) {
                return;
            }
            if let Some(risk) = found.iter().flatten().next().filter(|_| *latest.lock() != found) {
                trace(format_args!("the operator has to wait for {node}: {}", risk.reason));
            }
            *latest.lock() = found;
            sleep_ms(random(20..250)).await;
        }
    };
    expect(cluster, wait, || format!("the cluster never can do without {node}: {:?}", latest.lock())).await;
}

/// Collects what the server collects for `can-stop`. `None` without a leader.
async fn survey(cluster: &Sharded) -> Option<Safety> {
    let main = cluster.main.leader()?.up().shard;
    within(2000, main.catch_up()).await?.ok()?;
    let mut safety = Safety::recorded(&main);
    let mut asked: Vec<_> = main.members().iter().map(|member| member.id.node).collect();

    for _ in 0..SURVEYS_MAX {
        for node in &asked {
            safety.hear(*node, |shard| answer(cluster, *node, shard));
        }
        asked.retain(|node| safety.is_lagging(*node));
        if asked.is_empty() {
            break;
        }
        sleep_ms(50).await;
    }
    Some(safety)
}

pub(super) fn answer(cluster: &Sharded, node: NodeId, shard: ShardId) -> ReplicaAnswer {
    let group = if shard == ShardId(0) { cluster.main.clone() } else { cluster.group(shard) };
    let running = group.machine(node).and_then(|machine| machine.running());
    match running.filter(|running| running.shard.applied() > Lsn(0)) {
        None => ReplicaAnswer::Absent("it is down or has no data".to_owned()),
        Some(running) => {
            let problem = running.shard.status().borrow().waiting_for().map(str::to_owned);
            ReplicaAnswer::Running { applied: Some(running.shard.applied()), problem }
        }
    }
}

async fn crash_members(cluster: Arc<Sharded>) {
    loop {
        sleep_ms(random(0..12_000)).await;
        let nodes = cluster.main.nodes();
        let victims = if chance(10) { nodes } else { vec![pick(&nodes)] };
        let crash = pick(&[Crash::Kill, Crash::PowerCut]);
        victims.iter().for_each(|node| cluster.crash(*node, crash));

        sleep_ms(random(5..1000)).await;
        victims.iter().filter_map(|node| cluster.main.machine(*node)).for_each(|machine| machine.start(&cluster.main));
    }
}

/// Fails the run if shard 0 orders no batch of a data shard for too long.
async fn watch_pauses(cluster: Arc<Sharded>) {
    let shards = [ShardId(1), ShardId(2)];
    let mut latest = BTreeMap::from(shards.map(|shard| (shard, (Lsn(0), now_ms()))));
    loop {
        sleep_ms(500).await;
        let main = cluster.main.leader().map(|leader| leader.up().shard);

        for (shard, (at, since_ms)) in &mut latest {
            let ordered = main.as_ref().and_then(|main| main.order_progress(*shard)).map(|order| order.borrow().at);
            if let Some(ordered) = ordered.filter(|ordered| *ordered > *at) {
                *at = ordered;
                *since_ms = now_ms();
            }
            assert!(now_ms() - *since_ms <= PAUSE_MS_MAX, "data shard {shard} has had no write since {since_ms} ms");
        }
    }
}

/// Fails the run if `step` takes longer than all moves may take.
pub(super) async fn expect(cluster: &Sharded, step: impl Future<Output = ()>, problem: impl Fn() -> String) {
    if within(BALANCE_MS_MAX, step).await.is_none() {
        cluster.all_groups().iter().flat_map(|group| group.machines()).for_each(|machine| trace_status(&machine));
        panic!("{}; {:?}", problem(), cluster.map());
    }
}
