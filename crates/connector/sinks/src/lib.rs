//! The sinks for the systems that Daybook only writes to, and that need no crate of their own.
//!
//! Each module implements the *target* of one kind of sink, and declares it as `KIND`. The runtime of sinks reads the
//! input, retries and keeps the position. See `docs/design/sinks.md`.
//!
//! - `clickhouse`: a table in ClickHouse
//! - `opensearch`: an index in OpenSearch or Elasticsearch
//! - `redis`: keys or a stream in Redis or Valkey

pub mod clickhouse;
pub mod opensearch;
pub mod redis;
