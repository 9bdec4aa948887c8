//! One scavenge erases on all members.

use std::path::Path;

use daybook_test_harness::{Cluster, eventually, files_with};

use crate::cluster::client::{WAIT_MAX, launch, run_at};

const SECRET: &str = "5318008420";

fn has_secret(path: &Path) -> bool {
    !files_with(SECRET, path).is_empty()
}

#[test]
fn a_scavenge_reaches_a_member_that_was_down_and_names_it_until_then() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    let stored = || [1, 2, 3].map(|node| has_secret(&root.path().join(format!("member-{node}"))));
    run_at(cluster.member(3), &format!("stream append guest-1 --type noted --data {SECRET}")).unwrap();
    cluster.take(3).terminate();
    run_at(cluster.member(2), "stream delete guest-1 --tombstone").unwrap();
    assert_eq!(stored(), [true; 3]);
    let report = run_at(cluster.member(2), "stream scavenge").unwrap();
    assert!(report.contains("on node 3: all events"), "{report}");

    // The command waits only for members that are in sync. A slow node 1 is not, and is then named like node 3.
    if report.contains("on node 1") {
        eventually("the scavenge on node 1", WAIT_MAX, || {
            let report = run_at(cluster.member(2), "stream scavenge --describe")?;
            if report.contains("on node 1") { Err(report) } else { Ok(()) }
        });
    }
    assert_eq!(stored(), [false, false, true]);
    cluster.restart(&[3]);
    eventually("the scavenge on node 3", WAIT_MAX, || {
        let report = run_at(cluster.member(2), "stream scavenge --describe")?;
        if report.contains("on node") { Err(report) } else { Ok(()) }
    });
    assert_eq!(stored(), [false; 3]);
}
