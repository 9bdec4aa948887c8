//! Members that need entries which the leader has purged.

use daybook_test_harness::{Cluster, eventually, wait_until};
use rustix::process::Signal;

use crate::cluster::client::{Ledger, WAIT_MAX, daybook, launch, operate, sql};

const INSTALLED: &str = "installed a snapshot";

/// Writes several times the log that the members keep.
fn fill(cluster: &Cluster) {
    let leader = cluster.member(cluster.leader());
    let lines = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(lines.path(), format!("{}\n", "x".repeat(100_000)).repeat(20)).unwrap();
    for _ in 0..8 {
        daybook(&["produce", "filler", "--bootstrap", leader.kafka(), "--file", lines.path().to_str().unwrap()])
            .unwrap();
    }
}

/// The log is quiet while the member returns, which is the fault of openraft#1828.
#[test]
fn a_member_catches_up_by_snapshot_although_it_is_killed_meanwhile() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    sql(cluster.member(1), "CREATE TABLE ledger (n BIGINT) FROM TOPIC ledger FORMAT JSON").unwrap();
    sql(cluster.member(3), "CREATE MATERIALIZED VIEW total AS SELECT 1000 + count(*) FROM ledger").unwrap();
    cluster.take(3).terminate();
    ledger.check(&cluster);
    fill(&cluster);

    let mut log = String::new();
    for step in ["pulling a snapshot", "pulled a snapshot", "restarting to install"] {
        let process = cluster.launch(3).spawn().unwrap();
        wait_until(WAIT_MAX, || {
            (log.clone() + &process.log())
                .contains(step)
                .then_some(())
                .or(process.log().contains(INSTALLED).then_some(()))
        })
        .expect(step);
        log += &process.kill().stderr;
    }
    cluster.restart(&[3]);
    operate(cluster.member(3), "lead 3").unwrap();
    ledger.check(&cluster);
    for member in cluster.members() {
        eventually("the view", WAIT_MAX, || {
            sql(member, "SELECT * FROM total").and_then(|rows| if rows.contains("1008") { Ok(()) } else { Err(rows) })
        });
    }
    cluster.terminate();
    daybook(&["log", "verify", "--data", cluster.launch(3).data().to_str().unwrap()]).unwrap();
}

#[test]
fn a_serving_member_restarts_in_place_with_the_same_ports() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 1);
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    fill(&cluster);
    cluster.add();
    let learner = cluster.take(2);
    learner.signal(Signal::STOP);
    ledger.check(&cluster);
    fill(&cluster);
    // The restart drops the entries that wait for the learner in the leader's memory.
    cluster.take(1).terminate();
    cluster.restart(&[1]);
    ledger.check(&cluster);
    learner.signal(Signal::CONT);
    ledger.check_at(learner.http());
    let exit = learner.terminate();
    assert_eq!(exit.stderr.matches(INSTALLED).count(), 2, "one to join and one to catch up: {}", exit.stderr);
    assert_eq!((exit.status.code(), exit.stdout.lines().count()), (Some(0), 1));
}
