//! How far each reader is behind, and how long it has until it loses data. A *reader* is anything that follows a log,
//! such as a consumer group, a view or a sink, and these figures are its *distance*. See `docs/design/monitoring.md`
//! and `docs/reference/distances.md`.
//!
//! This crate has the results, and decides which user may see them. `daybook-sampler` measures them. The types are both the
//! JSON of the HTTP API and messages to the SQL process, so they must not flatten or skip fields.
//!
//! Files:
//! - `sample.rs`, `reader.rs`: what is measured.
//! - `contracts.rs`: whether topics keep their contracts.
//! - `visibility.rs`: what a user may see.

mod contracts;
mod reader;
mod sample;
mod visibility;

pub use contracts::{Clause, ContractCheck, ContractResult, duration_text};
pub use reader::{Distance, LossCause, Reader, ReaderKind, ReaderPartition, ReaderStatus, ReaderTopic};
pub use sample::{
    Distances, Flow, FlowEnd, FrequentKey, NodeLoad, PartitionLoad, Sample, Stuck, StuckKind, Subject, TopicLoad,
};
