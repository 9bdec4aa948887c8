//! Changes of a PostgreSQL database as records and events, step by step.
//!
//! Knows nothing of our log: [`Capture`] gives steps, and whoever keeps them says so with [`Keeper`]; only then is the database told
//! that it may forget. What a capture needs to go on after a restart is the progress in the last step kept.
//!
//! Rows that were there before are copied in pieces while the changes go on. A piece is read in a snapshot, and a change that the
//! snapshot has seen is left out: so no row is missing, none is there twice, and no transaction stays open upstream
//! (`docs/decisions/0017-copying-beside-the-changes.md`).

mod again;
mod array;
mod assembly;
mod capture;
mod catalog;
mod connection;
mod copier;
mod copy;
mod copying;
mod envelope;
mod error;
mod feed;
mod outbox;
mod progress;
mod publication;
mod schema;
mod shape;
mod slot;
mod snapshot;
mod step;
mod table;
mod upstream;

pub use capture::Capture;
pub use error::CaptureError;
pub use feed::Keeper;
pub use step::{Mark, OutboxEvent, Record, Step};
pub use upstream::{Examined, columns, drop_upstream, examine};

#[cfg(test)]
mod tests;
