//! A follower whose disk is smaller than the leader's.

use daybook_test_requires::requires;
use daybook_test_server::{Cluster, eventually};

use crate::client::{WAIT_MAX, launch, operate, produce, run_at};

#[requires(mount)]
#[test]
fn records_are_refused_while_a_follower_is_full_and_a_deletion_ends_that() {
    let (root, small) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mount = format!("mount -t tmpfs -o size=48m tmpfs {}", small.path().display());
    let mut cluster = Cluster::start(launch(root.path()), 1);
    cluster.add();
    let joining = launch(small.path()).set("cluster.join", cluster.member(1).cluster());
    let in_namespace = format!(r#"exec unshare -rm sh -c '{mount} && exec "$@"' sh "$@""#);
    let follower = joining.spawn_after(&in_namespace).unwrap().wait_ready().unwrap();
    cluster.wait_for(&[1, 2, 3], &[]);

    let (leader, lines) = (cluster.member(1), format!("{}\n", "x".repeat(100_000)).repeat(10));
    run_at(leader, "topic create large --config min.insync.replicas=3").unwrap();
    let refusal = (0..48).find_map(|_| produce(leader, "large", &lines).err()).unwrap();
    assert!(refusal.contains("disk is full"), "{refusal}");
    assert!(produce(leader, "large --acks 1 --header daybook-ack=accepted", "x").unwrap_err().contains("disk is full"));
    assert!(operate(leader, "status").unwrap().contains("disk full"));
    run_at(leader, "topic delete large").unwrap();
    eventually("a write", WAIT_MAX, || run_at(&follower, "stream append next-1 --type noted --data 1"));
}
