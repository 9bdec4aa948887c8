//! End-to-end source tests: captured tables equal PostgreSQL's, whichever process is killed.
#![allow(clippy::unwrap_used)]

mod alterations;
mod harness;
mod kills;
mod statements;
mod values;
