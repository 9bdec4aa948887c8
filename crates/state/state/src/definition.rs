//! SQL definitions, each stored as the statement that created it. Only the SQL engine interprets the text.
//!
//! The progress of a source or a sink is stored here as well, for as long as it is defined.
//!
//! Invariants: names and ids are unique, every dependency exists, and dependencies have no cycles. A policy is named after
//! its table, and is not a dependency of anything.
//!
//! Files:
//! - `stored.rs`, `definitions.rs`: what is stored about a definition, and the operations on all of them.
//! - `source_progress.rs`, `complete_topics.rs`: the progress of sources, and when their tables were complete.
//! - `sink_progress.rs`, `lease.rs`: the progress of sinks, and the member that runs each.
//! - `sequences.rs`: the counters of identity columns.

mod complete_topics;
mod definitions;
mod lease;
mod sequences;
mod sink_progress;
mod source_progress;
mod stored;

pub use complete_topics::CompleteTopics;
pub use daybook_command::DefinitionKind;
pub use definitions::{DEFINITIONS_MAX, Definitions, DefinitionsUpdate};
pub use lease::StoredLease;
pub use sequences::{Sequences, SequencesOfDefinition};
pub use sink_progress::{SinkProgress, SinkRequest, SinkRequests, StoredParkedRow, StoredSink};
pub use source_progress::{SourceProgress, StoredSource};
pub use stored::{
    Definition, Dependency, HISTORY_KEY, KEPT_TOPIC_KEY, OWN_TOPIC_KEY, PUBLIC_SCHEMA, SKIPPED_RECORDS_KEY,
    SQL_ONLY_TOPIC_KEY, ServerPause, connection_name, policy_name, property_key,
};

#[cfg(test)]
mod tests;
