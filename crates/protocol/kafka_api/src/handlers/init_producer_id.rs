//! InitProducerId: allocates the id that makes a producer idempotent (KIP-98). For a transactional id, it also fences
//! all earlier producers.
//!
//! The answer waits for an fsync even with `wal.sync=os`. Otherwise two producers could get one id across a power failure.

use daybook_auth::{Operation, Resource};
use daybook_command::{AllocateProducerId, InitProducer, ProducerIdAllocated, ProposeError, Stage};
use daybook_types::{ProducerEpoch, ProducerId, TransactionalId};

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::handlers::transactional;
use crate::wire::messages::{self, InitProducerIdRequest, InitProducerIdResponse};

/// From this version on a fenced producer receives PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: InitProducerIdRequest) -> InitProducerIdResponse {
    match init(broker, caller, request).await {
        Ok(reported) => InitProducerIdResponse::default()
            .with_producer_id(messages::ProducerId(reported.id.0))
            .with_producer_epoch(reported.epoch.0),
        Err(error) => {
            let error = transactional::fenced_since(FENCED_FROM, caller.version)(error);
            InitProducerIdResponse::default()
                .with_error_code(error_code::code(Some(error)))
                .with_producer_id(messages::ProducerId(-1))
                .with_producer_epoch(-1)
        }
    }
}

async fn init(
    broker: &Broker,
    caller: &Caller,
    request: InitProducerIdRequest,
) -> Result<ProducerIdAllocated, ErrorCode> {
    match &request.transactional_id {
        Some(id) => caller.check(Operation::Write, Resource::transactional_id(id))?,
        // Since KIP-679, the right to write to any topic is enough for an idempotent producer.
        None if caller.identity.allows_any(Operation::Write, daybook_auth::ResourceType::Topic) => {}
        None => caller.check(Operation::IdempotentWrite, Resource::CLUSTER)?,
    }
    if (request.producer_id.0 == -1) != (request.producer_epoch == -1) {
        return Err(ErrorCode::InvalidRequest);
    }
    let Some(transactional_id) = request.transactional_id else {
        // As in Kafka, a producer that already has an id gets a new one; only transactions need an epoch bump.
        let allocated = broker.shards.of_metadata().acknowledging(Stage::Durable).propose(AllocateProducerId).await;
        // Such a producer has no coordinator. After NOT_COORDINATOR, kafka-python would look for one and never write.
        return allocated.map_err(|error| match error {
            ProposeError::ReadOnly => error_code::of_propose(&error),
            _ => ErrorCode::CoordinatorLoadInProgress,
        });
    };
    if transactional_id.0.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    // The server uses ids with certain prefixes for its own transactions, those of SQL and of sources.
    if transactional::is_reserved(&transactional_id.0) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    let timeout_ms = request.transaction_timeout_ms;
    if timeout_ms <= 0 || timeout_ms > broker.options.transaction_timeout_max_ms {
        return Err(ErrorCode::InvalidTransactionTimeout);
    }
    let expected = (request.producer_id.0 != -1)
        .then_some((ProducerId(request.producer_id.0), ProducerEpoch(request.producer_epoch)));
    let command = InitProducer { transactional_id: TransactionalId::new(&transactional_id.0), timeout_ms, expected };
    let shard = broker.shards.of_transaction(&command.transactional_id).acknowledging(Stage::Durable);
    transactional::apply(&shard, caller, command).await
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("transactional_id", Text),
        always("transaction_timeout_ms", Fixed(4)),
        since(3, "producer_id", Fixed(8)),
        since(3, "producer_epoch", Fixed(2)),
    ]
};
