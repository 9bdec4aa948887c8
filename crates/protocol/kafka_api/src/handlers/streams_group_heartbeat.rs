//! StreamsGroupHeartbeat (KIP-1071): clients of Kafka Streams join, receive tasks and leave. Creates their internal topics.

use daybook_auth::{Operation, Resource};
use daybook_groups::GroupError;
use daybook_groups::streams::{InternalTopics, NotReady, StreamsAnswer, StreamsConfigs, StreamsHeartbeat};
use daybook_types::GroupId;

use super::create_topics;
use super::member_ref::word;
use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::refusal::Refusal;
use crate::wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::wire::messages::{CreateTopicsRequest, TopicName};
use crate::wire::streams::{write_endpoint, write_error, write_tasks};
use crate::wire::{ResponseEncoder, text};

mod request;

pub(super) use request::{Request, decode};

const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
const MISSING_INTERNAL_TOPICS: i8 = 3;
const SHUTDOWN_APPLICATION: i8 = 4;
/// Kafka's defaults. They matter only for warm-up tasks, which are not assigned.
const ACCEPTABLE_RECOVERY_LAG: i32 = 10_000;
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: Request, out: &mut ResponseEncoder) {
    let Request { group, heartbeat, refusal } = request;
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
    write_error(out, &answer);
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
    write_answer(out, &heartbeat, &answer, &statuses);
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

fn write_answer(
    out: &mut ResponseEncoder,
    request: &StreamsHeartbeat,
    answer: &StreamsAnswer,
    statuses: &[(i8, String)],
) {
    out.text(request.member.as_str());
    out.i32(answer.epoch.0);
    out.i32(i32::try_from(answer.interval_ms).unwrap_or(i32::MAX));
    out.i32(ACCEPTABLE_RECOVERY_LAG);
    out.i32(TASK_OFFSET_INTERVAL_MS);
    out.structs(statuses, |out, (code, detail)| {
        out.i8(*code);
        out.text(detail);
    });
    match &answer.assignment {
        Some(tasks) => write_tasks(out, tasks),
        None => (0..3).for_each(|_| out.null_list()),
    }
    out.i32(answer.endpoints.as_ref().map_or(request.endpoints_epoch, |endpoints| endpoints.epoch));
    let Some(endpoints) = &answer.endpoints else { return out.null_list() };
    out.structs(&endpoints.partitions, |out, (endpoint, by_role)| {
        write_endpoint(out, endpoint);
        for topics in by_role {
            out.structs(topics, |out, (topic, partitions)| {
                out.text(topic);
                out.list(partitions.iter().copied(), ResponseEncoder::i32);
            });
        }
    });
}

#[cfg(test)]
mod tests;
