//! A small Kafka client for connectors, the command line and the benchmarks. It works with any Kafka broker.
//!
//! `docs/design/sources.md` and `docs/design/sinks.md` describe the connectors that use it.
//!
//! [`Wire`] is one connection: it negotiates versions, signs in, pipelines requests, and returns responses in order.
//! It has one owner and uses no queue or task. Producing sends prebuilt batches in one vectored write; fetching returns
//! slices of the response. [`Cluster`] is the higher-level interface: it tracks brokers and leaders and retries where
//! that is safe.
//!
//! The message structs come from a library and are not exposed: callers see topics, offsets and codes.
//!
//! Not here: membership in classic groups.
//!
//! - One connection: `connection`, `stream`, `sasl`, `versions`
//! - Brokers and leaders: `cluster`, `metadata`, `retry`
//! - Writing: `produce`, `transaction`
//! - Reading: `fetch`, `committed`, `offsets`, `membership`
//! - Administration: `topics`, `configs`, `groups`, `rights`, `open_transactions`
//! - The options of sources and sinks: `connector_options`
//! - Errors and their texts: `error`

mod cluster;
mod committed;
mod configs;
mod connection;
mod connector_options;
mod error;
mod fetch;
mod groups;
mod membership;
mod metadata;
mod offsets;
mod open_transactions;
mod produce;
mod retry;
mod rights;
mod sasl;
mod stream;
#[cfg(test)]
mod tests;
mod topics;
mod transaction;
mod versions;

pub use cluster::{Cluster, ClusterOptions};
pub use committed::{CommittedBatches, CommittedFetch, CommittedPosition};
pub use configs::{ConfigChange, ConfigEntry, ConfigOrigin};
pub use connection::{Answer, Wire, WireOptions};
pub use connector_options::registry_of_connector;
pub use daybook_record::partition_of_key;
pub use error::{ClientError, KafkaCode, WireError};
pub use fetch::{FetchLimits, FetchPosition, FetchedPartition};
pub use groups::{GroupDescription, GroupListing, GroupMember};
pub use membership::Membership;
pub use metadata::{Broker, ClusterView, PartitionView, TopicView};
pub use offsets::{CommittedOffset, FoundOffset, OffsetQuery, TopicPartition};
pub use open_transactions::OpenTransaction;
pub use produce::{Acks, PartitionBatch, ProducedPartition, ProducerIdentity};
pub use retry::Reconnects;
pub use sasl::{SaslCredentials, SaslMechanism};
pub use topics::NewTopic;
pub use transaction::TransactionalProducer;
pub use versions::VersionTable;
