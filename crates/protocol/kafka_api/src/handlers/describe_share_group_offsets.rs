//! Handles Kafka's DescribeShareGroupOffsets request, with which tools show the progress of share groups. For each
//! partition, that is the *start offset*, below which all records are finished, and the lag.
//!
//! In a *share group*, the members read partitions together as a queue, and acknowledge single records.
//! `broker.share()` is their coordinator, and fails unless this node is the leader.

use daybook_auth::{Operation, Resource};
use daybook_queues::share_group::{ShareError, StoredShareOffset};
use daybook_types::PartitionId;

use super::member_ref::group_id;
use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::leader_epoch;
use crate::error_code::{self, ErrorCode};
use crate::refusal::{Refusal, code_and_text};
use crate::topic_ref::TopicRef;
use crate::wire::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use crate::wire::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use crate::wire::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, TopicName};
use crate::wire::{text, uuid};

/// The offset for a partition in which the group has no stored state.
const NOT_STARTED: i64 = -1;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let groups = request.groups.into_iter().map(|asked| {
        let found = topics(broker, caller, &asked);
        let (code, message) = code_and_text(&found);
        Group::default()
            .with_group_id(asked.group_id)
            .with_topics(found.unwrap_or_default())
            .with_error_code(code)
            .with_error_message(message)
    });
    DescribeShareGroupOffsetsResponse::default().with_groups(groups.collect())
}

fn topics(
    broker: &Broker,
    caller: &Caller,
    asked: &DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<Topic>, Refusal> {
    caller.authorize(Operation::Describe, Resource::group(&asked.group_id))?;
    let kept = broker.share().and_then(|share| share.offsets(&group_id(&asked.group_id)));
    let kept = kept.map_err(|error: ShareError| Refusal::new(error_code::of_share(&error), error.to_string()))?;
    let catalog = broker.shards.catalog();
    let Some(names) = &asked.topics else {
        let of_topic = |of_topic: &[StoredShareOffset]| {
            let topic = catalog
                .topic_by_id(of_topic.first()?.partition.topic)
                .filter(|topic| caller.may_describe(Resource::topic(topic.name.as_str())))?;
            let partitions = of_topic.iter().map(|kept| reported(broker, kept.partition, Some(kept))).collect();
            let name = TopicName(text(topic.name.as_str()));
            Some(Topic::default().with_topic_name(name).with_topic_id(uuid(topic.id)).with_partitions(partitions))
        };
        return Ok(kept
            .chunk_by(|one, next| one.partition.topic == next.partition.topic)
            .filter_map(of_topic)
            .collect());
    };
    let one = |name: &DescribeShareGroupOffsetsRequestTopic| {
        let topic = TopicRef::Name(name.topic_name.0.clone()).authorized(&catalog, caller, Operation::Describe);
        let topic_id = topic.map(|topic| uuid(topic.id)).unwrap_or_default();
        let partition = |index: &i32| match topic.ok().and_then(|topic| topic.partition(*index)) {
            Some(id) => reported(broker, id, kept.iter().find(|kept| kept.partition == id)),
            None => {
                let code = error_code::code(topic.err().or(Some(ErrorCode::UnknownTopicOrPartition)));
                reported(broker, super::share_request::partition(topic_id, *index), None).with_error_code(code)
            }
        };
        let partitions = name.partitions.iter().map(partition).collect();
        Topic::default().with_topic_name(name.topic_name.clone()).with_topic_id(topic_id).with_partitions(partitions)
    };
    Ok(names.iter().map(one).collect())
}

fn reported(broker: &Broker, id: PartitionId, kept: Option<&StoredShareOffset>) -> Partition {
    Partition::default()
        .with_partition_index(id.index.0)
        .with_start_offset(kept.map_or(NOT_STARTED, |kept| kept.start.0))
        .with_leader_epoch(leader_epoch(broker.shards.of_metadata(), id).0)
        .with_lag(kept.and_then(|kept| kept.lag).unwrap_or(-1))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always(
        "groups",
        List(&Struct(&[
            always("group_id", Text),
            always("topics", List(&Struct(&[always("topic_name", Text), always("partitions", List(&Fixed(4)))]))),
        ])),
    )]
};
