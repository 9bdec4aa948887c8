//! Handles Kafka's AddOffsetsToTxn request.
//!
//! A transactional producer can commit the offsets of a consumer group as part of its transaction. With this request it
//! first adds the group to the transaction. The offsets follow in TxnOffsetCommit.
//!
//! `transactional::apply_on_any_member` proposes the step to the replicated log, and waits for the decision. `seen` is
//! the log position of this connection's previous transactional answer. The log refuses the command if the producer has
//! ended a transaction since then, because the request may then be a delayed copy.
//!
//! A follower forwards this request, although it answers the other requests of a transaction with NOT_COORDINATOR.
//! librdkafka sees a standby or a failed voter at the address of a follower (`keep_lost_coordinators`), and can still
//! have that address when the member becomes the leader. If another request is refused, it looks the address up again.
//! If this one is refused, it keeps the address as long as the coordinator's id is the same, and would never continue.

use daybook_auth::{Operation, Resource};
use daybook_command::AddToTransaction;
use daybook_types::GroupId;

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::handlers::transactional;
use crate::wire::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

/// From this version on a producer that a newer one has replaced receives PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// The dispatcher has already checked the right WRITE on the transactional id.
pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let producer = transactional::producer(&request.transactional_id, request.producer_id, request.producer_epoch);
    let result = if request.transactional_id.0.is_empty() {
        Err(ErrorCode::InvalidRequest)
    } else if let Err(denied) = caller.check(Operation::Read, Resource::group(&request.group_id)) {
        Err(denied)
    } else {
        let groups = vec![GroupId::new(&request.group_id.0)];
        let command = AddToTransaction { producer, partitions: Vec::new(), groups, seen: Some(caller.delayed.seen()) };
        let shard = broker.shards.of_transaction(&command.producer.transactional_id);
        transactional::apply_on_any_member(shard, caller, command).await
    };
    let error = result.err().map(transactional::fenced_since(FENCED_FROM, caller.version));
    AddOffsetsToTxnResponse::default().with_error_code(error_code::code(error))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("transactional_id", Text),
        always("producer_id", Fixed(8)),
        always("producer_epoch", Fixed(2)),
        always("group_id", Text),
    ]
};
