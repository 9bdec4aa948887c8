//! The connectors that need only one module each.
//!
//! - `clickhouse`, `opensearch`, `redis` and `webhook`: targets of sinks.
//! - `kurrent`: the source that imports the streams and persistent subscriptions of KurrentDB.

pub mod clickhouse;
pub mod kurrent;
pub mod opensearch;
pub mod redis;
pub mod webhook;
