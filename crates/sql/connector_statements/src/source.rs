//! The definitions of sources, their statements, and the rules for what they capture. A *source* copies the tables of a
//! database, or the topics or streams of another system, into the log. That system is called *upstream*.
//!
//! No connection is made here. A definition is kept in the log as the text that `SourceDefinition::text` writes, and read back from it.
//!
//! - Statements: `statement`, `verify_and_wait`
//! - Options: `definition`, `kind`, `database`
//! - Which tables are captured: `selection`, `exclude_tables`, `scratch_tables`, `check_selection`
//! - Which table is which after a migration, what is withheld then, and which tables wait: `lineage`
//! - The topic and the SQL table of a captured table: `topic_names`, `captured_table`
//! - Running sources: `control`, `status`, `omission`, `comparison`, `table_lag`

mod captured_table;
mod check_selection;
mod comparison;
mod control;
mod database;
mod definition;
mod exclude_tables;
mod kind;
mod lineage;
mod omission;
mod request_check;
mod scratch_tables;
mod selection;
mod statement;
mod status;
mod table_lag;
mod topic_names;
mod verify_and_wait;

pub use crate::options::{
    ConnectionDefinition, ConnectionKind, ConnectorOptions, ConnectorPolicy, TLS_OPTIONS, shown_option,
    unknown_connection,
};
pub use captured_table::{CapturedColumn, CapturedTable};
pub use check_selection::{TableOutline, check_selection};
pub use comparison::{ComparisonReason, RowDifference, TableDifference};
pub use control::{
    CaughtUp, Polled, SourceColumn, SourceControl, UpstreamCounter, UpstreamTable, Verified, VerifiedTable,
    VerifyRequest,
};
pub use database::{ChosenServer, DatabaseSource, Outbox, ReplicaIdentityMode, SkippedOperations, SnapshotMode};
pub use daybook_text::{SqlError, quote_identifier};
pub use definition::{Promotion, SourceDefinition};
pub use kind::{DATABASE_OPTIONS, MIRROR_OPTIONS, SourceInput, SourceKind};
pub use lineage::{
    ColumnFacts, GeneratedColumn, Lineage, NameChange, OwnSinks, TableCreator, TableFacts, TableMoves, Treatment,
};
pub use omission::{Omission, OmittedPart};
pub use request_check::RequestCheck;
pub use selection::{ColumnName, TableName, TableSelection};
pub use statement::{Alteration, SourceStatement};
pub use status::{CopyingRows, KnownDifference, SourceState, SourceStatus, SourceTable, TableStop};
pub use table_lag::TableLag;
pub use verify_and_wait::{InquiryAction, SourceInquiry};

#[cfg(test)]
mod tests;
