//! Tests that run the built program. They are in `tests/it`; this library has the checkers of their histories.
//!
//! - `linear`: a checker for event store histories: requests, their timing and responses, and the final contents.
//! - `transactions`: a checker for transactional histories: producer actions, responses and consumer results.

pub mod linear;
pub mod transactions;
