//! The integration tests of sign-in, authorization and auditing. They run on a real shard, without a listener.

#![allow(clippy::unwrap_used)]

mod audit;
mod changes;
mod harness;
mod jwt;
mod roles;
mod sign_in;
