//! `daybook serve --members 3`.

use std::fs;

use crate::cluster::client::{Ledger, daybook, launch};

#[test]
fn one_command_starts_and_restarts_a_cluster_and_leaves_no_process() {
    let root = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::default();
    for is_killed in [true, false] {
        let process = launch(root.path()).spawn_with(|command| _ = command.args(["--members", "3"]));
        let server = process.unwrap().wait_ready().unwrap();
        let members: Vec<_> = server.http().split(',').collect();
        assert!(daybook(&["cluster", "status", "--http", members[0]]).unwrap().contains("of 3 voters ready"));
        ledger.append(members[1]);
        ledger.check_at(members[2]);
        if is_killed {
            server.kill();
        } else {
            assert!(server.terminate().status.success());
        }
        for member in 1..=3 {
            let lock = root.path().join(format!("member-{member}/lock"));
            let has_stopped = || fs::read(&lock).unwrap().is_empty().then_some(());
            daybook_test_harness::wait_until(crate::cluster::client::WAIT_MAX, has_stopped)
                .expect("an orderly stop clears the pid");
        }
    }
}
