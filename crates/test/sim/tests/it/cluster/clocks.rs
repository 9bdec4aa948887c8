//! Wrong clocks, and members that are unfit to lead. The journal checks the time of every entry.

use daybook_shard::ControlError;

use crate::cluster::operator::Cluster;
use crate::cluster::run::{check, sleep_ms};
use crate::cluster::world::{Crash, Machine, Settings, true_time_ms};

pub const DAY_MS: i64 = 86_400_000;

/// The error in seconds of the time by which the member deletes data; `None` if it deletes nothing.
fn retention_error(machine: &Machine) -> Option<i64> {
    machine.up().shard.clock().trusted_ms().map(|time_ms| (time_ms - true_time_ms()) / 1000)
}

async fn until_another_leads(cluster: &Cluster, machine: &Machine) {
    cluster.until("another member leads", || cluster.leader().is_some_and(|leader| leader.id != machine.id)).await;
}

#[test]
fn a_leader_whose_clock_jumps_hands_over_until_it_is_corrected() {
    for error_ms in [30 * DAY_MS, -30 * DAY_MS] {
        check(async || {
            let cluster = Cluster::start(Settings::default()).await;
            let [wrong] = cluster.roles().await;
            wrong.set_clock_error(error_ms);
            cluster.progress().await;
            until_another_leads(&cluster, &wrong).await;
            assert_eq!(retention_error(&wrong), Some(0));

            let control = cluster.leader().unwrap().up().control;
            let refusal = control.transfer_leadership(Some(wrong.id)).await;
            assert!(matches!(refusal, Err(ControlError::Refused { cause }) if cause.contains("wrong clock")));

            wrong.set_clock_error(0);
            sleep_ms(2000).await;
            control.transfer_leadership(Some(wrong.id)).await.unwrap();
        });
    }
}

#[test]
fn two_members_that_disagree_accept_writes_and_delete_nothing() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let [absent, wrong, stale] = cluster.roles().await;
        stale.crash(Crash::Kill).await;
        cluster.progress().await;
        tokio::join!(absent.crash(Crash::Kill), wrong.crash(Crash::Kill));

        // Only the member with the wrong clock can win.
        wrong.set_clock_error(30 * DAY_MS);
        wrong.start(&cluster);
        stale.start(&cluster);
        cluster.progress().await;
        until_another_leads(&cluster, &wrong).await;
        assert_eq!([retention_error(&wrong), retention_error(&stale)], [None, None]);

        absent.start(&cluster);
        cluster.until("retention continues", || retention_error(&stale) == Some(0)).await;
    });
}

#[test]
fn a_single_node_pauses_retention_until_a_jump_is_undone_or_has_lasted() {
    check(async || {
        let cluster = Cluster::start(Settings { voters: 1, ..Settings::default() }).await;
        let [node] = cluster.roles().await;
        for error_ms in [30 * DAY_MS, -30 * DAY_MS] {
            node.set_clock_error(error_ms);
            for wait_ms in [0, 100_000] {
                sleep_ms(wait_ms).await;
                assert_eq!(retention_error(&node), None);
                assert_eq!((node.up().shard.clock().record_time_ms() - true_time_ms() - error_ms.max(0)) / 1000, 0);
                cluster.progress().await;
            }
            node.set_clock_error(0);
            assert_eq!(retention_error(&node), Some(0));
        }

        // A jump of an hour is accepted after 150 seconds.
        node.set_clock_error(3_600_000);
        sleep_ms(145_000).await;
        assert_eq!(retention_error(&node), None);
        sleep_ms(10_000).await;
        assert_eq!(retention_error(&node), Some(3600));
    });
}

#[test]
fn an_unfit_member_leads_only_if_no_other_can() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let [first, fit, third] = cluster.roles().await;
        for machine in [&third, &first] {
            machine.up().control.set_unfit_to_lead("a test", true);
            sleep_ms(2000).await;
        }
        assert_eq!(cluster.leader().unwrap().id, fit.id);

        fit.crash(Crash::Kill).await;
        cluster.progress().await;
        let term = cluster.term();
        sleep_ms(15_000).await;
        assert_eq!(cluster.term(), term);
    });
}
