//! What the handlers of Kafka's transaction requests share: reading the producer's id and epoch, proposing a step of
//! its transaction, and choosing the error code that the version of the request knows.
//!
//! A producer is *fenced* when a newer one has taken over its transactional id.

use daybook_command::{
    Proposable, ProposeError, SOURCE_TRANSACTION_PREFIX, SQL_TRANSACTION_PREFIX, TransactionRefusal,
    TransactionalProducer,
};
use daybook_handle::ShardHandle;
use daybook_types::{ProducerEpoch, ProducerId, TransactionalId};

use crate::broker::Caller;
use crate::brokers_and_leaders::leading;
use crate::error_code::{self, ErrorCode};
use crate::wire::messages;

pub(super) fn producer(
    transactional_id: &messages::TransactionalId,
    id: messages::ProducerId,
    epoch: i16,
) -> TransactionalProducer {
    TransactionalProducer {
        transactional_id: TransactionalId::new(&transactional_id.0),
        id: ProducerId(id.0),
        epoch: ProducerEpoch(epoch),
    }
}

/// Proposes one step of a transaction and waits until it is decided. `leading` keeps a follower from forwarding it: a
/// forwarded step could be applied after the client has retried it at the new leader, and would then join the client's
/// next transaction.
pub(super) async fn apply<T>(
    shard: &ShardHandle,
    caller: &Caller,
    command: impl Proposable<Answer = Result<T, TransactionRefusal>>,
) -> Result<T, ErrorCode> {
    apply_on_any_member(&leading(shard), caller, command).await
}

/// Like [`apply`], but a follower forwards the step to the leader. The command must carry `seen`, by which the log
/// refuses a copy that arrives after the end of its transaction.
pub(super) async fn apply_on_any_member<T>(
    shard: &ShardHandle,
    caller: &Caller,
    command: impl Proposable<Answer = Result<T, TransactionRefusal>>,
) -> Result<T, ErrorCode> {
    let answer = shard.propose(command).await.map_err(|error| match error {
        // The step may have been applied. A retry receives the same answer as the first attempt.
        ProposeError::Unknown => ErrorCode::CoordinatorNotAvailable,
        error => error_code::of_propose_to_coordinator(&error),
    })?;

    // The connection remembers this point, so that the log can recognize a delayed copy of an earlier request.
    caller.delayed.note_answer(shard);
    answer.map_err(|refusal| error_code::of_transaction(&refusal))
}

/// PRODUCER_FENCED was added in newer versions (KIP-360); before `first_version` it is reported as
/// INVALID_PRODUCER_EPOCH.
pub(super) fn fenced_since(first_version: i16, version: i16) -> impl Fn(ErrorCode) -> ErrorCode {
    move |error| match error {
        ErrorCode::ProducerFenced if version < first_version => ErrorCode::InvalidProducerEpoch,
        error => error,
    }
}

/// Whether the id has a prefix that the server uses for its own transactions: those of SQL, and those of *sources*,
/// which import data from other systems.
pub(super) fn is_reserved(id: &str) -> bool {
    [SOURCE_TRANSACTION_PREFIX, SQL_TRANSACTION_PREFIX].iter().any(|prefix| id.starts_with(prefix))
}
