//! Handles Kafka's ShareGroupDescribe request, with which tools show the state and the members of share groups
//! (KIP-932). A group that has stored progress but no members is reported as `Empty`.
//!
//! In a *share group*, the members read partitions together as a queue, and acknowledge single records.
//! `broker.share()` is their coordinator, and fails unless this node is the leader.

use std::collections::{BTreeMap, HashSet};

use daybook_auth::{Operation, Resource};
use daybook_catalog::Catalog;
use daybook_queues::share_group::{Described, MemberInfo};
use daybook_types::TopicId;

use super::member_ref::group_id;
use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use crate::wire::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName};
use crate::wire::{text, uuid};

const ASSIGNOR: &str = "simple";

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let catalog = broker.shards.catalog();
    // Each group is reported once, so that repeating a name cannot inflate the response.
    let mut seen = HashSet::new();
    let groups = request.group_ids.iter().filter(|asked| seen.insert(*asked)).map(|asked| {
        let found = find(broker, caller, &catalog, asked);
        let (code, message) = code_and_text(&found);
        let group = found.unwrap_or_default().with_error_code(code).with_error_message(message);
        let operations = caller.authorized_operations(request.include_authorized_operations, Resource::group(asked));
        group.with_group_id(asked.clone()).with_authorized_operations(operations)
    });
    ShareGroupDescribeResponse::default().with_groups(groups.collect())
}

fn find(
    broker: &Broker,
    caller: &Caller,
    catalog: &Catalog,
    id: &crate::wire::messages::GroupId,
) -> Result<DescribedGroup, Refusal> {
    caller.authorize(Operation::Describe, Resource::group(id))?;
    let found = broker.share().map_err(|error| error_code::of_share(&error))?.describe(&group_id(id));
    let group = found.ok_or_else(|| Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {} not found.", id.0)))?;
    for member in &group.members {
        let assigned = member.assignment.iter().filter_map(|partition| catalog.topic_by_id(partition.topic));
        let subscribed = member.subscribed.iter().map(|name| &**name);
        caller.authorize_group_topics(assigned.map(|topic| topic.name.as_str()).chain(subscribed))?;
    }
    Ok(described(catalog, &group))
}

fn described(catalog: &Catalog, group: &Described) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(text(if group.members.is_empty() { "Empty" } else { "Stable" }))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.epoch)
        .with_assignor_name(text(ASSIGNOR))
        .with_members(group.members.iter().map(|info| member(catalog, info)).collect())
}

fn member(catalog: &Catalog, info: &MemberInfo) -> Member {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for partition in &info.assignment {
        topics.entry(partition.topic).or_default().push(partition.index.0);
    }
    let topic = |(id, partitions)| {
        let name = catalog.topic_by_id(id).map(|topic| topic.name.as_str()).unwrap_or_default();
        TopicPartitions::default()
            .with_topic_id(uuid(id))
            .with_topic_name(TopicName(text(name)))
            .with_partitions(partitions)
    };
    let assignment = Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect());
    Member::default()
        .with_member_id(text(info.member.as_str()))
        .with_rack_id(info.rack.as_deref().map(text))
        .with_member_epoch(info.epoch)
        .with_client_id(text(&*info.client_id))
        .with_client_host(text(&*info.client_host))
        .with_subscribed_topic_names(info.subscribed.iter().map(|name| TopicName(text(&**name))).collect())
        .with_assignment(assignment)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("group_ids", List(&Text)), always("include_authorized_operations", Fixed(1))]
};
