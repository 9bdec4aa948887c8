//! Tests a view whose topic is stored on data shards. While one of them is briefly unreachable, the view must wait
//! without closing, and must then miss no step.

use std::io;
use std::sync::Arc;

use daybook_command::{AlterTopicConfigs, PlanShard};
use daybook_handle::{RemoteReplicas, ReplicaAnswer, ReplicaRead};
use daybook_types::{NodeId, PartitionId, ShardId};
use tokio::sync::watch;

use crate::harness::{Node, ORDERS, SPEND, options, order};

/// Counts the reads that it refuses.
#[derive(Debug)]
struct Unreachable(watch::Sender<usize>);

impl RemoteReplicas for Unreachable {
    fn read(&self, _: NodeId, _: ShardId, _: &ReplicaRead) -> io::Result<ReplicaAnswer> {
        self.0.send_modify(|reads| *reads += 1);
        Err(io::ErrorKind::ConnectionRefused.into())
    }

    fn partition_bytes(&self, _: PartitionId) -> Option<u64> {
        None
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_stays_open_during_a_short_outage_and_misses_no_step() {
    let node = Node::start(options()).await;
    let shard = ShardId(1);
    let _replica = node.log.add_data_shard(shard).await;
    let orders = node.topic("orders", 2).await;
    node.table(ORDERS).await;
    let view = node.view(SPEND).await;
    let first = node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;

    let changes = vec![("daybook.spread".into(), Some("true".into()))];
    node.shard.propose(AlterTopicConfigs { id: orders, changes }).await.unwrap().unwrap();
    node.shard.propose(PlanShard { shard, generation: 1, nodes: vec![NodeId(1)] }).await.unwrap().unwrap();
    let (refused, mut reads) = watch::channel(0);
    let registered = node.shard.replica(shard);
    node.shard.set_remote(Arc::new(Unreachable(refused)));
    node.shard.set_replica(shard, None);

    let unread = node.append(orders, 0, &[("2", Some(&order("ada", 2)))]).await;
    node.append(orders, 1, &[("3", Some(&order("bob", 4)))]).await;
    reads.wait_for(|reads| *reads >= 2).await.unwrap();
    assert!(view.snapshot(first).is_ok() && view.snapshot(unread).is_err());

    node.shard.set_replica(shard, registered);
    assert_eq!(node.assert_equal("spend", first).await, 3);
}
