//! The real consensus, shard, WAL and apply code of several members, on one thread with a paused clock.
//!
//! `world` simulates what surrounds a shard, `operator` acts as its operator, and `workload` as its clients. `journal`
//! compares the members. The tests are in `random`, `shipped_faults`, `scenarios`, `damage`, `clocks` and `self_checks`.
//! `data_shards` combines several such clusters, and has its own tests.
//!
//! Files:
//! - The simulator: `run`, `world`, `operator` and `data_shards`. The checks: `journal` and `workload`.
//! - The runs: `random`, `scenarios`, `clocks`, `damage`, `shipped_faults` and `self_checks`.

mod clocks;
mod damage;
mod data_shards;
mod journal;
mod operator;
mod random;
mod run;
mod scenarios;
mod self_checks;
mod shipped_faults;
mod workload;
mod world;
