//! Builds a sample of each request of Kafka Streams groups, for the tests that send every API in every version.

use kafka_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, KeyValue, Subtopology, TaskOffset, TopicInfo, Topology,
};
use kafka_protocol::messages::{GroupId, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, TopicName};

use super::text;

/// Differs from the group of the other samples, because a group has only one kind.
const GROUP: &str = "sample-streams";

/// A member joins, so it has no tasks. The source topic does not exist, so the server creates no internal topic.
pub fn heartbeat() -> StreamsGroupHeartbeatRequest {
    let pairs = vec![KeyValue::default().with_key(text("key")).with_value(text("value"))];
    let changelog = TopicInfo::default().with_name(TopicName(text("changelog"))).with_topic_configs(pairs.clone());
    let subtopology = Subtopology::default()
        .with_subtopology_id(text("0"))
        .with_source_topics(vec![TopicName(text("streams-source"))])
        .with_state_changelog_topics(vec![changelog])
        .with_copartition_groups(vec![CopartitionGroup::default().with_source_topics(vec![0])]);
    let offsets = vec![TaskOffset::default().with_subtopology_id(text("0")).with_offset(5)];
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(GROUP)))
        .with_member_id(text("member"))
        .with_rack_id(Some(text("r1")))
        .with_rebalance_timeout_ms(60_000)
        .with_topology(Some(Topology::default().with_subtopologies(vec![subtopology])))
        .with_active_tasks(Some(Vec::new()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()))
        .with_process_id(Some(text("process")))
        .with_user_endpoint(Some(Endpoint::default().with_host(text("host")).with_port(8080)))
        .with_client_tags(Some(pairs))
        .with_task_offsets(Some(offsets.clone()))
        .with_task_end_offsets(Some(offsets))
}

pub fn describe() -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest::default()
        .with_group_ids(vec![GroupId(text(GROUP))])
        .with_include_authorized_operations(true)
}
