//! Handles Kafka's DescribeLogDirs request, with which tools show disk usage. The response has one directory, the
//! node's data directory, with its free space and the size of each partition that this node stores.

use std::collections::BTreeSet;

use daybook_catalog::Topic;

use crate::broker::{Broker, Caller};
use crate::wire::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use crate::wire::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};
use crate::wire::text;

/// Where a size isn't known.
const UNKNOWN: i64 = -1;

/// The dispatcher has already checked the right DESCRIBE on the cluster.
pub(super) async fn handle(
    broker: &Broker,
    _caller: &Caller,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let catalog = broker.shards.catalog();
    let topics: Vec<DescribeLogDirsTopic> = match request.topics {
        None => catalog.topics().map(|topic| described(broker, topic, 0..topic.partitions)).collect(),
        // Missing partitions are omitted, as in Kafka.
        Some(asked) => (asked.into_iter())
            .filter_map(|asked| {
                let topic = catalog.topic(&asked.topic.0)?;
                Some(described(broker, topic, asked.partitions.into_iter().collect::<BTreeSet<_>>()))
            })
            .filter(|topic| !topic.partitions.is_empty())
            .collect(),
    };
    let (total_bytes, usable_bytes) = space(&broker.options.log_dir);
    let directory = DescribeLogDirsResult::default()
        .with_log_dir(text(broker.options.log_dir.clone()))
        .with_topics(topics)
        .with_total_bytes(total_bytes)
        .with_usable_bytes(usable_bytes);
    DescribeLogDirsResponse::default().with_results(vec![directory])
}

fn described(broker: &Broker, topic: &Topic, indexes: impl IntoIterator<Item = i32>) -> DescribeLogDirsTopic {
    let partition = |index| {
        let main = broker.shards.of_topic(topic.id);
        let id = topic.partition(index)?;
        // A partition with a `placement` is stored in a *data shard*, a further Raft group that only some members have.
        // It is omitted unless this member has a replica of that shard.
        if main.placement(id).is_some_and(|placement| main.replica(placement.shard).is_none()) {
            return None;
        }

        let bytes = main.partition_bytes(id)?;
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        Some(DescribeLogDirsPartition::default().with_partition_index(index).with_partition_size(bytes))
    };
    DescribeLogDirsTopic::default()
        .with_name(TopicName(text(topic.name.as_str())))
        .with_partitions(indexes.into_iter().filter_map(partition).collect())
}

/// Bytes of the file system, and those that are free.
fn space(directory: &str) -> (i64, i64) {
    let bytes = |blocks: u64, block_bytes: u64| i64::try_from(blocks.saturating_mul(block_bytes)).unwrap_or(i64::MAX);
    match rustix::fs::statvfs(directory) {
        Ok(found) => (bytes(found.f_blocks, found.f_frsize), bytes(found.f_bavail, found.f_frsize)),
        Err(_) => (UNKNOWN, UNKNOWN),
    }
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("topics", List(&Struct(&[always("topic", Text), always("partitions", List(&Fixed(4)))])))]
};
