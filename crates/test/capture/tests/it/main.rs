//! End-to-end source tests: captured tables equal PostgreSQL's, whichever process is killed.
#![allow(clippy::unwrap_used)]

mod harness;
mod kills;
mod statements;
