//! Runs in which the seed chooses overlapping faults of members and of single shards, while the cluster changes its size.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::Command;
use daybook_membership::{Change, is_moving};
use daybook_types::NodeId;
use tokio::task::JoinHandle;

use super::{NEVER, Sharded};
use crate::cluster::operator::Cluster;
use crate::cluster::random::run_seeds;
use crate::cluster::run::{chance, pick, random, sleep_ms, trace, within};
use crate::cluster::workload::Workload;
use crate::cluster::world::{Crash, Link, Settings};

const SEEDS: u64 = 4;

const COVERAGE: [&str; 8] = [
    ") leads in term 3",
    ") has crashed: PowerCut",
    ") installs a snapshot",
    ") is deleted",
    "was removed",
    "a fault meets a move",
    "a fault meets staged batches",
    "transactions were committed and aborted",
];

#[test]
fn faults_during_transactions_and_moves_break_no_guarantee() {
    run_seeds(SEEDS, &COVERAGE, random_run);
}

pub async fn random_run() {
    let settings = Settings {
        voters: pick(&[3, 3, 4]),
        segment_bytes: pick(&[4096, 65_536]),
        checkpoint_wal_bytes: pick(&[3000, 8000, 1 << 20]),
        log_keep_bytes: pick(&[0, 2000, 1 << 20]),
        ..Settings::default()
    };
    let cluster = Sharded::start(settings, 2, pick(&[NEVER, Duration::from_secs(3)])).await;
    let workload = Workload::start(&cluster.main, 4000).await;
    let mut change: Option<JoinHandle<()>> = None;

    for _ in 0..if chance(5) { 20 } else { random(3..8) } {
        if change.as_ref().is_none_or(|change| change.is_finished() && chance(30)) {
            change = Some(tokio::spawn(resize(cluster.clone())));
            sleep_ms(random(0..1200)).await;
        }

        workload.burst();
        sleep_ms(random(0..120)).await;
        workload.burst();
        sleep_ms(random(0..30)).await;
        note_coverage(&cluster);
        inject(&cluster).await;

        sleep_ms(random(0..pick(&[30, 300, 4000]))).await;
        cluster.discard_removed();
        match random(0..5) {
            0 | 1 => cluster.repair().await,
            2 => cluster.main.machines().iter().for_each(|machine| machine.start(&cluster.main)),
            _ => {}
        }
    }

    cluster.repair().await;
    cluster.main.expect("the change of members ends", change.unwrap()).await.unwrap();
    cluster.finish(&workload).await;
}

async fn resize(cluster: Arc<Sharded>) {
    let nodes = cluster.main.nodes();
    if chance(15) {
        trace("a third data shard is requested");
        within(10_000, cluster.change(|| Change::Shards(3))).await;
    } else if nodes.len() < pick(&[3, 4, 4, 4, 6]) {
        cluster.join().await;
    } else {
        let node = pick(&nodes);
        trace(format_args!("{node} is to be removed"));
        within(10_000, cluster.change(|| Change::Remove(node))).await;
    }
}

fn note_coverage(cluster: &Sharded) {
    if cluster.map().is_some_and(|map| map.shards.values().any(is_moving)) {
        trace("a fault meets a move");
    }

    let mut leaders = cluster.data_groups().into_iter().filter_map(|group| group.leader());
    if leaders.any(|leader| leader.up().shard.stage_progress().borrow().staged_bytes > 0) {
        trace("a fault meets staged batches");
    }
}

async fn inject(cluster: &Sharded) {
    let mut groups = cluster.all_groups();
    let crash = pick(&[Crash::Kill, Crash::PowerCut]);
    groups.retain(|group| !group.machines().is_empty());
    let group = pick(&groups);
    let target = group.leader().filter(|_| chance(60)).unwrap_or_else(|| pick(&group.machines()));
    let node = target.id.node;
    let nodes = cluster.main.nodes();

    match random(0..16) {
        0..3 => disturb_network(&groups, node, &nodes),
        3..5 => disturb_network(&[group], node, &nodes),
        5..10 => {
            if let Some(running) = target.running().filter(|_| chance(25)) {
                tokio::spawn(async move { running.control.checkpoint().await });
            }
            target.crash_after(random(0..30), crash).await;
            if chance(75) {
                cluster.crash(node, crash);
            }
        }
        10 => {
            groups
                .iter()
                .flat_map(|group| group.machines())
                .for_each(|machine| machine.delay_syncs(pick(&[0, 20, 300])));
            sleep_ms(random(0..50)).await;
            nodes.iter().for_each(|node| cluster.crash(*node, crash));
            cluster.repair().await;
        }
        11 => target.delay_syncs(pick(&[20, 300, u64::MAX])),
        12 => {
            if let Some(running) = target.running() {
                target.trace("hands over, if it leads");
                tokio::spawn(async move { running.control.transfer_leadership(None).await });
            }
        }
        13..15 => repeat_commands(&group),
        _ => {
            trace("all machines are suspended, and their timers expire together");
            tokio::time::advance(Duration::from_millis(random(500..5000))).await;
        }
    }
}

fn disturb_network(groups: &[Arc<Cluster>], node: NodeId, all: &[NodeId]) {
    let link = pick(&[Link::Cut, Link::Stalled, Link::Slow, Link::Lossy]);
    let shape = random(0..5);
    let other = pick(all);
    for group in groups {
        trace(format_args!("the network of shard {} is disturbed", group.settings.shard));
        match shape {
            0 => group.network.set_both_ways(&[node], all, link),
            1 => group.network.set(&[node], all, link),
            2 => group.network.set(all, &[node], link),
            3 => group.network.set_both_ways(&[node], &[other], link),
            _ => group.network.set(all, all, Link::Lossy),
        }
    }
}

/// Proposes some earlier commands of the services again, as if they had been delayed.
pub(super) fn repeat_commands(group: &Cluster) {
    let Some(leader) = group.leader() else { return };
    leader.trace("receives old commands again");

    for command in group.journal.commands().filter(|_| chance(30)) {
        let shard = leader.up().shard;
        tokio::spawn(async move {
            match command {
                Command::OrderBatches(order) => _ = shard.propose(order).await,
                Command::PlaceDecisions(placement) => _ = shard.propose(placement).await,
                Command::PlanShard(plan) => _ = shard.propose(plan).await,
                Command::ReportShard(report) => _ = shard.propose(report).await,
                _ => {}
            }
        });
    }
}
