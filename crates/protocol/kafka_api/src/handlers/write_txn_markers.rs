//! WriteTxnMarkers: an administrator aborts a producer's open transaction in a partition (KIP-664).
//!
//! Kafka's brokers also use it to commit. Here the log ends transactions itself, always in all their partitions at
//! once.

use daybook_auth::{Operation, Resource};
use daybook_command::SweepTransaction;
use daybook_types::{ProducerEpoch, ProducerId};

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::topic_ref::TopicRef;
use crate::wire::messages::write_txn_markers_request::WritableTxnMarker;
use crate::wire::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use crate::wire::messages::{TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse};

/// In this version of the transaction protocol, a marker has the epoch after that of its transaction (KIP-1228).
const NEXT_EPOCH_FROM: i8 = 2;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let mut results = Vec::with_capacity(request.markers.len());
    for marker in request.markers {
        let mut topics = Vec::with_capacity(marker.topics.len());
        for topic in &marker.topics {
            let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
            for index in &topic.partition_indexes {
                let error = abort(broker, caller, &marker, &topic.name, *index).await.err();
                let result = WritableTxnMarkerPartitionResult::default().with_partition_index(*index);
                partitions.push(result.with_error_code(error_code::code(error)));
            }
            let result = WritableTxnMarkerTopicResult::default().with_name(topic.name.clone());
            topics.push(result.with_partitions(partitions));
        }
        results.push(WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics));
    }
    WriteTxnMarkersResponse::default().with_markers(results)
}

async fn abort(
    broker: &Broker,
    caller: &Caller,
    marker: &WritableTxnMarker,
    topic: &TopicName,
    index: i32,
) -> Result<(), ErrorCode> {
    if !caller.allows_on_cluster(Operation::ClusterAction) {
        caller.check(Operation::Alter, Resource::CLUSTER)?;
    }
    if marker.transaction_result {
        return Err(ErrorCode::InvalidTxnState);
    }
    let partition = {
        let catalog = broker.shards.catalog();
        let topic = TopicRef::Name(topic.0.clone()).find(&catalog)?;
        topic.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)?
    };
    let producer = ProducerId(marker.producer_id.0);
    let epoch =
        ProducerEpoch(marker.producer_epoch.saturating_sub(i16::from(marker.transaction_version >= NEXT_EPOCH_FROM)));
    // This command makes the log abort the producer's open transaction, although the producer has not asked for that.
    let command = SweepTransaction::Hanging { partition, producer, epoch };
    // Clients send this to the partition's leader, so it may have to be forwarded.
    let aborted = match broker.shards.of_topic(partition.topic).propose(command).await {
        Ok(answer) => answer.map_err(|refusal| error_code::of_transaction(&refusal)),
        Err(error) => Err(error_code::of_propose(&error)),
    };
    caller.audit("abort_transaction", Resource::topic(topic), &aborted);
    aborted.map_err(|error| match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        error => error,
    })
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always(
        "markers",
        List(&Struct(&[
            always("producer_id", Fixed(8)),
            always("producer_epoch", Fixed(2)),
            always("transaction_result", Fixed(1)),
            always("topics", TOPIC_PARTITIONS),
            always("coordinator_epoch", Fixed(4)),
            since(2, "transaction_version", Fixed(1)),
        ])),
    )]
};
