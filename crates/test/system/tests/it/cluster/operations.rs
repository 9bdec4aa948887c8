//! New addresses, copied directories, a log collector that hangs, and subscribers on a separated member.

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;

use daybook_net::blocking::{BodyReader, wait};
use daybook_net::http::open;
use daybook_test_harness::{Cluster, reserved_port};
use rustix::fs::OFlags;

use crate::cluster::client::{Ledger, assert_refused, http_client, launch, sql};

#[test]
fn all_members_can_move_at_once_but_a_copy_of_a_running_one_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    (1..=3).for_each(|node| drop(cluster.take(node).kill()));
    let copy = root.path().join("copy");
    assert!(Command::new("cp").arg("-a").args([cluster.launch(2).data(), &copy]).status().unwrap().success());

    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", reserved_port()));
    let join = addresses.join(",");
    for (node, address) in (1..).zip(&addresses) {
        *cluster.launch(node) = cluster.launch(node).clone().set("cluster.listen", address).set("cluster.join", &join);
    }
    cluster.restart(&[1, 2, 3]);
    cluster.wait_for(&[1, 2, 3], &[]);

    assert_refused(&launch(&copy).set("cluster.join", &join), "is a copy of a member that is running");
    ledger.check(&cluster);
}

#[test]
fn a_node_whose_standard_error_is_blocked_starts_serves_and_stops() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let mut pipe =
        OpenOptions::new().read(true).write(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(&path).unwrap();
    while pipe.write(b"x").is_ok() {}

    let blocked = launch(&root.path().join("first")).set("log.level", "debug");
    let first = blocked.spawn_after(&format!("exec 2>'{}'", path.display())).unwrap().wait_ready().unwrap();
    let second = launch(&root.path().join("second")).set("cluster.join", first.cluster()).start().unwrap();
    Ledger::default().append(second.http());
    sql(&first, "CREATE TABLE ledger (n bigint) FROM TOPIC ledger FORMAT JSON ENVELOPE APPEND").unwrap();
    sql(&first, "CREATE MATERIALIZED VIEW total AS SELECT count(*) + 76 AS n FROM ledger").unwrap();

    assert!(sql(&first, "SELECT n FROM total").unwrap().contains("77"));
    assert!(first.terminate().status.success());
}

#[test]
fn subscriptions_end_while_a_member_has_no_leader() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    sql(cluster.member(1), "CREATE TABLE ledger (n bigint) FROM TOPIC ledger FORMAT JSON ENVELOPE APPEND").unwrap();
    let http = cluster.member(1).http().to_owned();
    let subscribe = |path: &str| {
        let response = wait(open(http_client().get(format!("http://{http}{path}")))).unwrap();
        BufReader::new(BodyReader::new(response)).lines().map(Result::unwrap)
    };

    let paths = ["/streams/ledger-1?follow=true", "/sql/subscribe?query=SELECT+n+FROM+ledger"];
    let subscriptions = paths.map(subscribe);
    (2..=3).for_each(|node| drop(cluster.take(node).kill()));
    for lines in subscriptions {
        let text: String = lines.collect();
        assert!(text.contains("this member has no leader"), "{text}");
    }

    cluster.restart(&[2]);
    let mut events = subscribe(paths[0]);
    assert!(events.any(|line| line.contains("caught-up")));
    ledger.append(&http);
    assert!(events.any(|line| line.contains("noted")));
}
