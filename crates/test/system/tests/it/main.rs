//! Tests of the built program, with one module for each subject.
//!
//! - `capture`: end-to-end source tests: captured tables equal PostgreSQL's, whichever process is killed.
//! - `clients`: the server as librdkafka sees it.
//! - `cluster`: clusters of real processes on this machine.
//! - `crash`: durability guarantees of a server that is killed at any moment.
//! - `linear`: checks event store histories with many writers and kills.
//! - `tables`: tests tables over topics through the built server's SQL listener: scripts, and views across kills and
//!   upgrades.
//! - `transactions`: checks transaction histories while the server is killed repeatedly.
#![allow(clippy::unwrap_used)]

mod capture;
mod clients;
mod cluster;
mod crash;
mod linear;
mod tables;
mod transactions;
