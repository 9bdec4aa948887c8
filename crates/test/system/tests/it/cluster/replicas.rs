//! The replicas of data shards in a member's process.

use std::fs;
use std::path::Path;

use daybook_test_harness::{Cluster, Launch, Server, eventually, http_get};
use serde_json::Value;

use crate::cluster::client::{WAIT_MAX, assert_refused, launch, operate, produce, run_at, sql};

fn write_megabyte(member: &Server) -> Result<String, String> {
    produce(member, "large", &format!("{}\n", "x".repeat(100_000)).repeat(10))
}

fn wait_for_shards(member: &Server) {
    eventually("healthy shards", WAIT_MAX, || {
        let status: Value = serde_json::from_str(&http_get(member.http(), "/cluster").unwrap().body).unwrap();
        let is_healthy = |shard: &Value| shard["problem"].is_null() && shard["leader"] == shard["wanted"][0];
        if status["shards"].as_array().unwrap().iter().all(is_healthy) { Ok(()) } else { Err(status.to_string()) }
    });
}

/// In `text`, one space separates the columns.
fn wait_for_status(member: &Server, text: &str) {
    eventually(text, WAIT_MAX, || {
        let status = operate(member, "status")?;
        if Vec::from_iter(status.split_whitespace()).join(" ").contains(text) { Ok(()) } else { Err(status) }
    });
}

fn wait_for_log(member: &Server, text: &str) {
    eventually(text, WAIT_MAX, || if member.log().contains(text) { Ok(()) } else { Err(member.log()) });
}

fn assert_bytes(member: &Server, bytes: usize) {
    let rows = eventually("a query", WAIT_MAX, || sql(member, "SELECT sum(octet_length(value)) FROM records('large')"));
    assert!(rows.split_whitespace().any(|word| word == bytes.to_string()), "{rows}");
}

fn remove_segments(shard: &Path) {
    let partition = fs::read_dir(shard.join("partitions")).unwrap().next().unwrap().unwrap().path();
    let files = fs::read_dir(partition).unwrap().map(|file| file.unwrap().path());
    files
        .filter(|path| path.extension().is_some_and(|end| end == "seg"))
        .for_each(|path| fs::remove_file(path).unwrap());
}

#[test]
fn a_replica_catches_up_and_is_repaired_without_a_restart_of_its_member() {
    let root = tempfile::tempdir().unwrap();
    let device = tempfile::tempdir().unwrap();
    let settings = launch(root.path()).set("wal.dir", device.path().to_str().unwrap());
    let mut cluster = Cluster::start(settings.set("cluster.compare_interval_ms", "500"), 3);
    operate(cluster.member(1), "shards 1").unwrap();
    run_at(cluster.member(1), "topic create large").unwrap();
    assert!(operate(cluster.member(2), "abandon 1 --accept-loss").unwrap_err().contains("is not lost"));

    cluster.take(3).terminate();
    for _ in 0..8 {
        write_megabyte(cluster.member(1)).unwrap();
    }
    assert_refused(&cluster.launch(3).clone().set("wal.sync", "os"), "has data shards");

    let shard = cluster.launch(3).data().join("shard-1");
    let faults: [(&dyn Fn(), &str); 3] = [
        (&|| {}, "installed a snapshot"),
        (&|| remove_segments(&shard), "repaired a segment"),
        (&|| fs::remove_dir_all(shard.join("index")).unwrap(), "the checkpoint is damaged"),
    ];
    for (fault, repair) in faults {
        fault();
        cluster.restart(&[3]);
        wait_for_log(cluster.member(3), repair);
        wait_for_shards(cluster.member(3));
        assert_bytes(cluster.member(3), 8_000_000);

        let log = cluster.take(3).terminate().stderr;
        assert!(!log.contains("restarting") && !log.contains("the state differs"), "{log}");
    }
    assert!(shard.join("wal").is_symlink());

    // A member without a replica reads from the others.
    let joining = launch(&root.path().join("unsynced")).set("cluster.join", cluster.member(1).cluster());
    assert_refused(&joining.set("wal.sync", "os"), "data shards need");
    let fourth = cluster.add();
    assert_bytes(cluster.member(fourth), 8_000_000);
    assert!(!cluster.launch(fourth).data().join("shard-1").exists());
    cluster.terminate();
}

#[test]
fn a_shard_without_a_majority_is_reported_and_can_be_abandoned() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 5);
    operate(cluster.member(1), "shards 1").unwrap();
    run_at(cluster.member(1), "topic create large").unwrap();
    write_megabyte(cluster.member(1)).unwrap();
    wait_for_status(cluster.member(1), "5 of 5 voters ready; 1 can fail");

    drop(cluster.take(2).kill());
    drop(cluster.take(3).kill());
    let member = cluster.member(4);
    wait_for_status(member, "data shard 1 takes no writes");
    wait_for_status(member, "1 - 1,2,3 1 1 - node 2: unreachable");

    assert!(operate(member, "abandon 1").unwrap_err().contains("nothing was changed"));
    let report = eventually("the loss", WAIT_MAX, || operate(member, "abandon 1 --accept-loss"));
    assert!(report.contains("lost: topic large partition 0, offsets 0 to 9"), "{report}");

    wait_for_status(member, "1,4,5 1,4,5 1 0 B ready");
    produce(member, "large", "next").unwrap();
    assert_eq!(run_at(member, "consume large --format %o:%s").unwrap(), "10:next");
    assert!(run_at(member, "topic describe large").unwrap().contains("daybook.spread"));
}

#[test]
fn data_shards_are_refused_while_a_member_does_not_fsync() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 1);
    cluster.add_with(launch(&root.path().join("unsynced")).set("wal.sync", "os"));
    assert!(operate(cluster.member(1), "shards 1").unwrap_err().contains("node 2 has wal.sync"));
}

#[test]
fn a_full_replica_falls_behind_until_the_topic_is_deleted() {
    let root = tempfile::tempdir().unwrap();
    let small = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 1);
    cluster.add();
    let _follower =
        start_with_tmpfs(&launch(small.path()).set("cluster.join", cluster.member(1).cluster()), small.path());
    cluster.wait_for(&[1, 2, 3], &[]);

    let member = cluster.member(1);
    operate(member, "shards 1").unwrap();
    run_at(member, "topic create large").unwrap();
    for _ in 0..56 {
        eventually("a write", WAIT_MAX, || write_megabyte(member));
    }
    wait_for_status(member, "node 3: disk full");

    run_at(member, "topic delete --force large").unwrap();
    run_at(member, "topic create next --config min.insync.replicas=3").unwrap();
    eventually("a write", WAIT_MAX, || produce(member, "next", "x"));
}

#[test]
fn records_are_refused_while_only_the_device_of_the_log_is_full() {
    let root = tempfile::tempdir().unwrap();
    let small = tempfile::tempdir().unwrap();
    let server = start_with_tmpfs(&launch(root.path()).set("wal.dir", small.path().to_str().unwrap()), small.path());
    write_megabyte(&server).unwrap();

    let filler = format!("/proc/{}/root{}/filler", server.pid(), small.path().display());
    fs::write(&filler, vec![1; 30 << 20]).unwrap();
    wait_for_log(&server, "the disk is full");
    assert!(write_megabyte(&server).unwrap_err().contains("disk is full"));

    fs::remove_file(filler).unwrap();
    eventually("a write", WAIT_MAX, || write_megabyte(&server));
}

pub fn start_with_tmpfs(launch: &Launch, dir: &Path) -> Server {
    let mount = format!("mount -t tmpfs -o size=56m tmpfs {}", dir.display());
    let in_namespace = format!(r#"exec unshare -rm sh -c '{mount} && exec "$@"' sh "$@""#);
    launch.spawn_after(&in_namespace).unwrap().wait_ready().unwrap()
}
