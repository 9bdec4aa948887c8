//! Handles Kafka's Metadata request, from which a client learns the brokers, the topics, and the leader of each
//! partition.
//!
//! The request can also create the topics that it names, if both the client and the server allow that. A request that
//! names `__consumer_offsets` creates that topic, which only monitoring tools read.

use std::collections::BTreeSet;

use daybook_auth::{Operation, Resource};
use daybook_catalog::{OFFSETS_TOPIC, Topic};
use daybook_types::{PartitionId, TopicName as LegalName};

use crate::authorization::OPERATIONS_NOT_ASKED;
use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::Cluster;
use crate::error_code::{self, ErrorCode};
use crate::handlers::topic_change;
use crate::single_leader::sees_single_leader;
use crate::topic_ref::TopicRef;
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use crate::wire::messages::{MetadataRequest, MetadataResponse, TopicName};
use crate::wire::{self, ApiKey, StrBytes, text};

/// Before this version a client couldn't forbid that topics are made.
const CREATION_FLAG_FROM: i16 = 4;
/// In version 0 an empty list means all topics; later versions use a null list.
const EMPTY_IS_ALL_IN: i16 = 0;
/// From this version on a topic may be asked for by id alone.
const BY_ID_FROM: i16 = 12;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: MetadataRequest) -> MetadataResponse {
    let version = caller.version;
    let with_operations = request.include_topic_authorized_operations;
    let topics = match request.topics {
        None => all(broker, caller, with_operations),
        Some(asked) if asked.is_empty() && version == EMPTY_IS_ALL_IN => all(broker, caller, with_operations),
        Some(asked) => {
            let may_create = broker.options.auto_create_topics
                && (version < CREATION_FLAG_FROM || request.allow_auto_topic_creation);
            some(broker, caller, asked, may_create, with_operations).await
        }
    };
    let mut cluster = Cluster::seen_from(broker, &caller.arrival);
    // Several clients send requests to any listed broker and do not retry. They get only brokers that are known to
    // work.
    cluster.select_brokers(broker, caller);
    let brokers = cluster.brokers.into_iter().map(|node| {
        MetadataResponseBroker::default()
            .with_node_id(node.node)
            .with_host(node.host)
            .with_port(node.port)
            .with_rack(node.rack)
    });
    let operations = caller.authorized_operations(request.include_cluster_authorized_operations, Resource::CLUSTER);
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(text(broker.options.cluster_id.clone())))
        .with_controller_id(cluster.leader.node)
        .with_topics(topics)
        .with_cluster_authorized_operations(operations)
}

fn all(broker: &Broker, caller: &Caller, with_operations: bool) -> Vec<MetadataResponseTopic> {
    let catalog = broker.shards.catalog();
    let visible = catalog.topics().filter(|topic| caller.may_describe(Resource::topic(topic.name.as_str())));
    let cluster = Cluster::of(broker);
    visible.map(|topic| describe(broker, &cluster, caller, topic, with_operations)).collect()
}

async fn some(
    broker: &Broker,
    caller: &Caller,
    asked: Vec<MetadataRequestTopic>,
    may_create: bool,
    with_operations: bool,
) -> Vec<MetadataResponseTopic> {
    if asked.iter().any(|topic| caller.version >= BY_ID_FROM && !topic.topic_id.is_nil()) {
        // Kafka looks at names only where no id is named.
        return by_id(broker, caller, asked, with_operations);
    }
    let mut names: BTreeSet<StrBytes> = asked.into_iter().filter_map(|topic| topic.name).map(|name| name.0).collect();
    let mut denied = Vec::new();
    let missing: Vec<LegalName> = {
        let catalog = broker.shards.catalog();
        names.retain(|name| {
            let needs_creation = may_create && name.as_str() != OFFSETS_TOPIC && catalog.topic(name).is_none();
            let is_allowed = caller.check(Operation::Describe, Resource::topic(name)).is_ok()
                && (!needs_creation || caller.authorize_creation(name).is_ok());
            if !is_allowed {
                denied.push(unknown(ErrorCode::TopicAuthorizationFailed, Some(TopicName(name.clone()))));
            }
            is_allowed
        });
        // Monitoring tools expect that the offsets topic exists, and usually forbid automatic creation.
        let is_created = |name: &str| name == OFFSETS_TOPIC || (may_create && !catalog.is_reserved(name));
        let missing = names.iter().filter(|name| catalog.topic(name).is_none() && is_created(name));
        missing.filter_map(|name| LegalName::new(name).ok()).collect()
    };
    let created = match missing.is_empty() {
        false => topic_change::create_with_defaults(broker, caller, &missing).await,
        true => Ok(()),
    };
    let catalog = broker.shards.catalog();
    let cluster = Cluster::of(broker);
    let topic = |name: StrBytes| match catalog.topic(&name) {
        Some(topic) => describe(broker, &cluster, caller, topic, with_operations),
        None => {
            let error = match (LegalName::new(&name), &created) {
                (Err(_), _) => ErrorCode::InvalidTopicException,
                (Ok(_), Err(error)) => *error,
                (Ok(_), Ok(())) if may_create && catalog.is_reserved(&name) => ErrorCode::InvalidTopicException,
                (Ok(_), Ok(())) => ErrorCode::UnknownTopicOrPartition,
            };
            unknown(error, Some(TopicName(name)))
        }
    };
    names.into_iter().map(topic).chain(denied).collect()
}

fn by_id(
    broker: &Broker,
    caller: &Caller,
    asked: Vec<MetadataRequestTopic>,
    with_operations: bool,
) -> Vec<MetadataResponseTopic> {
    let catalog = broker.shards.catalog();
    let ids: BTreeSet<_> = asked.iter().map(|topic| topic.topic_id).filter(|id| !id.is_nil()).collect();
    let cluster = Cluster::of(broker);
    let topic = |id| match TopicRef::Id(id).authorized(&catalog, caller, Operation::Describe) {
        Ok(topic) => describe(broker, &cluster, caller, topic, with_operations),
        Err(error) => unknown(error, None).with_topic_id(id),
    };
    ids.into_iter().map(topic).collect()
}

fn unknown(error: ErrorCode, name: Option<TopicName>) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(error_code::code(Some(error)))
        .with_name(name)
        .with_topic_authorized_operations(OPERATIONS_NOT_ASKED)
}

/// All topics of a response use the same `cluster`, so that they name the same leader of the *main shard*, the
/// replicated log that all members have.
fn describe(
    broker: &Broker,
    cluster: &Cluster,
    caller: &Caller,
    topic: &Topic,
    with_operations: bool,
) -> MetadataResponseTopic {
    // KafkaJS loses records if its partitions have several leaders, so its metadata says that one member leads all of them.
    let has_single_leader = sees_single_leader(broker.shards.of_whole_request(), caller, ApiKey::Metadata);
    let partition = |id: PartitionId| {
        // *Standbys*, the members in a second region, are listed as replicas, because the Java client fetches only from
        // replicas.
        let mut brokers = cluster.partition_with_standbys(id);
        if has_single_leader {
            brokers.leader = cluster.leader.node;
        }
        MetadataResponsePartition::default()
            .with_partition_index(id.index.0)
            .with_error_code(error_code::code(brokers.error()))
            .with_leader_id(brokers.leader)
            .with_leader_epoch(brokers.leader_epoch)
            .with_replica_nodes(brokers.replicas)
            .with_isr_nodes(brokers.in_sync)
    };
    let operations = caller.authorized_operations(with_operations, Resource::topic(topic.name.as_str()));
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(text(topic.name.as_str()))))
        .with_topic_id(wire::uuid(topic.id))
        .with_is_internal(topic.settings.internal)
        .with_partitions(topic.partition_ids().map(partition).collect())
        .with_topic_authorized_operations(operations)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("topics", List(&Struct(&[since(10, "topic_id", Fixed(16)), always("name", Text)]))),
        since(4, "allow_auto_topic_creation", Fixed(1)),
        between(8, 10, "include_cluster_authorized_operations", Fixed(1)),
        since(8, "include_topic_authorized_operations", Fixed(1)),
    ]
};
