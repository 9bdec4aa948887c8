//! The connectors for Kafka.
//!
//! - `sink`: another Kafka cluster.
//! - `source`: the source `FROM KAFKA`: mirrors topics with their offsets, and with configs, group offsets and schemas.

pub mod sink;
pub mod source;
