//! The connectors for PostgreSQL.
//!
//! - `sink`: tables in PostgreSQL, written over one connection (docs/reference/sinks/postgres.md, decision 200).
//! - `source`: changes of a PostgreSQL database as records and events, step by step.

pub mod sink;
pub mod source;
