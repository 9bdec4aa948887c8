//! Handles Kafka's DescribeTransactions request (KIP-664). For each transactional id that it names, the response has
//! the producer, the state of its transaction, and the partitions in that transaction.

use std::collections::BTreeMap;

use daybook_auth::{Operation, Resource};
use daybook_catalog::Catalog;
use daybook_handle::Transactional;
use daybook_types::TransactionalId;

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::wire::messages::describe_transactions_response::{TopicData, TransactionState};
use crate::wire::messages::{self, DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TopicName};
use crate::wire::text;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let catalog = broker.shards.catalog();
    let mut asked = request.transactional_ids;
    // Each id is reported once, so that repeating it cannot inflate the response.
    asked.sort();
    asked.dedup();
    let states = asked.into_iter().map(|id| {
        if let Err(denied) = caller.check(Operation::Describe, Resource::transactional_id(&id)) {
            return TransactionState::default().with_error_code(denied.code()).with_transactional_id(id);
        }
        let key = TransactionalId::new(&id.0);
        let shard = broker.shards.of_transaction(&key);
        // Only the leader of the log is the coordinator of transactions.
        if shard.follows() {
            return TransactionState::default()
                .with_error_code(ErrorCode::NotCoordinator.code())
                .with_transactional_id(id);
        }
        let found = shard.inspect_transactions(|all| all.get(&key).cloned());
        let mut state = state(&catalog, &id, found);
        state.topics.retain(|topic| caller.may_describe(Resource::topic(&topic.topic)));
        state.with_transactional_id(id)
    });
    DescribeTransactionsResponse::default().with_transaction_states(states.collect())
}

fn state(catalog: &Catalog, id: &messages::TransactionalId, found: Option<Transactional>) -> TransactionState {
    let Some(found) = found else {
        let error = if id.0.is_empty() { ErrorCode::InvalidRequest } else { ErrorCode::TransactionalIdNotFound };
        return TransactionState::default().with_error_code(error_code::code(Some(error)));
    };
    TransactionState::default()
        .with_transaction_state(text(found.phase.name()))
        .with_transaction_timeout_ms(found.timeout_ms)
        .with_transaction_start_time_ms(found.open().map_or(-1, |open| open.started.0))
        .with_producer_id(ProducerId(found.producer.0))
        .with_producer_epoch(found.epoch.0)
        .with_topics(topics(catalog, &found))
}

fn topics(catalog: &Catalog, found: &Transactional) -> Vec<TopicData> {
    let mut by_topic: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for partition in found.open().into_iter().flat_map(|open| &open.partitions) {
        // A topic may have been deleted since.
        if let Some(topic) = catalog.topic_by_id(partition.topic) {
            by_topic.entry(topic.name.to_string()).or_default().push(partition.index.0);
        }
    }
    let topic = |(name, partitions)| {
        TopicData::default().with_topic(TopicName(text(name as String))).with_partitions(partitions)
    };
    by_topic.into_iter().map(topic).collect()
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("transactional_ids", List(&Text))]
};
