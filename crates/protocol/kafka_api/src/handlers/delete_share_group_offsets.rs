//! Handles Kafka's DeleteShareGroupOffsets request, with which an administrator makes a share group forget its progress
//! in some topics. The group must have no members.
//!
//! In a *share group*, the members read partitions together as a queue, and acknowledge single records.
//! `broker.share()` is their coordinator, and fails unless this node is the leader.

use daybook_auth::{Operation, Resource};
use daybook_queues::share_group::ShareError;

use super::member_ref::group_id;
use crate::broker::{Broker, Caller};
use crate::error_code;
use crate::topic_ref::TopicRef;
use crate::wire::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use crate::wire::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use crate::wire::{text, uuid};

/// The dispatcher has already checked the right DELETE on the group.
pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let group = group_id(&request.group_id);
    if !broker.is_share_group(&group) {
        return refused(&ShareError::UnknownGroup { group });
    }
    let catalog = broker.shards.catalog();
    let topics: Vec<_> = request
        .topics
        .iter()
        .map(|asked| TopicRef::Name(asked.topic_name.0.clone()).authorized(&catalog, caller, Operation::Read))
        .collect();
    let partitions = topics.iter().flatten().flat_map(|topic| topic.partition_ids()).collect();
    let deleted = async { broker.share()?.delete(&group, Some(partitions)).await }.await;
    caller.audit("delete_offsets", Resource::group(group.as_str()), &deleted);
    if let Err(error) = deleted {
        return refused(&error);
    }
    let reported = request.topics.iter().zip(&topics).map(|(asked, topic)| {
        DeleteShareGroupOffsetsResponseTopic::default()
            .with_topic_name(asked.topic_name.clone())
            .with_topic_id(topic.map(|topic| uuid(topic.id)).unwrap_or_default())
            .with_error_code(error_code::code(topic.err()))
    });
    DeleteShareGroupOffsetsResponse::default().with_responses(reported.collect())
}

fn refused(error: &ShareError) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse::default()
        .with_error_code(error_code::code(Some(error_code::of_share(error))))
        .with_error_message(Some(text(error.to_string())))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("group_id", Text), always("topics", List(&Struct(&[always("topic_name", Text)])))]
};
