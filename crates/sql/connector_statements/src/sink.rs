//! The definitions of sinks, their statements, and the interface through which SQL reaches the running sinks. A *sink*
//! continuously sends a table, a view or a topic to another system, which is its *target*.
//!
//! No connection is made here, and the options of a target are not interpreted.
//!
//! - Statements, and what the log stores: `statement`, `definition`, `bound_options`
//! - Running sinks and their inputs: `control`, `table`
//! - Changes that would lose the position of a sink: `position_option`
//! - Data that a sink no longer updates: `written`
//! - Sinks that append events: `events`

pub mod events;

mod bound_options;
mod control;
mod definition;
mod position_option;
mod statement;
mod table;
mod written;

pub use crate::options::{
    ConnectionAction, ConnectionDefinition, ConnectionKind, ConnectionStatement, ConnectorOptions as SinkOptions,
    ConnectorPolicy, SecretReference, secret_names, secrets_in_files, unknown_connection, without_credentials,
};
pub use bound_options::{BoundColumns, BoundExclusion, BoundOptions};
pub use control::{ParkedRow, SinkControl, SinkState, SinkStatus, TableCounters, Verification};
pub use definition::{
    CHECK_OPTION, CONSISTENT_OPTION, ExcludedTable, LOAD_OPTION, SinkDefinition, SinkInput, SinkMode, TAKE_OVER_OPTION,
    sink_of_view,
};
pub use position_option::PositionOption;
pub use statement::{SinkAction, SinkAlteration, SinkStatement, WaitToken};
pub use table::{ColumnDescription, SinkTableName, TableDescription};
pub use written::WrittenLocations;

#[cfg(test)]
mod tests;
