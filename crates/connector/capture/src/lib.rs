//! Runs the sources that are defined in the log. Each capture step becomes one log entry, which includes the progress
//! of the source.
//!
//! Invariant: the records, events and progress of a step are written atomically, and only applied steps are confirmed
//! to the upstream database. A crash at any point therefore loses nothing and duplicates nothing.

mod error;
mod follow_columns;
mod meter;
mod sources;
mod task;
mod writer;

pub use sources::Sources;
