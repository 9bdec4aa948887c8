//! Handles Kafka's ConsumerGroupDescribe request (KIP-848), with which tools show a group of the newer consumer
//! protocol: its state, its members, and the partitions that each has and should get. The group coordinator supplies
//! the description, and this file converts it.

use std::collections::{BTreeMap, HashSet};

use daybook_auth::{Operation, Resource};
use daybook_catalog::Catalog;
use daybook_groups::{ConsumerDescription, ConsumerMemberDescription};
use daybook_types::{PartitionId, TopicId};

use super::member_ref::{group_id, instance_text, member_text};
use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::consumer_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use crate::wire::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, TopicName};
use crate::wire::{text, uuid};

const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let catalog = broker.shards.catalog();
    // Each group is reported once, so that repeating a name cannot inflate the response.
    let mut seen = HashSet::new();
    let groups = request.group_ids.iter().filter(|asked| seen.insert(*asked)).map(|asked| {
        let found = find(broker, caller, &catalog, asked);
        let (code, message) = code_and_text(&found);
        let operations =
            caller.authorized_operations(request.include_authorized_operations && code == 0, Resource::group(asked));
        let group = found.unwrap_or_default().with_error_code(code).with_error_message(message);
        group.with_group_id(asked.clone()).with_authorized_operations(operations)
    });
    ConsumerGroupDescribeResponse::default().with_groups(groups.collect())
}

fn find(
    broker: &Broker,
    caller: &Caller,
    catalog: &Catalog,
    id: &crate::wire::messages::GroupId,
) -> Result<DescribedGroup, Refusal> {
    caller.authorize(Operation::Describe, Resource::group(id))?;
    let found = broker.coordinator().and_then(|coordinator| coordinator.describe_consumer(&group_id(id)));
    let missing = || Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {} is not a consumer group.", id.0));
    let group = described(catalog, &found.map_err(error_code::of_group)?.ok_or_else(missing)?);
    for member in &group.members {
        let assigned = member.assignment.topic_partitions.iter().chain(&member.target_assignment.topic_partitions);
        let names = assigned.map(|topic| &topic.topic_name).chain(&member.subscribed_topic_names);
        caller.authorize_group_topics(names.map(|name| name.as_str()))?;
    }
    Ok(group)
}

fn described(catalog: &Catalog, group: &ConsumerDescription) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(text(group.state.as_str()))
        .with_group_epoch(group.epoch.0)
        .with_assignment_epoch(group.target_epoch.0)
        .with_assignor_name(text(group.assignor.name()))
        .with_members(group.members.iter().map(|described| member(catalog, described)).collect())
}

fn member(catalog: &Catalog, member: &ConsumerMemberDescription) -> Member {
    Member::default()
        .with_member_id(member_text(&member.member))
        .with_instance_id(instance_text(member.instance.as_ref()))
        .with_rack_id(member.rack.as_deref().map(text))
        .with_member_epoch(member.epoch.0)
        .with_client_id(text(&*member.client_id))
        .with_client_host(text(&*member.client_host))
        .with_subscribed_topic_names(member.names.iter().map(|name| TopicName(text(&**name))).collect())
        // Kafka reports an absent expression as an empty string.
        .with_subscribed_topic_regex(Some(text(member.regex.as_deref().unwrap_or_default())))
        .with_assignment(assignment(catalog, member.assigned.iter()))
        .with_target_assignment(assignment(catalog, member.target.iter()))
        .with_member_type(if member.speaks_classic { CLASSIC_MEMBER } else { CONSUMER_MEMBER })
}

/// Topics that were deleted meanwhile are left out: they have no name.
fn assignment<'a>(catalog: &Catalog, partitions: impl Iterator<Item = &'a PartitionId>) -> Assignment {
    let mut by_topic: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        by_topic.entry(partition.topic).or_default().push(partition.index.0);
    }
    let topic = |(id, partitions)| {
        let name = catalog.topic_by_id(id)?.name.as_str().to_owned();
        Some(
            TopicPartitions::default()
                .with_topic_id(uuid(id))
                .with_topic_name(TopicName(text(name)))
                .with_partitions(partitions),
        )
    };
    Assignment::default().with_topic_partitions(by_topic.into_iter().filter_map(topic).collect())
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("group_ids", List(&Text)), always("include_authorized_operations", Fixed(1))]
};
