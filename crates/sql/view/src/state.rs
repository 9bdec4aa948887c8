//! The parts of one state of a relation: its rows, indexes, chunks and failing rows. `published.rs` combines them.
//!
//! A state knows neither the job that changes it nor its readers.

pub(crate) mod chunks;
pub(crate) mod contained_events;
mod event_counts;
pub(crate) mod failing_rows;
pub(crate) mod index;
pub(crate) mod published;
pub(crate) mod result;
pub(crate) mod sink_batch_marks;
pub(crate) mod sink_outbox;
pub(crate) mod step;
pub(crate) mod table;
