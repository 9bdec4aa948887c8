//! Handles Kafka's EndTxn request, with which a producer commits or aborts its transaction.
//!
//! All partitions are ordered by one log, so this is one command, and needs none of Kafka's two phases. All records and
//! offsets of the transaction become visible at once, or none ever do.
//!
//! A `Stage` says how far the write must have come before it is answered: `Applied` is the default, and `Durable` also
//! forces an fsync. `seen` is the log position of this connection's previous transactional answer.

use daybook_command::{EndTransaction, Stage, TransactionRefusal};

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::handlers::{produce, transactional};
use crate::wire::messages::{EndTxnRequest, EndTxnResponse, ProducerId};

/// From this version on a producer that a newer one has replaced receives PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// From this version on the response gives the producer a new epoch (KIP-890).
const BUMPS_FROM: i16 = 5;

/// The dispatcher has already checked the right WRITE on the transactional id.
pub(super) async fn handle(broker: &Broker, caller: &Caller, request: EndTxnRequest) -> EndTxnResponse {
    if request.transactional_id.0.is_empty() {
        return EndTxnResponse::default().with_error_code(error_code::code(Some(ErrorCode::InvalidRequest)));
    }
    let bumps_epoch = caller.version >= BUMPS_FROM;
    let end = EndTransaction {
        producer: transactional::producer(&request.transactional_id, request.producer_id, request.producer_epoch),
        commits: request.committed,
        bumps_epoch,
        // Without a new epoch for each transaction, a delayed copy of this request could end the next one. So the log
        // refuses it as `Overtaken` if the producer has ended a transaction after the entry `seen`.
        seen: (!bumps_epoch).then(|| caller.delayed.seen()),
    };
    // With `wal.sync=os`, a producer can ask for an fsync of its records with `daybook-ack=durable` in its client id.
    // Its commit then needs one too, because the records would be aborted if a power failure lost the commit.
    let stage = if produce::stage::is_durable(&caller.client_id) { Stage::Durable } else { Stage::Applied };
    let shard = broker.shards.of_transaction(&end.producer.transactional_id).acknowledging(stage);
    match transactional::apply(&shard, caller, end).await {
        Ok(reported) if bumps_epoch => {
            EndTxnResponse::default().with_producer_id(ProducerId(reported.id.0)).with_producer_epoch(reported.epoch.0)
        }
        Ok(_) => EndTxnResponse::default(),
        Err(error) => {
            // A client that has timed out without closing the connection can have sent the request several times.
            if error == error_code::of_transaction(&TransactionRefusal::Overtaken) {
                caller.delayed.close();
            }

            let error = transactional::fenced_since(FENCED_FROM, caller.version)(error);
            EndTxnResponse::default().with_error_code(error_code::code(Some(error)))
        }
    }
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("transactional_id", Text),
        always("producer_id", Fixed(8)),
        always("producer_epoch", Fixed(2)),
        always("committed", Fixed(1)),
    ]
};
