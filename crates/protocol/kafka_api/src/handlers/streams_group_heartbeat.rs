//! Handles Kafka's StreamsGroupHeartbeat request (KIP-1071), with which the threads of a Kafka Streams application join
//! their group, receive their tasks, and leave.
//!
//! The coordinator in `daybook_groups` decides. If it reports that internal topics of the application are missing, this
//! handler creates them with the rights of the client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_groups::GroupError;
use daybook_groups::streams::{
    Endpoints, InternalTopics, NotReady, Role, StreamsAnswer, StreamsConfigs, StreamsHeartbeat, Tasks,
};
use daybook_types::GroupId;

use super::create_topics;
use super::member_ref::{member_text, word};
use super::streams_tasks::by_subtopology;
use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::wire::messages::streams_group_heartbeat_response as response;
use crate::wire::messages::{
    CreateTopicsRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TopicName,
};
use crate::wire::text;

mod request;

// The fields of the request, by which its lengths are validated before it is decoded.
pub(super) use request::LAYOUT;
use request::{Request, convert};

/// Kafka's codes for the statuses in a response.
const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
const MISSING_INTERNAL_TOPICS: i8 = 3;
const SHUTDOWN_APPLICATION: i8 = 4;
/// Kafka's defaults. They matter only for warm-up tasks, which are not assigned.
const ACCEPTABLE_RECOVERY_LAG: i32 = 10_000;
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let Request { group, heartbeat, refusal } = convert(request);
    let heartbeat = StreamsHeartbeat {
        client_id: word(&caller.client_id),
        client_host: format!("/{}", caller.peer.ip()).into(),
        configs: configs(broker, &group),
        ..heartbeat
    };
    let answer: Result<_, Refusal> = async {
        caller.authorize(Operation::Read, Resource::group(group.as_str()))?;
        if let Some(topology) = &heartbeat.topology {
            caller.authorize_group_topics(topology.topic_names())?;
        }
        match refusal {
            Some(error) => Err(error.into()),
            None if broker.is_share_group(&group) => Err(GroupError::NotStreamsGroup.into()),
            None => Ok(broker.coordinator()?.streams_heartbeat(&group, &heartbeat).await?),
        }
    }
    .await;
    let (code, message) = code_and_text(&answer);
    let answer = answer.unwrap_or_default();
    let mut statuses = Vec::new();
    if let Some(cause) = &answer.not_ready {
        statuses.push(match cause {
            NotReady::MissingSources(_) => (MISSING_SOURCE_TOPICS, cause.to_string()),
            NotReady::MissingInternal(topics) => {
                let result = create(broker, caller, topics).await;
                (MISSING_INTERNAL_TOPICS, format!("{cause} {result}"))
            }
            _ => (INCORRECTLY_PARTITIONED_TOPICS, cause.to_string()),
        });
    }
    if let Some(member) = &answer.shutdown_by {
        statuses.push((SHUTDOWN_APPLICATION, format!("Member {member} requested the shutdown of the application.")));
    }
    let response = respond(&heartbeat, &answer, statuses).with_error_code(code).with_error_message(message);
    match caller.version {
        0 => response.with_acceptable_recovery_lag_legacy(ACCEPTABLE_RECOVERY_LAG),
        _ => response.with_acceptable_recovery_lag(ACCEPTABLE_RECOVERY_LAG.into()),
    }
}

fn configs(broker: &Broker, group: &GroupId) -> StreamsConfigs {
    let own = broker.shards.of_group(group).group_configs(group);
    let defaults = &broker.options.groups;
    let number =
        |name: &str, default: u64| own.get(name).and_then(|value| value.trim().parse().ok()).unwrap_or(default);
    StreamsConfigs {
        session_timeout_ms: number("streams.session.timeout.ms", defaults.consumer.session_timeout_ms),
        heartbeat_interval_ms: number("streams.heartbeat.interval.ms", defaults.consumer.heartbeat_interval_ms),
        initial_rebalance_delay_ms: number("streams.initial.rebalance.delay.ms", defaults.initial_rebalance_delay_ms),
        standby_replicas: number("streams.num.standby.replicas", 0),
    }
}

/// Creates the topics with all checks of CreateTopics. Returns a sentence for the client's log.
async fn create(broker: &Broker, caller: &Caller, topics: &InternalTopics) -> String {
    let mut request = CreateTopicsRequest::default();
    for (name, topic) in topics {
        let configs = topic.configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default().with_name(text(&**name)).with_value(Some(text(&**value)))
        });
        request.topics.push(
            CreatableTopic::default()
                .with_name(TopicName(text(&**name)))
                .with_num_partitions(topic.partitions)
                .with_replication_factor(if topic.replication_factor == 0 { -1 } else { topic.replication_factor })
                .with_configs(configs.collect()),
        );
    }
    let results = create_topics::handle(broker, caller, request).await.topics;
    match results.into_iter().find(|result| ![0, ErrorCode::TopicAlreadyExists.code()].contains(&result.error_code)) {
        Some(failed) => format!("Creating {} failed: {}", failed.name.0, failed.error_message.unwrap_or_default()),
        None => "They have now been created.".to_owned(),
    }
}

fn respond(
    request: &StreamsHeartbeat,
    answer: &StreamsAnswer,
    statuses: Vec<(i8, String)>,
) -> StreamsGroupHeartbeatResponse {
    let statuses = statuses
        .into_iter()
        .map(|(code, detail)| response::Status::default().with_status_code(code).with_status_detail(text(detail)));
    let tasks = answer.assignment.as_ref();
    let endpoints = answer.endpoints.as_deref();
    StreamsGroupHeartbeatResponse::default()
        .with_member_id(member_text(&request.member))
        .with_member_epoch(answer.epoch.0)
        .with_heartbeat_interval_ms(i32::try_from(answer.interval_ms).unwrap_or(i32::MAX))
        .with_task_offset_interval_ms(TASK_OFFSET_INTERVAL_MS)
        .with_status(Some(statuses.collect()))
        .with_active_tasks(tasks.map(|tasks| task_ids(tasks, Role::Active)))
        .with_standby_tasks(tasks.map(|tasks| task_ids(tasks, Role::Standby)))
        .with_warmup_tasks(tasks.map(|_| Vec::new()))
        .with_endpoint_information_epoch(endpoints.map_or(request.endpoints_epoch, |endpoints| endpoints.epoch))
        .with_partitions_by_user_endpoint(endpoints.map(partitions_by_endpoint))
}

fn task_ids(tasks: &Tasks, role: Role) -> Vec<response::TaskIds> {
    by_subtopology(tasks, role)
        .into_iter()
        .map(|(id, partitions)| response::TaskIds::default().with_subtopology_id(text(id)).with_partitions(partitions))
        .collect()
}

fn partitions_by_endpoint(endpoints: &Endpoints) -> Vec<response::EndpointToPartitions> {
    let listed = endpoints.partitions.iter().map(|(endpoint, [active, standby])| {
        response::EndpointToPartitions::default()
            .with_user_endpoint(response::Endpoint::default().with_host(text(&*endpoint.host)).with_port(endpoint.port))
            .with_active_partitions(topic_partitions(active))
            .with_standby_partitions(topic_partitions(standby))
    });
    listed.collect()
}

fn topic_partitions(topics: &BTreeMap<Arc<str>, BTreeSet<i32>>) -> Vec<response::TopicPartition> {
    let listed = topics.iter().map(|(name, partitions)| {
        response::TopicPartition::default()
            .with_topic(TopicName(text(&**name)))
            .with_partitions(partitions.iter().copied().collect())
    });
    listed.collect()
}

#[cfg(test)]
mod tests;
