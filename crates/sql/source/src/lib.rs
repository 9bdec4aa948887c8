//! Source definitions: statements, options and table selection.
//!
//! No connection is made here. A definition is kept in the log as the text that `SourceDefinition::text` writes, and read back from it.

mod captured_table;
mod control;
mod definition;
mod options;
mod selection;
mod statement;
mod status;

pub use captured_table::{CapturedTable, TableUsage};
pub use control::{SourceColumn, SourceControl, UpstreamTable};
pub use daybook_options::{ConnectorOptions, ConnectorPolicy, shown_option};
pub use daybook_text::{SqlError, quote_identifier};
pub use definition::{Outbox, SkippedOperations, SnapshotMode, SourceDefinition};
pub use selection::{ColumnName, TableName, TableSelection};
pub use statement::{Alteration, SourceStatement};
pub use status::{CopyingRows, SourceState, SourceStatus, SourceTable};

#[cfg(test)]
mod tests;
