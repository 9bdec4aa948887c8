//! Sources at work: what is defined in the log as a source is captured, and each step is one entry of the log, with the progress in it.
//!
//! Invariant: records, events and progress of a step are there together or not at all, and the upstream database is told that it may forget
//! only what is applied here. So a crash anywhere loses nothing and repeats nothing.

mod error;
mod meter;
mod sources;
mod task;
mod writer;

pub use sources::Sources;
