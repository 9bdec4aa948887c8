//! Handles Kafka's AlterPartitionReassignments request, with which tools move the replicas of partitions to other
//! brokers.
//!
//! Daybook places its replicas itself. So the request changes nothing, and only the current assignment is accepted.

use daybook_catalog::Catalog;

use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::{Cluster, brokers_text};
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::StrBytes;
use crate::wire::messages::alter_partition_reassignments_request::ReassignablePartition;
use crate::wire::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use crate::wire::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

/// The dispatcher has already checked the right ALTER on the cluster.
pub(super) async fn handle(
    broker: &Broker,
    _caller: &Caller,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let catalog = broker.shards.catalog();
    let topics = request.topics.into_iter().map(|topic| {
        let partition = |asked: &ReassignablePartition| {
            let (code, message) = code_and_text(&judge(broker, &catalog, &topic.name.0, asked));
            ReassignablePartitionResponse::default()
                .with_partition_index(asked.partition_index)
                .with_error_code(code)
                .with_error_message(message)
        };
        let partitions = topic.partitions.iter().map(partition).collect();
        ReassignableTopicResponse::default().with_partitions(partitions).with_name(topic.name)
    });
    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change)
        .with_responses(topics.collect())
}

fn judge(broker: &Broker, catalog: &Catalog, topic: &StrBytes, asked: &ReassignablePartition) -> Result<(), Refusal> {
    let index = asked.partition_index;
    let unknown = |message: String| Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
    let partition = match catalog.topic(topic).map(|topic| topic.partition(index)) {
        None => return unknown(format!("Unable to find a topic named {topic}.")),
        Some(None) => return unknown(format!("Unable to find partition {topic}:{index}.")),
        Some(Some(partition)) => partition,
    };

    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    let cluster = Cluster::of(broker);
    let current = cluster.partition(partition).replicas;
    match asked.replicas.as_deref() {
        None => Err(Refusal::new(ErrorCode::NoReassignmentInProgress, "No reassignment is in progress.")),
        Some([]) => invalid("The manual partition assignment includes an empty replica list.".into()),
        Some(all) if all.len() == current.len() && current.iter().all(|node| all.contains(node)) => Ok(()),
        Some([replica]) if !cluster.assignable().contains(replica) => invalid(format!(
            "The manual partition assignment includes broker {}, but no such broker is registered.",
            replica.0
        )),
        Some(_) => invalid(format!("replicas cannot be moved by hand; the partition is on {}", brokers_text(&current))),
    }
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("timeout_ms", Fixed(4)),
        since(1, "allow_replication_factor_change", Fixed(1)),
        always(
            "topics",
            List(&Struct(&[
                always("name", Text),
                always(
                    "partitions",
                    List(&Struct(&[always("partition_index", Fixed(4)), always("replicas", List(&Fixed(4)))])),
                ),
            ])),
        ),
    ]
};
