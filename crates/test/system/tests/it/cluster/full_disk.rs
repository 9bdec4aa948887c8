//! Members whose disks are smaller than those of the others.

use std::fs;
use std::path::PathBuf;

use daybook_test_harness::{Cluster, Server, eventually, http_get};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::client::{WAIT_MAX, launch, operate, produce, run_at, sql};

/// A member with a file system of its own.
struct SmallMember {
    server: Server,
    dir: TempDir,
}

impl SmallMember {
    fn join(cluster: &Cluster, megabytes: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mount = format!("mount -t tmpfs -o size={megabytes}m tmpfs {}", dir.path().display());
        let in_namespace = format!(r#"exec unshare -rm sh -c '{mount} && exec "$@"' sh "$@""#);
        let joining = launch(dir.path()).set("cluster.join", cluster.member(1).cluster());
        Self { server: joining.spawn_after(&in_namespace).unwrap().wait_ready().unwrap(), dir }
    }

    /// A path on its disk, for a file of another program.
    fn filler(&self) -> PathBuf {
        format!("/proc/{}/root{}/filler", self.server.pid(), self.dir.path().display()).into()
    }

    /// Also checks that no write has failed on it.
    fn wait_for_bytes(&self, topic: &str, bytes: usize) {
        eventually("the records", WAIT_MAX, || {
            let rows = sql(&self.server, &format!("SELECT sum(octet_length(value)) FROM records('{topic}')"))?;
            if rows.split_whitespace().any(|word| word == bytes.to_string()) { Ok(()) } else { Err(rows) }
        });
        assert!(!self.server.log().contains("No space left"), "{}", self.server.log());
    }
}

fn write_megabytes(member: &Server, topic: &str, count: usize) -> Result<String, String> {
    produce(member, topic, &format!("{}\n", "x".repeat(100_000)).repeat(10 * count))
}

fn wait_for_status(member: &Server, text: &str) {
    eventually(text, WAIT_MAX, || {
        let status = operate(member, "status")?;
        if status.contains(text) { Ok(()) } else { Err(status) }
    });
}

#[test]
fn a_full_leader_hands_over_and_returns_after_a_deletion() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 1);
    cluster.add();
    let small = SmallMember::join(&cluster, 56);
    cluster.wait_for(&[1, 2, 3], &[]);

    let member = cluster.member(1);
    run_at(member, "topic create large").unwrap();
    eventually("the handover", WAIT_MAX, || operate(member, "lead 3"));
    for _ in 0..16 {
        eventually("a write", WAIT_MAX, || write_megabytes(member, "large", 4));
    }
    wait_for_status(member, "disk full: the snapshot needs");
    assert_eq!(http_get(small.server.http(), "/readyz").unwrap().status, 503);

    // The new records fit only in place of the old ones.
    run_at(member, "topic create next").unwrap();
    write_megabytes(member, "next", 4).unwrap();
    run_at(member, "topic delete --force large").unwrap();
    small.wait_for_bytes("next", 4_000_000);

    // The message is repeated only if the member restarts without getting the snapshot.
    let log = small.server.log();
    assert!(log.matches("cannot catch up until").count() <= log.matches("restarting to").count(), "{log}");
}

#[test]
fn records_are_refused_while_the_majority_needs_a_full_member_and_a_deletion_ends_that() {
    let root = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(launch(root.path()), 1);
    let followers = [48, 48].map(|megabytes| SmallMember::join(&cluster, megabytes));
    cluster.wait_for(&[1, 2, 3], &[]);

    let leader = cluster.member(1);
    run_at(leader, "topic create large").unwrap();
    let refusal = (0..48).find_map(|_| write_megabytes(leader, "large", 1).err()).unwrap();
    assert!(refusal.contains("disk is full"), "{refusal}");

    run_at(leader, "topic delete --force large").unwrap();
    for follower in &followers {
        eventually("a write", WAIT_MAX, || run_at(&follower.server, "stream append next-1 --type noted --data 1"));
    }
}

#[test]
fn a_learner_reuses_its_segment_when_the_rest_fits() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 1);
    let small = SmallMember::join(&cluster, 126);
    run_at(cluster.member(1), "topic create large").unwrap();
    for _ in 0..10 {
        write_megabytes(cluster.member(1), "large", 4).unwrap();
    }
    small.wait_for_bytes("large", 40_000_000);

    small.server.signal(Signal::STOP);
    let disk = rustix::fs::statvfs(small.filler().parent().unwrap()).unwrap();
    fs::write(small.filler(), vec![1; (disk.f_bavail * disk.f_frsize) as usize - (20 << 20)]).unwrap();
    for _ in 0..6 {
        write_megabytes(cluster.member(1), "large", 4).unwrap();
    }
    // The restart drops the entries that wait for the learner in the leader's memory.
    cluster.take(1).terminate();
    cluster.restart(&[1]);
    small.server.signal(Signal::CONT);
    wait_for_status(cluster.member(1), "disk full: the snapshot needs");
    write_megabytes(cluster.member(1), "large", 1).unwrap();

    // The disk has no room for a second copy of the segment.
    fs::remove_file(small.filler()).unwrap();
    small.wait_for_bytes("large", 65_000_000);
    assert!(small.server.log().contains("in place of the old files"), "{}", small.server.log());
}
