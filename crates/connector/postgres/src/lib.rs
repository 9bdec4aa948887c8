//! The source and the sink for PostgreSQL. See `docs/design/sources.md` and `docs/design/sinks.md`.
//!
//! - `source`: copies the rows of a database, and captures its changes as records and events.
//! - `sink`: writes rows to tables, over one connection.

mod column_sequences;
pub mod sink;
pub mod source;
mod tls;
