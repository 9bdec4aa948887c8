//! Keeps an idempotent producer from storing batches twice after a temporary error.
//!
//! Such a producer numbers its batches, and has up to five requests in flight. If the server refuses one of them, as
//! during an election, the following ones have a gap in their sequence numbers. This file gives those a retriable error
//! instead of the usual one.
//!
//! On OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka raises its epoch and sends all unanswered batches again. Those that an
//! earlier leader has stored would then be stored twice. After a retriable error, it keeps their sequence numbers.

use super::check::Refusal;
use crate::error_code::ErrorCode;

/// The limit of an idempotent producer for each connection.
const IN_FLIGHT_MAX: u8 = 5;

/// The recent Produce answers of one connection.
#[derive(Default)]
pub(crate) struct Pipeline {
    /// How many requests, including the current one, can have been in flight with one that must be repeated.
    affected: u8,
}

impl Pipeline {
    pub(super) fn next_request(&mut self) {
        self.affected = self.affected.saturating_sub(1);
    }

    /// A replaced error does not count as a refusal, so a real gap is reported after a few retries.
    pub(super) fn adapt(&mut self, mut refusal: Refusal) -> Refusal {
        match refusal.error {
            ErrorCode::OutOfOrderSequenceNumber if self.affected > 0 => refusal.error = ErrorCode::NotEnoughReplicas,
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::KafkaStorageError => self.affected = IN_FLIGHT_MAX,
            _ => {}
        }
        refusal
    }
}
