//! Handles Kafka's DescribeTopicPartitions request (KIP-966), which lists the leaders and replicas of partitions.
//! Unlike Metadata, it returns a limited number, with a cursor for the next page.

use std::collections::BTreeSet;

use daybook_auth::{Operation, Resource};
use daybook_catalog::Topic;
use daybook_types::{PartitionId, TopicName as LegalName};

use crate::authorization::OPERATIONS_NOT_ASKED;
use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::Cluster;
use crate::error_code::{self, ErrorCode};
use crate::topic_ref::TopicRef;
use crate::wire::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use crate::wire::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName};
use crate::wire::{self, StrBytes, text};

/// `max.request.partition.size.limit`
const PARTITIONS_MAX: usize = 2_000;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let catalog = broker.shards.catalog();
    let (from_topic, from_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.0.clone(), cursor.partition_index),
        None => (StrBytes::default(), 0),
    };
    let Ok(from_partition) = usize::try_from(from_partition) else { return refuse(&request) };
    let asked: BTreeSet<StrBytes> = match request.topics.is_empty() {
        true => catalog
            .topics()
            .map(|topic| text(topic.name.as_str()))
            .filter(|name| caller.may_describe(Resource::topic(name)))
            .collect(),
        false => request.topics.into_iter().map(|topic| topic.name.0).collect(),
    };
    let mut room = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, PARTITIONS_MAX);
    let mut topics = Vec::new();
    let mut next_cursor = None;
    for name in asked.into_iter().filter(|name| *name >= from_topic) {
        if room == 0 {
            next_cursor = Some(cursor(name, 0));
            break;
        }
        let topic = match TopicRef::Name(name.clone()).authorized(&catalog, caller, Operation::Describe) {
            Ok(topic) => topic,
            Err(error) => {
                topics.push(failed(name, error));
                continue;
            }
        };
        let count = usize::try_from(topic.partitions).unwrap_or(0);
        let first = if name == from_topic { from_partition.min(count) } else { 0 };
        let after = count.min(first + room);
        room -= after - first;
        topics.push(described(broker, caller, topic, first..after));
        if after < count {
            next_cursor = Some(cursor(name, after));
            break;
        }
    }
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(next_cursor)
}

fn cursor(topic: StrBytes, partition: usize) -> Cursor {
    Cursor::default().with_topic_name(TopicName(topic)).with_partition_index(i32::try_from(partition).unwrap_or(0))
}

fn described(
    broker: &Broker,
    caller: &Caller,
    topic: &Topic,
    partitions: std::ops::Range<usize>,
) -> DescribeTopicPartitionsResponseTopic {
    let cluster = Cluster::of(broker);
    let partition = |id: PartitionId| {
        let brokers = cluster.partition(id);
        DescribeTopicPartitionsResponsePartition::default()
            .with_partition_index(id.index.0)
            .with_error_code(error_code::code(brokers.error()))
            .with_leader_id(brokers.leader)
            .with_leader_epoch(brokers.leader_epoch)
            .with_replica_nodes(brokers.replicas)
            .with_isr_nodes(brokers.in_sync)
            .with_eligible_leader_replicas(Some(Vec::new()))
            .with_last_known_elr(Some(Vec::new()))
    };
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(text(topic.name.as_str()))))
        .with_topic_id(wire::uuid(topic.id))
        .with_is_internal(topic.settings.internal)
        .with_partitions(topic.partition_ids().skip(partitions.start).take(partitions.len()).map(partition).collect())
        .with_topic_authorized_operations(caller.authorized_operations(true, Resource::topic(topic.name.as_str())))
}

fn failed(name: StrBytes, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    let error = match LegalName::new(&name) {
        Ok(_) => error,
        Err(_) => ErrorCode::InvalidTopicException,
    };
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(error_code::code(Some(error)))
        .with_name(Some(TopicName(name)))
        .with_topic_authorized_operations(OPERATIONS_NOT_ASKED)
}

/// A cursor before the first partition.
fn refuse(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let refused = |topic: &crate::wire::messages::describe_topic_partitions_request::TopicRequest| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_error_code(error_code::code(Some(ErrorCode::InvalidRequest)))
            .with_name(Some(topic.name.clone()))
            .with_topic_authorized_operations(OPERATIONS_NOT_ASKED)
    };
    DescribeTopicPartitionsResponse::default().with_topics(request.topics.iter().map(refused).collect())
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("topics", List(&Struct(&[always("name", Text)]))),
        always("response_partition_limit", Fixed(4)),
        always("cursor", MaybeStruct(&[always("topic_name", Text), always("partition_index", Fixed(4))])),
    ]
};
