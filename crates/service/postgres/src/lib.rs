//! Changes of a PostgreSQL database as records and events, step by step.
//!
//! Knows nothing of our log: [`Capture`] gives steps, and whoever keeps them says so with [`Keeper`]; only then is the database told
//! that it may forget. What a capture needs to go on after a restart is the progress in the last step kept.
//!
//! Rows that were there before are copied in pieces while the changes go on. A piece is read in a snapshot, and a change that the
//! snapshot has seen is left out: so no row is missing, none is there twice, and no transaction stays open upstream
//! (`docs/decisions/0017-copying-beside-the-changes.md`).

mod array_to_json;
mod assemble_transactions;
mod capture;
mod catalog;
mod connection;
mod copy_query;
mod copy_with_changes;
mod copy_workers;
mod debezium_envelope;
mod error;
mod outbox;
mod progress;
mod publication;
mod recopy;
mod replication_stream;
mod schema;
mod setup_and_cleanup;
mod slot;
mod step;
mod table;
mod transaction_visibility;
mod value_to_json;

pub use capture::Capture;
pub use error::CaptureError;
pub use replication_stream::Keeper;
pub use setup_and_cleanup::{Examined, columns, drop_upstream, examine};
pub use step::{Mark, OutboxEvent, Record, Step};

#[cfg(test)]
mod tests;
