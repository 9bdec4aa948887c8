//! Handles Kafka's ElectLeaders request, with which tools move the leadership of partitions to their preferred brokers.
//!
//! Daybook chooses and balances its leaders itself. So the request changes nothing, and the answer is that no election
//! is needed.

use daybook_auth::{Operation, Resource};

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use crate::wire::messages::{ElectLeadersRequest, ElectLeadersResponse};

/// Kafka's `ElectionType`: preferred or unclean.
const ELECTION_TYPES: [i8; 2] = [0, 1];

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: ElectLeadersRequest) -> ElectLeadersResponse {
    if !ELECTION_TYPES.contains(&request.election_type) {
        return ElectLeadersResponse::default().with_error_code(error_code::code(Some(ErrorCode::InvalidRequest)));
    }
    let allowed = caller.authorize(Operation::Alter, Resource::CLUSTER);
    let catalog = broker.shards.catalog();
    // If all partitions are requested, those that need no election are omitted.
    let asked = request.topic_partitions.unwrap_or_default();
    let results = asked.into_iter().map(|asked| {
        let topic = catalog.topic(&asked.topic.0);
        let partition = |index: i32| {
            let outcome: Result<(), Refusal> = Err(match topic.map(|topic| topic.partition(index)) {
                None => unknown(format!("No such topic as {}", asked.topic.0)),
                Some(None) => unknown(format!("No such partition as {}-{index}", asked.topic.0)),
                Some(Some(_)) => {
                    let message = "Leader election not needed for topic partition.";
                    Refusal::new(ErrorCode::ElectionNotNeeded, message)
                }
            });
            let (code, message) = code_and_text(&allowed.clone().and(outcome));
            PartitionResult::default().with_partition_id(index).with_error_code(code).with_error_message(message)
        };
        let partitions = asked.partitions.iter().map(|index| partition(*index)).collect();
        ReplicaElectionResult::default().with_partition_result(partitions).with_topic(asked.topic)
    });
    // Version 0 has errors only for partitions.
    let code = if caller.version > 0 { code_and_text(&allowed).0 } else { 0 };
    ElectLeadersResponse::default().with_error_code(code).with_replica_election_results(results.collect())
}

fn unknown(message: String) -> Refusal {
    Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        since(1, "election_type", Fixed(1)),
        always("topic_partitions", List(&Struct(&[always("topic", Text), always("partitions", List(&Fixed(4)))]))),
        always("timeout_ms", Fixed(4)),
    ]
};
