//! Checks the histories that clients record in simulations and in tests of the built program.
//!
//! - `linear`: a checker for event store histories: requests, their timing and responses, and the final contents.
//! - `transactions`: a checker for transactional histories: producer actions, responses and consumer results.

pub mod linear;
pub mod transactions;
