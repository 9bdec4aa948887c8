//! Handles Kafka's AlterReplicaLogDirs request, with which tools move a partition to another directory of a broker.
//!
//! A Daybook node has one data directory. So the request changes nothing, and only that directory is accepted.

use daybook_auth::{Operation, Resource};

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::wire::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use crate::wire::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let catalog = broker.shards.catalog();
    let denied = caller.check(Operation::Alter, Resource::CLUSTER).err();
    let mut results = Vec::new();
    for directory in request.dirs {
        let is_here = *directory.path == *broker.options.log_dir;
        for asked in directory.topics {
            let topic = catalog.topic(&asked.name.0);
            let partition = |index: &i32| {
                let exists = topic.is_some_and(|topic| topic.partition(*index).is_some());
                let error = match (exists, is_here) {
                    (false, _) => Some(ErrorCode::UnknownTopicOrPartition),
                    (true, false) => Some(ErrorCode::LogDirNotFound),
                    (true, true) => None,
                };
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(error_code::code(denied.or(error)))
            };
            let partitions = asked.partitions.iter().map(partition).collect();
            results
                .push(AlterReplicaLogDirTopicResult::default().with_partitions(partitions).with_topic_name(asked.name));
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always(
        "dirs",
        List(&Struct(&[
            always("path", Text),
            always("topics", List(&Struct(&[always("name", Text), always("partitions", List(&Fixed(4)))]))),
        ])),
    )]
};
