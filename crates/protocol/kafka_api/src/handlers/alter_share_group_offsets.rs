//! Handles Kafka's AlterShareGroupOffsets request, with which an administrator makes a share group continue at other
//! offsets. The group must have no members. All records from the new offsets on are delivered again.
//!
//! In a *share group*, the members read partitions together as a queue, and acknowledge single records.
//! `broker.share()` is their coordinator, and fails unless this node is the leader.

use std::collections::HashMap;

use daybook_auth::{Operation, Resource};
use daybook_queues::share_group::ShareError;
use daybook_types::{Offset, PartitionId};

use super::member_ref::group_id;
use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::topic_ref::TopicRef;
use crate::wire::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use crate::wire::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use crate::wire::{text, uuid};

/// The dispatcher has already checked the right READ on the group.
pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let catalog = broker.shards.catalog();
    let find =
        |name: &crate::wire::StrBytes| TopicRef::Name(name.clone()).authorized(&catalog, caller, Operation::Read);
    let topics: Vec<_> = request.topics.iter().map(|asked| find(&asked.topic_name.0)).collect();
    let mut starts: HashMap<PartitionId, Offset> = HashMap::new();
    for (asked, topic) in request.topics.iter().zip(&topics) {
        let Ok(topic) = topic else { continue };
        for partition in asked.partitions.iter().filter(|partition| partition.start_offset >= 0) {
            starts.extend(topic.partition(partition.partition_index).map(|id| (id, Offset(partition.start_offset))));
        }
    }
    let mut starts: Vec<_> = starts.into_iter().collect();
    starts.sort_unstable();
    let altered = async { broker.share()?.alter_offsets(&group_id(&request.group_id), starts).await }.await;
    caller.audit("alter_offsets", Resource::group(&request.group_id), &altered);
    let altered = match altered {
        Ok(altered) => altered,
        Err(error) => return refused(&error),
    };
    let altered: HashMap<PartitionId, Option<ErrorCode>> = altered
        .into_iter()
        .map(|(id, outcome)| (id, outcome.err().map(|error| error_code::of_share(&error))))
        .collect();
    let responses = request.topics.into_iter().zip(topics).map(|(asked, topic)| {
        let partition = |index: i32, start: i64| {
            let error = match topic.and_then(|topic| topic.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)) {
                Ok(_) if start < 0 => Some(ErrorCode::InvalidRequest),
                Ok(id) => altered.get(&id).copied().flatten(),
                Err(error) => Some(error),
            };
            AlterShareGroupOffsetsResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(error_code::code(error))
        };
        let partitions = asked.partitions.iter().map(|asked| partition(asked.partition_index, asked.start_offset));
        AlterShareGroupOffsetsResponseTopic::default()
            .with_topic_id(topic.map(|topic| uuid(topic.id)).unwrap_or_default())
            .with_partitions(partitions.collect())
            .with_topic_name(asked.topic_name)
    });
    AlterShareGroupOffsetsResponse::default().with_responses(responses.collect())
}

fn refused(error: &ShareError) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse::default()
        .with_error_code(error_code::code(Some(error_code::of_share(error))))
        .with_error_message(Some(text(error.to_string())))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("group_id", Text),
        always(
            "topics",
            List(&Struct(&[
                always("topic_name", Text),
                always(
                    "partitions",
                    List(&Struct(&[always("partition_index", Fixed(4)), always("start_offset", Fixed(8))])),
                ),
            ])),
        ),
    ]
};
