//! Clusters of real processes on this machine.

mod access;
mod acknowledgement;
mod bootstrap;
mod client;
mod column_cache;
mod damage;
mod erasure;
mod full_disk;
mod joining;
mod lost_replicas;
mod object_storage;
mod one_command;
mod operations;
mod placement;
mod recovery;
mod removal;
mod replicas;
mod restoring_shards;
mod roles;
mod safety;
mod snapshots;
mod tables;
mod upgrade_and_compare;
mod views;
