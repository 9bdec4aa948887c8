//! The real consensus, shard, WAL and apply code of several members, on one thread with a paused clock.
//!
//! `world` simulates what surrounds a shard, `cluster` acts as its operator, and `workload` as its clients. `journal`
//! compares the members. The tests are in `random`, `shipped_faults`, `scenarios`, `damage`, `clocks` and `self_checks`.
//! `data_shards` combines several such clusters, and has its own tests.

mod clocks;
mod cluster;
mod damage;
mod data_shards;
mod journal;
mod random;
mod run;
mod scenarios;
mod self_checks;
mod shipped_faults;
mod workload;
mod world;
