//! Switchovers and promotions between two regions with a round trip of 80 ms. Each has three members that can vote, and
//! the first also has a serving member.

use std::sync::Arc;

use daybook_command::{MemberProfile, PlanShard, ReportShard, Role};
use daybook_membership::{Change, Refusal, Switchover, switching_shards};
use daybook_types::{NodeId, NodeRole, ShardId};

use super::operator::{answer, expect};
use super::promotion::promote;
use super::{NEVER, Sharded, destroy};
use crate::cluster::operator::Cluster;
use crate::cluster::random::run_seeds;
use crate::cluster::run::{chance, check_once, pick, random, simulate, sleep_ms, trace};
use crate::cluster::scenarios::write_for_a_moment;
use crate::cluster::workload::Workload;
use crate::cluster::world::{Crash, Link, Settings};

const SEEDS: u64 = 1;
const FIRST: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SECOND: [NodeId; 3] = [NodeId(4), NodeId(5), NodeId(6)];
const SERVING: NodeId = NodeId(7);

#[test]
fn random_switchovers_with_faults_lose_nothing() {
    run_seeds(SEEDS, &["a fault meets a switchover", "the switchover is undone"], async || {
        let (cluster, workload) = start(pick(&[2000, 1 << 20])).await;
        for _ in 0..2 {
            switch_over(&cluster, &workload).await;
        }
        cluster.finish(&workload).await;
    });
}

#[test]
fn random_promotions_keep_a_prefix_of_the_log() {
    let coverage = ["acknowledged records are lost", "shard 0 is cut back", "the standbys have different prefixes"];
    run_seeds(SEEDS, &coverage, promotions_run);
}

/// In this run, a standby restarts before the first checkpoint of a data shard, and a promotion follows.
#[test]
fn a_standby_waits_for_a_replica_that_has_no_checkpoint_yet() {
    let report = simulate(16_403, promotions_run());
    assert!(report.violation.is_none(), "{report}");
}

async fn promotions_run() {
    let (mut cluster, mut workload) = start(1 << 20).await;
    for _ in 0..2 {
        if chance(30) {
            switch_over(&cluster, &workload).await;
        }
        fail_link(&cluster, &workload).await;
        (cluster, workload) = promote(&cluster, &workload).await;
        expect_primary_voters(&cluster).await;
    }
    cluster.finish(&workload).await;
}

/// A deliberate bug: shard 0 of the standbys does not wait for their replicas.
#[test]
fn a_standby_that_applies_ahead_of_its_replicas_is_found() {
    let report = simulate(0, async {
        let (cluster, workload) = start(1 << 20).await;
        cluster.data_groups().iter().for_each(|group| separate(group, Link::Cut));
        sleep_ms(500).await;
        for group in cluster.data_groups() {
            group.machines().iter().for_each(|replica| replica.prefix().set_stored(group.settings.shard, false));
        }

        sleep_ms(5000).await;
        promote(&cluster, &workload).await;
    });
    assert!(report.violation.as_ref().is_some_and(|text| text.contains("no standby has a prefix")), "{report}");
}

#[test]
fn a_switchover_needs_three_standbys_that_have_all_shards() {
    check_once(async || {
        let (cluster, workload) = start(1 << 20).await;
        cluster.data_groups().iter().for_each(|group| group.network.set(&FIRST, &SECOND[..1], Link::Cut));
        sleep_ms(5000).await;

        let check = request("second").check(&cluster.handle()).unwrap();
        sleep_ms(1000).await;
        let obstacles = SECOND.map(|node| check.obstacle(|shard| answer(&cluster, node, shard)));
        assert!(matches!(&obstacles, [Some(cause), None, None] if cause.contains("behind")), "{obstacles:?}");

        cluster.repair().await;
        cluster.change(|| Change::Remove(SECOND[0])).await.unwrap();
        cluster.balanced().await;
        let refusal = cluster.change(|| Change::Switchover(request("second"))).await.unwrap_err();
        assert_eq!(refusal.to_string(), Refusal::FewStandbys { region: "second".to_owned(), standbys: 2 }.to_string());

        let accepted = || Change::Switchover(Switchover { accepts_one_voter: true, ..request("second") });
        cluster.change(accepted).await.unwrap();
        await_end(&cluster).await;
        cluster.finish(&workload).await;
    });
}

#[test]
fn a_switchover_whose_standby_is_lost_takes_writes_and_ends_after_its_removal() {
    check_once(async || {
        let (cluster, workload) = start(1 << 20).await;
        for group in cluster.all_groups() {
            destroy(&group, &group.machine(SECOND[0]).unwrap());
        }
        sleep_ms(5000).await;

        cluster.change(|| Change::Switchover(request("second"))).await.unwrap();
        sleep_ms(10_000).await;
        cluster.main.progress().await;
        assert!(cluster.all_groups().iter().all(|group| voters(group) == FIRST));

        cluster.change(|| Change::Remove(SECOND[0])).await.unwrap();
        await_end(&cluster).await;
        cluster.finish(&workload).await;
    });
}

#[test]
fn a_plan_that_completes_after_its_switchover_was_undone_deletes_no_replica() {
    check_once(async || {
        let (cluster, _workload) = start(1 << 20).await;
        let roles = cluster.handle().member_roles();
        let shard = ShardId(1);
        let info = cluster.info(shard);

        let mut planned = Arc::unwrap_or_clone(cluster.map().unwrap());
        planned.plan(&PlanShard { shard, generation: info.generation, nodes: SECOND.to_vec() }, &mut 100).unwrap();
        let leader = planned.shards[&shard].wanted[0];
        let mut completed = planned.clone();
        completed.report(&ReportShard { leader, completed: info.generation + 1, ..info.report.unwrap() }).unwrap();
        completed.assign_standbys(&planned, &roles, &mut 100);
        assert_eq!(completed.shards[&shard].standbys, info.wanted);
    });
}

pub(super) fn profile(settings: &Settings, node: NodeId) -> MemberProfile {
    match settings.far_nodes {
        [] => MemberProfile::default(),
        far if far.contains(&node) => MemberProfile { region: "second".to_owned(), ..MemberProfile::default() },
        _ => MemberProfile { is_serving: node == SERVING, ..MemberProfile::default() },
    }
}

async fn start(log_keep_bytes: u64) -> (Arc<Sharded>, Arc<Workload>) {
    let checkpoint_wal_bytes = pick(&[3000, 8000, 1 << 20]);
    let settings = Settings { far_nodes: &SECOND, checkpoint_wal_bytes, log_keep_bytes, ..Settings::default() };
    let cluster = Sharded::start(settings, 2, NEVER).await;
    cluster.change(|| Change::Upgrade).await.unwrap();

    let workload = Workload::start(&cluster.main, 3000).await;
    while cluster.join().await != SERVING {}
    expect_primary_voters(&cluster).await;
    (cluster, workload)
}

fn request(region: &str) -> Switchover {
    Switchover { region: region.to_owned(), accepts_one_voter: false }
}

async fn switch_over(cluster: &Sharded, workload: &Workload) {
    let former = cluster.handle().member_roles().primary_region().to_owned();
    let target = if former == "first" { "second" } else { "first" };
    let replicas = replica_ids(cluster);
    trace(format_args!("a switchover to region {target} begins"));
    cluster.change(|| Change::Switchover(request(target))).await.unwrap();

    for _ in 0..random(0..4) {
        sleep_ms(random(0..800)).await;
        write_for_a_moment(workload).await;
        if !has_ended(cluster) {
            trace("a fault meets a switchover");
        }
        inject(cluster);
        sleep_ms(random(0..pick(&[100, 5000]))).await;
        cluster.repair().await;
    }

    if !has_ended(cluster) && chance(25) {
        trace("the switchover is undone");
        cluster.change(|| Change::Switchover(request(&former))).await.unwrap();
    }
    expect_primary_voters(cluster).await;
    assert_eq!(replica_ids(cluster), replicas, "the switchover has replaced a replica");
}

fn inject(cluster: &Sharded) {
    let group = pick(&cluster.all_groups());
    let victims = match random(0..6) {
        0 => return cluster.all_groups().iter().for_each(|group| separate(group, Link::Cut)),
        1 => return separate(&group, pick(&[Link::Cut, Link::Stalled, Link::Slow, Link::Lossy])),
        2 => pick(&[FIRST.to_vec(), SECOND.to_vec(), cluster.main.nodes()]),
        3 => vec![pick(&cluster.main.nodes())],
        _ => Vec::from_iter(group.leader().map(|leader| leader.id.node)),
    };

    let crash = pick(&[Crash::Kill, Crash::PowerCut]);
    victims.into_iter().for_each(|node| cluster.crash(node, crash));
}

/// Lets the link fail in steps, so that the shards and the standbys end at different times.
async fn fail_link(cluster: &Sharded, workload: &Workload) {
    let roles = cluster.handle().member_roles();
    let [primary, standbys] = [NodeRole::Voter, NodeRole::Standby].map(|role| Vec::from_iter(roles.nodes_with(role)));

    for _ in 0..random(1..5) {
        let affected = if chance(50) { standbys.clone() } else { vec![pick(&standbys)] };
        pick(&cluster.all_groups()).network.set(&primary, &affected, pick(&[Link::Cut, Link::Slow, Link::Lossy]));
        write_for_a_moment(workload).await;
        sleep_ms(random(0..pick(&[50, 1500]))).await;
    }
    for node in standbys.into_iter().filter(|_| chance(30)) {
        cluster.crash(node, pick(&[Crash::Kill, Crash::PowerCut]));
    }
}

fn separate(group: &Cluster, link: Link) {
    group.network.set_both_ways(&[&FIRST[..], &[SERVING]].concat(), &SECOND, link);
}

fn has_ended(cluster: &Sharded) -> bool {
    cluster.main.leader().is_some_and(|leader| switching_shards(&leader.up().shard).is_empty())
}

async fn await_end(cluster: &Sharded) {
    let wait = async {
        while !has_ended(cluster) {
            sleep_ms(100).await;
        }
    };
    expect(cluster, wait, || "the switchover does not end".to_owned()).await;
}

/// Waits until all replicas follow, and checks that exactly the members of the primary region vote.
async fn expect_primary_voters(cluster: &Sharded) {
    await_end(cluster).await;
    cluster.balanced().await;

    let expected = Vec::from_iter(cluster.handle().member_roles().nodes_with(NodeRole::Voter));
    for group in cluster.all_groups() {
        let has_caught_up = || {
            let members = group.leader().map(|leader| leader.up().shard.members()).unwrap_or_default();
            members.iter().filter(|member| member.in_sync).count() == group.machines().len()
        };
        group.until("all replicas are in sync", has_caught_up).await;
        assert_eq!(voters(&group), expected, "shard {} has other voters", group.settings.shard);
    }
}

fn voters(group: &Cluster) -> Vec<NodeId> {
    let members = group.leader().unwrap().up().shard.members();
    members.iter().filter(|member| member.role == Role::Voter).map(|member| member.id.node).collect()
}

fn replica_ids(cluster: &Sharded) -> Vec<(ShardId, Vec<u32>)> {
    let incarnations = |group: &Cluster| group.machines().iter().map(|machine| machine.id.incarnation).collect();
    cluster.data_groups().iter().map(|group| (group.settings.shard, incarnations(group))).collect()
}
