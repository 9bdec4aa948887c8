//! Deterministic simulation of a replicated shard; see `docs/contributing/simulation.md`.
//!
//! The code is in `tests/it`, because it needs tokio's paused clock, which must not be compiled into the server.
//!
//! Files in `tests/it`:
//! - The simulator: `run`, `world`, `cluster` and `data_shards`. The checks: `journal` and `workload`.
//! - The runs: `random`, `scenarios`, `clocks`, `damage`, `shipped_faults` and `self_checks`.
