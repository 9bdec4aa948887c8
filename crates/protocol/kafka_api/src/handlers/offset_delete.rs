//! OffsetDelete: deletes committed offsets of a group, unless a member subscribes to the topic.

use daybook_auth::{Operation, Resource};
use daybook_command::DeleteOffsets;
use daybook_types::{GroupId, PartitionId};

use super::member_ref::group_id;
use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::topic_ref::TopicRef;
use crate::wire::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use crate::wire::messages::{OffsetDeleteRequest, OffsetDeleteResponse, TopicName};

/// The result for each partition of the request, by topic.
type Outcomes = Vec<(TopicName, Vec<(i32, Result<PartitionId, ErrorCode>)>)>;

/// The dispatcher has already checked the right DELETE on the group.
pub(super) async fn handle(broker: &Broker, caller: &Caller, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let group = group_id(&request.group_id);
    let outcomes = match sort(broker, caller, &group, request) {
        Ok(outcomes) => outcomes,
        Err(error) => return OffsetDeleteResponse::default().with_error_code(error_code::code(Some(error))),
    };
    let partitions =
        outcomes.iter().flat_map(|(_, partitions)| partitions.iter().filter_map(|(_, id)| id.ok())).collect();
    match delete(broker, caller, group, partitions).await {
        Err(error) => OffsetDeleteResponse::default().with_error_code(error_code::code(Some(error))),
        Ok(()) => OffsetDeleteResponse::default().with_topics(outcomes.into_iter().map(topic).collect()),
    }
}

/// Separates the offsets that can be deleted from the errors.
fn sort(
    broker: &Broker,
    caller: &Caller,
    group: &GroupId,
    request: OffsetDeleteRequest,
) -> Result<Outcomes, ErrorCode> {
    let names: Vec<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
    let coordinator = broker.coordinator().map_err(error_code::of_group)?;
    let subscribed = coordinator.subscribed(group, &names).map_err(error_code::of_group)?;
    let is_known = coordinator.listed(group).map_err(error_code::of_group)?.is_some();
    if !is_known && broker.shards.of_group(group).group_offsets(group).is_none() {
        return Err(ErrorCode::GroupIdNotFound);
    }
    let catalog = broker.shards.catalog();
    let topics = request.topics.into_iter().zip(subscribed).map(|(asked, is_subscribed)| {
        let found = TopicRef::Name(asked.name.0.clone()).authorized(&catalog, caller, Operation::Read);
        let outcome = |index: i32| {
            let id = found.and_then(|topic| topic.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition));
            let outcome = if is_subscribed { id.and(Err(ErrorCode::GroupSubscribedToTopic)) } else { id };
            (index, outcome)
        };
        let partitions = asked.partitions.iter().map(|partition| outcome(partition.partition_index)).collect();
        (asked.name, partitions)
    });
    Ok(topics.collect())
}

async fn delete(
    broker: &Broker,
    caller: &Caller,
    group: GroupId,
    partitions: Vec<PartitionId>,
) -> Result<(), ErrorCode> {
    if partitions.is_empty() {
        return Ok(());
    }
    let coordinator = broker.coordinator().map_err(error_code::of_group)?;
    let deleted = coordinator.delete_offsets(DeleteOffsets { group: group.clone(), partitions }).await;
    caller.audit("delete_offsets", Resource::group(group.as_str()), &deleted);
    deleted.map_err(error_code::of_group)
}

/// A requested partition index, with its id or an error.
type Found = (i32, Result<PartitionId, ErrorCode>);

fn topic((name, partitions): (TopicName, Vec<Found>)) -> OffsetDeleteResponseTopic {
    let partition = |(index, outcome): Found| {
        OffsetDeleteResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(error_code::code(outcome.err()))
    };
    OffsetDeleteResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions.into_iter().map(partition).collect())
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
                always("name", Text),
                always("partitions", List(&Struct(&[always("partition_index", Fixed(4))]))),
            ])),
        ),
    ]
};
