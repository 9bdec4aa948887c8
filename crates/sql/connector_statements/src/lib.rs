//! The SQL statements that define connections, sources and sinks, as typed values. It does not need DataFusion.
//!
//! - `options`: the options of sources, sinks and connections: their syntax, their values, and the secrets and local files
//!   that they may use.
//! - `sink`: sink definitions, their statements, and the interface through which SQL reaches the running sinks (decision
//!   96).
//! - `source`: source definitions: statements, options and table selection.

pub mod options;
pub mod sink;
pub mod source;
