//! Clusters of real processes on this machine.
#![allow(clippy::unwrap_used)]

mod client;
mod joining;
mod one_command;
mod removal;
mod snapshots;
