//! The connectors for Kafka.
//!
//! - `source`: mirrors the topics of another cluster with their offsets, configs, group offsets and schemas.
//! - `sink`: writes rows to a topic of another cluster.

pub mod sink;
pub mod source;
