//! Directed runs for rules of the design that random faults check only weakly. Durations are simulated time.

use std::sync::Arc;

use daybook_command::{AllocateProducerId, ProposeError};
use daybook_wal::SyncPolicy;

use crate::cluster::operator::Cluster;
use crate::cluster::run::{check, now_ms, sleep_ms, within};
use crate::cluster::workload::Workload;
use crate::cluster::world::{Crash, Link, Settings};

/// A cluster whose clients have begun to write.
pub async fn under_load(settings: Settings) -> (Arc<Cluster>, Arc<Workload>) {
    let cluster = Cluster::start(settings).await;
    let workload = Workload::start(&cluster, 2000).await;
    write_for_a_moment(&workload).await;
    (cluster, workload)
}

/// Returns while requests are in flight.
pub async fn write_for_a_moment(workload: &Workload) {
    for pause_ms in [50, 50, 5] {
        workload.burst();
        sleep_ms(pause_ms).await;
    }
}

/// A follower's disk ignores fsyncs and then loses power. The leader must send the lost entries again.
pub async fn lose_synced_writes(cluster: &Arc<Cluster>, workload: &Workload) {
    cluster.progress().await;
    cluster.converge().await;
    let [_, follower] = cluster.roles().await;
    follower.trace("ignores fsyncs");
    follower.up().process.faults.lock().ignores_syncs = true;
    write_for_a_moment(workload).await;
    follower.crash(Crash::PowerCut).await;
    follower.state.lock().was_ever_damaged = true;
    follower.start(cluster);
    cluster.converge().await;
}

#[test]
fn a_follower_whose_disk_ignored_fsyncs_is_repaired() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        lose_synced_writes(&cluster, &workload).await;
        workload.finish().await;
    });
}

#[test]
fn a_leader_in_a_minority_answers_unknown() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let [leader] = cluster.roles().await;
        cluster.network.set(&cluster.nodes(), &[leader.id.node], Link::Cut);
        assert_eq!(within(4000, leader.up().shard.propose(AllocateProducerId)).await, Some(Err(ProposeError::Unknown)));
        cluster.progress().await;
    });
}

#[test]
fn a_member_that_was_cut_off_causes_no_election() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let [leader, follower] = cluster.roles().await;
        let term = cluster.term();
        for unreachable in [vec![leader.id.node], cluster.nodes()] {
            cluster.network.set_both_ways(&[follower.id.node], &unreachable, Link::Cut);
            sleep_ms(8000).await;
            cluster.network.heal();
            cluster.converge().await;
        }
        assert_eq!(cluster.term(), term);
    });
}

#[test]
fn an_emptied_disk_does_not_vote() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [leader, current, stale] = cluster.roles().await;
        stale.crash(Crash::Kill).await;
        cluster.progress().await;
        leader.crash(Crash::Kill).await;
        let empty = cluster.wipe(&current).await;
        stale.start(&cluster);
        sleep_ms(10_000).await;
        assert!(cluster.leader().is_none());
        leader.start(&cluster);
        cluster.expect("the member is replaced", cluster.replace(&current, empty)).await;
        workload.finish().await;
    });
}

#[test]
fn one_slow_disk_does_not_delay_writes() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let [leader, follower] = cluster.roles().await;
        for slow in [&follower, &leader] {
            slow.delay_syncs(300);
            assert!(
                within(30, leader.up().shard.propose(AllocateProducerId)).await.is_some_and(|answer| answer.is_ok())
            );
            slow.delay_syncs(0);
            sleep_ms(100).await;
        }
    });
}

#[test]
fn an_orderly_stop_of_the_leader_needs_no_election_timeout() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [leader] = cluster.roles().await;
        let began_ms = now_ms();
        leader.stop().await;
        cluster.progress().await;
        assert!(now_ms() - began_ms < 200, "writes paused for {} ms", now_ms() - began_ms);
        workload.finish().await;
    });
}

#[test]
fn the_first_member_remembers_the_others_after_a_power_failure() {
    check(async || {
        let cluster = Cluster::start(Settings { sync: SyncPolicy::Os, ..Settings::default() }).await;
        let [first] = cluster.roles().await;
        cluster.isolate(&first, Link::Cut);
        first.crash(Crash::PowerCut).await;
        first.start(&cluster);
        cluster.progress().await;
        assert_eq!(first.up().shard.leads(), None);
    });
}

#[test]
fn the_longest_log_wins_after_a_majority_has_lost_power() {
    check(async || {
        let (cluster, workload) =
            under_load(Settings { sync: SyncPolicy::Os, segment_bytes: 65_536, ..Settings::default() }).await;
        let [leader, second, third] = cluster.roles().await;
        tokio::join!(leader.crash(Crash::Kill), second.crash(Crash::PowerCut), third.crash(Crash::PowerCut));
        second.start(&cluster);
        third.start(&cluster);
        sleep_ms(8000).await;
        workload.finish().await;
    });
}

#[test]
fn a_write_is_acknowledged_only_after_a_majority_has_fsynced_it() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let [leader, second, third] = cluster.roles().await;
        for slow in [[&leader, &second], [&second, &third]] {
            slow.iter().for_each(|machine| machine.delay_syncs(u64::MAX));
            let mut pending = leader.up().shard.submit(AllocateProducerId).await.unwrap();
            assert!(within(500, &mut pending).await.is_none());
            cluster.repair().await;
            pending.await.unwrap();
        }
    });
}
