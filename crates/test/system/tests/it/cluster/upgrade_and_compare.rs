//! A rolling upgrade, and the comparison of states that would reveal a faulty one.

use daybook_kv::{Op, Options, Space, Store};
use daybook_test_harness::{Cluster, Server, eventually, http_get};

use crate::cluster::client::{Ledger, WAIT_MAX, launch, operate};

const DIFFERS: &str = "the state differs";

/// Writes until `member` has made another comparison. Returns how many have found a difference since its start.
fn differences_after_a_comparison(member: &Server, ledger: &mut Ledger) -> u64 {
    let count = |name: &str| {
        let metrics = http_get(member.http(), "/metrics").map(|answer| answer.body).unwrap_or_default();
        let prefix = format!("daybook_cluster_states_{name}_total ");
        metrics.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).unwrap_or(0)
    };
    let before = count("compared");
    eventually("a comparison", WAIT_MAX, || {
        ledger.append(member.http());
        if count("compared") > before { Ok(()) } else { Err(member.log()) }
    });
    count("different")
}

/// The steps of an upgrade, with one program. `cargo xtask suite cluster` can use two.
#[test]
fn databend_19794_states_are_equal_after_a_rolling_upgrade() {
    let root = tempfile::tempdir().unwrap();
    let launch = launch(root.path()).set("cluster.compare_interval_ms", "500");
    let mut cluster = Cluster::start(launch, 3);
    let mut ledger = Ledger::default();
    for node in 1..=3 {
        ledger.check(&cluster);
        // One member replays its log, and the others start from a checkpoint.
        let server = cluster.take(node);
        drop(if node == 2 { server.kill() } else { server.terminate() });
        ledger.check(&cluster);
        cluster.restart(&[node]);
    }
    operate(cluster.member(3), "upgrade").unwrap();
    ledger.check(&cluster);
    for member in cluster.members() {
        assert_eq!(differences_after_a_comparison(member, &mut ledger), 0, "{}", member.log());
    }
}

#[test]
fn a_leader_whose_state_differs_takes_the_state_of_the_majority() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(launch(root.path()), 3);
    let mut ledger = Ledger::default();
    ledger.check(&cluster);
    cluster.take(3).terminate();
    // Changes the next producer id, with valid checksums.
    let index = Store::open(&cluster.launch(3).data().join("shard-0/index"), Options::default()).unwrap();
    let mut value = index.get(Space::Meta, b"state").unwrap().unwrap().to_vec();
    *value.last_mut().unwrap() ^= 64;
    index.commit(vec![Op::Put { space: Space::Meta, key: "state".into(), value: value.into() }]).unwrap();
    drop(index);

    // Only this member asks for digests, so it leads when they are compared.
    *cluster.launch(3) = cluster.launch(3).clone().set("cluster.compare_interval_ms", "500");
    cluster.restart(&[3]);
    let damaged = cluster.member(3);
    operate(cluster.member(1), "lead 3").unwrap();
    eventually("the replacement", WAIT_MAX, || {
        ledger.append(cluster.member(1).http());
        if damaged.log().contains("installed a snapshot") { Ok(()) } else { Err(damaged.log()) }
    });
    assert!(damaged.log().lines().any(|line| line.contains(DIFFERS) && line.contains("[\"counters\"]")));

    cluster.wait_for(&[1, 2, 3], &[]);
    operate(damaged, "lead 3").unwrap();
    assert_eq!(differences_after_a_comparison(damaged, &mut ledger), 0);
    ledger.check(&cluster);
    assert!([1, 2].iter().all(|node| !cluster.member(*node).log().contains("replace the state")));
}
