//! Handles Kafka's AddPartitionsToTxn request, with which a transactional producer announces the partitions that it is
//! about to write to.
//!
//! The transaction must know them, so that its end reaches all of its records. All partitions of a request are added,
//! or none.
//!
//! `transactional::apply` proposes the step to the replicated log, and waits for the decision. `seen` is the log
//! position of this connection's previous transactional answer. The log refuses the command if the producer has ended a
//! transaction since then, because the request may then be a delayed copy.

use daybook_auth::{Operation, Resource};
use daybook_command::{AddToTransaction, TransactionalProducer};
use daybook_handle::ShardHandle;
use daybook_types::PartitionId;

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::handlers::transactional;
use crate::topic_ref::TopicRef;
use crate::wire::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use crate::wire::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use crate::wire::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

/// From this version on the request is sent by brokers, for several transactions at once (KIP-890).
const BATCHED_FROM: i16 = 4;
/// From this version on a producer that a newer one has replaced receives PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if caller.version < BATCHED_FROM {
        let id = &request.v3_and_below_transactional_id;
        let producer_id = request.v3_and_below_producer_id;
        let epoch = request.v3_and_below_producer_epoch;
        let producer = transactional::producer(id, producer_id, epoch);
        let results = add(broker, caller, producer, false, request.v3_and_below_topics).await;
        return AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results);
    }
    if let Err(denied) = caller.check(Operation::ClusterAction, Resource::CLUSTER) {
        return AddPartitionsToTxnResponse::default().with_error_code(denied.code());
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for asked in request.transactions {
        let AddPartitionsToTxnTransaction {
            transactional_id, producer_id, producer_epoch, verify_only, topics, ..
        } = asked;
        let producer = transactional::producer(&transactional_id, producer_id, producer_epoch);
        let of_topics = add(broker, caller, producer, verify_only, topics).await;
        let result = AddPartitionsToTxnResult::default().with_transactional_id(transactional_id);
        results.push(result.with_topic_results(of_topics));
    }
    AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
}

async fn add(
    broker: &Broker,
    caller: &Caller,
    producer: TransactionalProducer,
    verify_only: bool,
    topics: Vec<AddPartitionsToTxnTopic>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let id = Resource::transactional_id(producer.transactional_id.as_str());
    if caller.version < BATCHED_FROM
        && let Err(denied) = caller.check(Operation::Write, id)
    {
        let outcomes = topics.iter().map(|topic| vec![Some(denied); topic.partitions.len()]).collect();
        return results(topics, outcomes);
    }
    let found = find(broker, caller, &topics);
    if found.iter().flatten().any(Result::is_err) {
        // No partition is added; the valid ones are reported as not attempted.
        let outcomes = found.into_iter().map(|of_topic| {
            of_topic.into_iter().map(|found| Some(found.err().unwrap_or(ErrorCode::OperationNotAttempted))).collect()
        });
        return results(topics, outcomes.collect());
    }
    let partitions: Vec<PartitionId> =
        found.iter().flatten().filter_map(|found| found.as_ref().ok()).copied().collect();
    let outcomes: Vec<Option<ErrorCode>> = if verify_only {
        verify(broker.shards.of_transaction(&producer.transactional_id), &producer, &partitions)
    } else {
        let error = if producer.transactional_id.as_str().is_empty() {
            Some(ErrorCode::InvalidRequest)
        } else {
            let command = AddToTransaction {
                producer,
                partitions: partitions.clone(),
                groups: Vec::new(),
                seen: Some(caller.delayed.seen()),
            };
            transactional::apply(broker.shards.of_transaction(&command.producer.transactional_id), caller, command)
                .await
                .err()
        };
        let error = error.map(transactional::fenced_since(FENCED_FROM, caller.version)).map(|error| match error {
            // The topic does not support transactions. Fatal for the transaction, but not for the producer.
            ErrorCode::InvalidRecord => ErrorCode::InvalidTopicException,
            error => error,
        });
        vec![error; partitions.len()]
    };
    let mut outcomes = outcomes.into_iter();
    let by_topic = found.iter().map(|of_topic| outcomes.by_ref().take(of_topic.len()).collect()).collect();
    results(topics, by_topic)
}

fn find(
    broker: &Broker,
    caller: &Caller,
    topics: &[AddPartitionsToTxnTopic],
) -> Vec<Vec<Result<PartitionId, ErrorCode>>> {
    let catalog = broker.shards.catalog();
    let of_topic = |asked: &AddPartitionsToTxnTopic| {
        let named = TopicRef::Name(asked.name.0.clone());
        let topic = match caller.version {
            BATCHED_FROM.. => named.find(&catalog),
            _ => named.authorized(&catalog, caller, Operation::Write),
        };
        let of =
            |index: &i32| topic.and_then(|topic| topic.partition(*index).ok_or(ErrorCode::UnknownTopicOrPartition));
        asked.partitions.iter().map(of).collect()
    };
    topics.iter().map(of_topic).collect()
}

/// Whether each partition is part of the producer's open transaction.
fn verify(shard: &ShardHandle, producer: &TransactionalProducer, partitions: &[PartitionId]) -> Vec<Option<ErrorCode>> {
    shard.inspect_transactions(|transactions| {
        let all = |error| vec![Some(error); partitions.len()];
        let Some(found) = transactions.get(&producer.transactional_id) else {
            return all(ErrorCode::InvalidProducerIdMapping);
        };
        if found.producer != producer.id {
            return all(ErrorCode::InvalidProducerIdMapping);
        }
        if found.epoch != producer.epoch {
            return all(ErrorCode::ProducerFenced);
        }
        let is_in = |partition| found.open().is_some_and(|open| open.partitions.contains(partition));
        let outcome = |partition| (!is_in(partition)).then_some(ErrorCode::TransactionAbortable);
        partitions.iter().map(outcome).collect()
    })
}

fn results(
    topics: Vec<AddPartitionsToTxnTopic>,
    outcomes: Vec<Vec<Option<ErrorCode>>>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let of_topic = |(topic, outcomes): (AddPartitionsToTxnTopic, Vec<Option<ErrorCode>>)| {
        let of = |(index, error)| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(error_code::code(error))
        };
        let partitions = topic.partitions.into_iter().zip(outcomes).map(of).collect();
        AddPartitionsToTxnTopicResult::default().with_name(topic.name).with_results_by_partition(partitions)
    };
    topics.into_iter().zip(outcomes).map(of_topic).collect()
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        since(
            4,
            "transactions",
            List(&Struct(&[
                always("transactional_id", Text),
                always("producer_id", Fixed(8)),
                always("producer_epoch", Fixed(2)),
                always("verify_only", Fixed(1)),
                always("topics", TOPIC_PARTITIONS),
            ])),
        ),
        between(0, 3, "transactional_id", Text),
        between(0, 3, "producer_id", Fixed(8)),
        between(0, 3, "producer_epoch", Fixed(2)),
        between(0, 3, "topics", TOPIC_PARTITIONS),
    ]
};
