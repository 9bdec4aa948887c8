//! Handles Kafka's CreateTopics request.
//!
//! Each topic is checked separately: the client's rights, the name, the number of partitions and replicas, and the
//! configs. The valid ones are then proposed to the log, unless the request asks only for validation. The checks and
//! their order are those of Kafka's `ReplicationControlManager`, so that tools get the errors that they expect.
//!
//! `topic_change::apply` proposes the commands to the replicated log, audits them, and returns one result for each, in
//! order. Daybook places replicas itself, so replicas that a request names are only validated. `Cluster::assignable`
//! lists the brokers that it may name.

use std::collections::{BTreeMap, BTreeSet};

use daybook_auth::{Operation, Resource};
use daybook_catalog::{Catalog, topic_config};
use daybook_command::{Command, CreateTopic};
use daybook_types::{PartitionId, TopicId, TopicName as LegalName};

use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::Cluster;
use crate::error_code::ErrorCode;
use crate::handlers::config_change::check_topic_config;
use crate::handlers::config_resource::{SOURCE_DEFAULT, SOURCE_TOPIC};
use crate::handlers::topic_change::{self, Collisions, new_id};
use crate::options::Options;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
use crate::wire::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use crate::wire::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use crate::wire::{self, text};

/// From this version on the response includes the settings of the new topic (KIP-525).
const DETAILS_FROM: i16 = 5;
/// Requests the server's default number of partitions or replicas.
const BY_DEFAULT: i32 = -1;
/// Maximum partitions that one request may create, over all its topics.
const PARTITIONS_PER_REQUEST_MAX: i64 = 10_000;

/// A topic that may be made.
#[derive(Clone, Debug)]
struct Plan {
    id: TopicId,
    name: LegalName,
    partitions: i32,
    replicas: i16,
    configs: Vec<(String, String)>,
}

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let cluster = Cluster::of(broker);
    let replicas = cluster.assignable().len() as i16;
    // Clients see a new broker before it can hold replicas. So wait briefly if more are about to become assignable.
    if request.topics.iter().any(|topic| topic.replication_factor > replicas || !topic.assignments.is_empty()) {
        cluster.wait_for_replicas(request.timeout_ms).await;
    }

    let mut outcomes = plans(broker, caller, request.topics);
    if !request.validate_only {
        let planned = outcomes.iter_mut().filter(|(_, outcome)| outcome.is_ok());
        let planned: Vec<&mut (TopicName, Result<Plan, Refusal>)> = planned.collect();
        let commands =
            planned.iter().filter_map(|(_, outcome)| outcome.as_ref().ok()).map(|plan| command(broker, plan)).collect();
        let results = topic_change::apply(broker, caller, commands).await;
        for ((_, outcome), result) in planned.into_iter().zip(results) {
            if let Err(refusal) = result {
                *outcome = Err(refusal);
            } else if let Ok(plan) = outcome {
                let first = PartitionId { topic: plan.id, ..PartitionId::default() };
                plan.replicas = Cluster::of(broker).partition(first).replicas.len() as i16;
            }
        }
    }
    let response = |(name, outcome)| response(caller, request.validate_only, name, outcome);
    CreateTopicsResponse::default().with_topics(outcomes.into_iter().map(response).collect())
}

/// One result per name, in request order.
fn plans(broker: &Broker, caller: &Caller, asked: Vec<CreatableTopic>) -> Vec<(TopicName, Result<Plan, Refusal>)> {
    let catalog = broker.shards.catalog();
    let mut collisions = Collisions::among(&catalog);
    let mut count: BTreeMap<TopicName, usize> = BTreeMap::new();
    for topic in &asked {
        *count.entry(topic.name.clone()).or_default() += 1;
    }
    let mut outcomes = Vec::new();
    let mut partitions_left = PARTITIONS_PER_REQUEST_MAX;
    for topic in asked {
        match count.get(&topic.name) {
            Some(1) => {
                let planned = plan(broker, caller, &catalog, &collisions, &topic).and_then(|plan| {
                    partitions_left -= i64::from(plan.partitions);
                    if partitions_left < 0 {
                        let message = "Excessively large number of partitions per request.";
                        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
                    }
                    collisions.add(plan.name.as_str());
                    Ok(plan)
                });
                outcomes.push((topic.name, planned));
            }
            Some(_) => {
                count.remove(&topic.name);
                outcomes.push((topic.name, Err(Refusal::new(ErrorCode::InvalidRequest, "Duplicate topic name."))));
            }
            None => {}
        }
    }
    outcomes
}

fn plan(
    broker: &Broker,
    caller: &Caller,
    catalog: &Catalog,
    collisions: &Collisions,
    asked: &CreatableTopic,
) -> Result<Plan, Refusal> {
    caller.authorize_creation(&asked.name)?;
    let invalid_name = |message: String| Refusal::new(ErrorCode::InvalidTopicException, message);
    let name = LegalName::new(&asked.name.0).map_err(|error| invalid_name(error.to_string()))?;
    if catalog.topic(name.as_str()).is_some() {
        return Err(Refusal::new(ErrorCode::TopicAlreadyExists, format!("Topic '{name}' already exists.")));
    }
    if catalog.is_reserved(name.as_str()) {
        let message = format!("the name {name} is reserved for an internal topic; choose another name");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    if let Some(other) = collisions.with(name.as_str()) {
        let other = if caller.may_describe(Resource::topic(other)) { other } else { "(not shown)" };
        return Err(invalid_name(format!("Topic '{name}' collides with existing topic: {other}")));
    }
    let configs = configs(broker, &asked.configs)?;
    let options = &broker.options;
    let cluster = Cluster::of(broker);
    let partitions = partitions(options, &cluster, asked)?;
    if partitions > options.topic_partitions_max {
        let message = format!("a topic may have at most {} partitions here", options.topic_partitions_max);
        return Err(Refusal::new(ErrorCode::InvalidPartitions, message));
    }
    Ok(Plan { id: new_id(), name, partitions, replicas: cluster.replicas.len() as i16, configs })
}

fn partitions(options: &Options, cluster: &Cluster, asked: &CreatableTopic) -> Result<i32, Refusal> {
    if !asked.assignments.is_empty() {
        return check_assignments(cluster, asked);
    }
    check_replication_factor(cluster, asked.replication_factor)?;
    match asked.num_partitions {
        BY_DEFAULT => Ok(options.default_partitions),
        partitions if partitions > 0 => Ok(partitions),
        _ => {
            let message = "the number of partitions has to be positive, or -1 for the server's default";
            Err(Refusal::new(ErrorCode::InvalidPartitions, message))
        }
    }
}

/// Any possible factor is accepted, but every voter of a shard stores its partitions.
fn check_replication_factor(cluster: &Cluster, asked: i16) -> Result<(), Refusal> {
    match asked {
        -1 | 1 => Ok(()),
        ..=0 => {
            let message = "the replication factor has to be positive, or -1 for the server's default";
            Err(Refusal::new(ErrorCode::InvalidReplicationFactor, message))
        }
        _ if asked as usize <= cluster.assignable().len() => Ok(()),
        _ => {
            let message = format!(
                "can't replicate a partition {asked} times: the cluster has only {}",
                cluster.assignable_text()
            );
            Err(cluster.refuse_replicas(ErrorCode::InvalidReplicationFactor, message))
        }
    }
}

/// Checks a manual assignment: consecutive partitions from 0, each on voters. Returns the partition count.
fn check_assignments(cluster: &Cluster, asked: &CreatableTopic) -> Result<i32, Refusal> {
    for (is_set, what) in [
        (asked.replication_factor != -1, "replication factor"),
        (asked.num_partitions != BY_DEFAULT, "number of partitions"),
    ] {
        if is_set {
            let message = format!("replicas are assigned manually, so the {what} must be -1");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    }
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidReplicaAssignment, message);
    let mut seen = BTreeSet::new();
    for CreatableReplicaAssignment { partition_index, broker_ids, .. } in &asked.assignments {
        if !seen.insert(*partition_index) {
            return Err(invalid(format!("partition {partition_index} is assigned twice")));
        }
        if !cluster.accepts_assignment(broker_ids) {
            let message = format!("partition {partition_index} can only be on {}", cluster.assignable_text());
            return Err(cluster.refuse_replicas(ErrorCode::InvalidReplicaAssignment, message));
        }
    }
    let count = i32::try_from(seen.len()).map_err(|_| invalid("too many partitions".to_owned()))?;
    if seen.first() != Some(&0) || seen.last() != Some(&(count - 1)) {
        return Err(invalid("partitions must be numbered consecutively from 0".to_owned()));
    }
    Ok(count)
}

fn configs(broker: &Broker, asked: &[CreatableTopicConfig]) -> Result<Vec<(String, String)>, Refusal> {
    let mut configs = BTreeMap::new();
    for config in asked {
        let Some(value) = &config.value else {
            let message = format!("Null value not supported for topic configs: {}", config.name);
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        };
        check_topic_config(broker, &config.name, value)?;
        configs.insert(config.name.to_string(), value.to_string());
    }
    topic_config::check_together(&configs)
        .map_err(|refusal| Refusal::new(ErrorCode::InvalidConfig, refusal.to_string()))?;
    Ok(configs.into_iter().collect())
}

fn command(broker: &Broker, plan: &Plan) -> Command {
    let Plan { id, name, partitions, configs, .. } = plan.clone();
    topic_change::creation(broker, CreateTopic { id, name, partitions, configs })
}

fn response(
    caller: &Caller,
    validate_only: bool,
    name: TopicName,
    outcome: Result<Plan, Refusal>,
) -> CreatableTopicResult {
    let (code, message) = code_and_text(&outcome);
    let result = CreatableTopicResult::default().with_name(name).with_error_code(code).with_error_message(message);
    match outcome {
        Ok(plan) if caller.version >= DETAILS_FROM => {
            let id = if validate_only { TopicId::default() } else { plan.id };
            let result = result.with_topic_id(wire::uuid(id));
            if !caller.identity.allows(Operation::DescribeConfigs, Resource::topic(plan.name.as_str())) {
                return result.with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.code());
            }
            result
                .with_num_partitions(plan.partitions)
                .with_replication_factor(plan.replicas)
                .with_configs(Some(effective(&plan)))
        }
        Ok(_) => result,
        Err(_) => result.with_num_partitions(-1).with_replication_factor(-1),
    }
}

fn effective(plan: &Plan) -> Vec<CreatableTopicConfigs> {
    let config = |definition: &topic_config::Definition| {
        let own = plan.configs.iter().find(|(name, _)| name == definition.name);
        let (value, source) = own.map_or((definition.default, SOURCE_DEFAULT), |(_, value)| (value, SOURCE_TOPIC));
        CreatableTopicConfigs::default()
            .with_name(text(definition.name))
            .with_value(Some(text(value)))
            .with_config_source(source)
    };
    topic_config::definitions().iter().map(config).collect()
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always(
            "topics",
            List(&Struct(&[
                always("name", Text),
                always("num_partitions", Fixed(4)),
                always("replication_factor", Fixed(2)),
                always(
                    "assignments",
                    List(&Struct(&[always("partition_index", Fixed(4)), always("broker_ids", List(&Fixed(4)))])),
                ),
                always("configs", List(&Struct(&[always("name", Text), always("value", Text)]))),
            ])),
        ),
        always("timeout_ms", Fixed(4)),
        always("validate_only", Fixed(1)),
    ]
};
