//! From one node to a cluster, and back into it after a restart.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use daybook_test_harness::{Cluster, eventually, http_get};
use rustix::process::Signal;

use crate::cluster::client::{Ledger, WAIT_MAX, assert_refused, daybook, launch, operate};

#[test]
fn a_node_that_was_killed_becomes_the_first_member() {
    let root = tempfile::tempdir().unwrap();
    let single = launch(&root.path().join("member-1")).start().unwrap();
    daybook(&["topic", "create", "orders", "--bootstrap", single.kafka()]).unwrap();
    single.kill();
    let identity = fs::read_to_string(root.path().join("member-1/node.toml")).unwrap();
    let cluster_id = identity.split('"').nth(1).unwrap();

    let mut cluster = Cluster::start(launch(root.path()), 1);
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    cluster.add();
    cluster.wait_for(&[1], &[2]);
    assert!(operate(cluster.member(2), "lead 2").unwrap_err().contains("learner"));
    cluster.add();
    cluster.wait_for(&[1, 2, 3], &[]);

    cluster.take(1).kill();
    ledger.check(&cluster);
    let leader = cluster.member(cluster.leader());
    assert!(daybook(&["topic", "list", "--bootstrap", leader.kafka()]).unwrap().contains("orders"));
    let status = operate(leader, "status --json").unwrap();
    assert!(status.contains(cluster_id), "{status}");
    assert!(operate(leader, "status").unwrap().contains("unreachable"));
}

#[test]
fn joining_checks_the_secret_and_never_founds_or_merges_a_cluster() {
    let root = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(launch(root.path()), 1);
    let first = root.path().join("member-1");
    let address = cluster.member(1).cluster();
    assert_eq!(fs::metadata(first.join("member.toml")).unwrap().permissions().mode() & 0o077, 0);
    let token = daybook(&["cluster", "token", "--data", first.to_str().unwrap()]).unwrap();

    let single = launch(&root.path().join("single"));
    for (key, value) in [("cluster.secret", "0123456789abcdef"), ("cluster.advertised", "localhost:0")] {
        let server = single.clone().set(key, value).start().unwrap();
        assert_refused(
            &launch(&root.path().join("stranger")).set("cluster.join", server.cluster()),
            "secret is missing",
        );
    }
    assert_refused(&single.set("cluster.join", &token), "cannot be merged");

    let new = launch(&root.path().join("new"));
    assert_refused(&new.clone().set("cluster.join", cluster.member(1).http()), "does not use the member protocol");
    assert_refused(
        &new.clone().set("cluster.join", &format!("0123456789abcdef@{address}")),
        "secret is missing or wrong",
    );
    assert_refused(&new, "has not finished joining");
    let _second = new.set("cluster.join", &token).start().unwrap();
    cluster.wait_for(&[1], &[2]);
}

#[test]
fn members_find_each_other_after_all_were_killed_and_two_have_moved() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    let http = cluster.member(1).http().to_owned();
    (1..=3).for_each(|node| drop(cluster.take(node).kill()));

    // Without a majority, a member answers operators but no clients.
    let alone = cluster.launch(1).spawn().unwrap();
    let ready = eventually("the HTTP port", WAIT_MAX, || http_get(&http, "/readyz").map_err(|error| error.to_string()));
    assert_eq!((ready.status, http_get(&http, "/streams/ledger-1").unwrap().status), (503, 503));
    assert!(daybook(&["cluster", "status", "--http", &http]).unwrap().ends_with("0 of 3 voters ready; writes need 2"));
    assert_eq!(alone.kill().stdout, "");

    for node in [2, 3] {
        *cluster.launch(node) = cluster.launch(node).clone().set("cluster.listen", &format!("127.0.0.{node}:0"));
    }
    cluster.restart(&[1, 2, 3]);
    cluster.wait_for(&[1, 2, 3], &[]);
    ledger.check(&cluster);
    cluster.take(1).terminate();
    ledger.check(&cluster);
}

/// A paused process closes no connection, so only the timeout detects it.
#[test]
fn a_paused_leader_is_replaced_and_follows_when_it_continues() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    let paused = cluster.take(cluster.leader());
    paused.signal(Signal::STOP);
    cluster.leader();
    ledger.check(&cluster);
    eventually("the metric", WAIT_MAX, || {
        let metrics = http_get(cluster.member(cluster.leader()).http(), "/metrics").unwrap().body;
        if metrics.contains("daybook_cluster_voters_behind 1\n") { Ok(()) } else { Err(metrics) }
    });
    paused.signal(Signal::CONT);
    ledger.append(paused.http());
    ledger.check(&cluster);
    ledger.check_at(paused.http());
}
