//! The connectors for PostgreSQL.
//!
//! - `source`: copies the rows of a database, and captures its changes as records and events.
//! - `sink`: writes rows to tables, over one connection (decision 200).

mod column_sequences;
pub mod sink;
pub mod source;
mod tls;
