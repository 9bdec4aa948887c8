//! The SQL statements that define connections, sources and sinks, as typed values. A *source* copies the data of
//! another system into the log, a *sink* sends data to another system, and a *connection* has the address and the
//! credentials of such a system.
//!
//! Both the SQL engine and the connectors need these values, so this crate depends on neither DataFusion nor a client
//! library. The design is described in `docs/design/sources.md` and `docs/design/sinks.md`.
//!
//! - `source`: the statements and options of sources, and which tables, columns and rows they capture.
//! - `sink`: the statements of sinks, and the interface through which SQL reaches the running sinks.
//! - `options`: connections, the syntax of options, and the secrets and local files that options may use.
//! - `recent_errors`: the errors that sources, views and sinks remember, and the code of an error.

pub mod options;
pub mod recent_errors;
pub mod sink;
pub mod source;
