//! Access control over a real shard.

#![allow(clippy::unwrap_used)]

mod audit;
mod changes;
mod harness;
mod jwt;
mod roles;
mod sign_in;
