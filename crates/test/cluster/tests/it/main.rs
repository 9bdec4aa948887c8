//! Clusters of real processes on this machine.
#![allow(clippy::unwrap_used)]

mod access;
mod acknowledgement;
mod client;
mod erasure;
mod full_disk;
mod joining;
mod object_storage;
mod one_command;
mod removal;
mod snapshots;
mod upgrade_and_compare;
mod views;
