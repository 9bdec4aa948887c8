//! Handles Kafka's StreamsGroupDescribe request (KIP-1071), with which tools show a Kafka Streams application: its
//! *topology* (the topics that its parts read and write), its members, and the tasks of each. The group coordinator
//! supplies the description, and this file converts it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_groups::streams::{Endpoint, InternalTopics, Member, Role, Tasks, Topology};

use super::member_ref::{group_id, instance_text, member_text};
use super::streams_tasks::by_subtopology;
use crate::broker::{Broker, Caller};
use crate::refusal::code_and_text;
use crate::wire::messages::streams_group_describe_response::{self as response, DescribedGroup};
use crate::wire::messages::{GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, TopicName};
use crate::wire::text;

/// The only topology epoch that members may use.
const TOPOLOGY_EPOCH: i32 = 0;
/// Kafka's name for the assignor that keeps tasks with their members.
const ASSIGNOR: &str = "sticky";
/// The states of a topology description (KIP-1331). Like Kafka without a plugin, the server stores none.
const DESCRIPTION_NOT_REQUESTED: i8 = 0;
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    // Each group is reported once, so that repeating a name cannot inflate the response.
    let mut seen = HashSet::new();
    let ids = request.group_ids.iter().filter(|&id| seen.insert(id.as_str()));
    let groups = ids.map(|id| describe(broker, caller, id, &request)).collect();
    StreamsGroupDescribeResponse::default().with_groups(groups)
}

fn describe(broker: &Broker, caller: &Caller, id: &GroupId, request: &StreamsGroupDescribeRequest) -> DescribedGroup {
    let found = caller.authorize(Operation::Describe, Resource::group(id)).and_then(|()| {
        let group = broker.coordinator()?.describe_streams(&group_id(id))?;
        caller.authorize_group_topics(group.topology.topic_names())?;
        Ok(group)
    });
    let (code, message) = code_and_text(&found);
    let described =
        DescribedGroup::default().with_group_id(id.clone()).with_error_code(code).with_error_message(message);
    let Ok(group) = found else { return described };
    let description =
        if request.include_topology_description { DESCRIPTION_NOT_STORED } else { DESCRIPTION_NOT_REQUESTED };
    described
        .with_assignor_name(Some(text(ASSIGNOR)))
        .with_topology_description_status(description)
        .with_group_state(text(group.state))
        .with_group_epoch(group.epoch.0)
        .with_assignment_epoch(group.target_epoch.0)
        .with_topology(Some(topology(&group.topology)))
        .with_members(group.members.iter().map(member).collect())
        .with_authorized_operations(
            caller.authorized_operations(request.include_authorized_operations, Resource::group(id)),
        )
}

fn topology(topology: &Topology) -> response::Topology {
    let subtopologies = topology.0.iter().map(|(id, part)| {
        response::Subtopology::default()
            .with_subtopology_id(text(&**id))
            .with_source_topics(part.sources.iter().map(topic_name).collect())
            .with_repartition_sink_topics(part.repartition_sinks.iter().map(topic_name).collect())
            .with_state_changelog_topics(internal_topics(&part.changelogs))
            .with_repartition_source_topics(internal_topics(&part.repartition_sources))
    });
    response::Topology::default().with_epoch(TOPOLOGY_EPOCH).with_subtopologies(Some(subtopologies.collect()))
}

fn internal_topics(topics: &InternalTopics) -> Vec<response::TopicInfo> {
    let described = topics.iter().map(|(name, topic)| {
        response::TopicInfo::default()
            .with_name(topic_name(name))
            .with_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_topic_configs(pairs(&topic.configs))
    });
    described.collect()
}

/// The offsets and end offsets of tasks are not kept, so their lists stay empty.
fn member(member: &Member) -> response::Member {
    response::Member::default()
        .with_member_id(member_text(&member.id))
        .with_member_epoch(member.epoch.0)
        .with_instance_id(instance_text(member.instance.as_ref()))
        .with_rack_id(member.rack.as_deref().map(text))
        .with_client_id(text(&*member.client_id))
        .with_client_host(text(&*member.client_host))
        .with_topology_epoch(TOPOLOGY_EPOCH)
        .with_process_id(text(&*member.process))
        .with_user_endpoint(member.endpoint.as_ref().map(endpoint))
        .with_client_tags(pairs(&member.tags))
        .with_assignment(assignment(&member.assignment()))
        .with_target_assignment(assignment(&member.target))
}

fn endpoint(endpoint: &Endpoint) -> response::Endpoint {
    response::Endpoint::default().with_host(text(&*endpoint.host)).with_port(endpoint.port)
}

fn assignment(tasks: &Tasks) -> response::Assignment {
    response::Assignment::default()
        .with_active_tasks(task_ids(tasks, Role::Active))
        .with_standby_tasks(task_ids(tasks, Role::Standby))
}

fn task_ids(tasks: &Tasks, role: Role) -> Vec<response::TaskIds> {
    by_subtopology(tasks, role)
        .into_iter()
        .map(|(id, partitions)| response::TaskIds::default().with_subtopology_id(text(id)).with_partitions(partitions))
        .collect()
}

fn pairs(pairs: &BTreeMap<Arc<str>, Arc<str>>) -> Vec<response::KeyValue> {
    pairs
        .iter()
        .map(|(key, value)| response::KeyValue::default().with_key(text(&**key)).with_value(text(&**value)))
        .collect()
}

fn topic_name(name: &Arc<str>) -> TopicName {
    TopicName(text(&**name))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("group_ids", List(&LIMITED_TEXT)),
        always("include_authorized_operations", Fixed(1)),
        since(1, "include_topology_description", Fixed(1)),
    ]
};
