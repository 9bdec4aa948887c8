//! Deterministic simulation of a replicated shard; see `docs/contributing/simulation.md`.
//!
//! The code is in `tests/it`, because it needs tokio's paused clock, which must not be compiled into the server.
