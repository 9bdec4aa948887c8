//! The source and the sink for Apache Kafka, and for other systems with its protocol. See `docs/design/sources.md` and
//! `docs/design/sinks.md`.
//!
//! - `source`: mirrors the topics of another cluster with their offsets, configs, group offsets and schemas.
//! - `sink`: writes rows to a topic of another cluster.

pub mod sink;
pub mod source;
