//! The SQL statements that define connections, sources and sinks, as typed values. It does not need DataFusion.
//!
//! - `source`: the statements and options of sources, and which tables, columns and rows they capture.
//! - `sink`: the statements of sinks, and the interface through which SQL reaches the running sinks.
//! - `options`: connections, the syntax of options, and the secrets and local files that options may use.
//! - `recent_errors`: the errors that sources, views and sinks remember, and the code of an error.

pub mod options;
pub mod recent_errors;
pub mod sink;
pub mod source;
