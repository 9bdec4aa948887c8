//! Converts the errors of reading a materialized view or a stored table at one LSN (a position in the log) into SQL
//! errors with hints. These relations follow the log in the background, and keep their earlier states only for a
//! limited time.
//!
//! Two of them are not final: the relation has not reached the LSN yet, or it no longer has that state. These get
//! internal codes, on which `read.rs` tries again with another position.

use daybook_query::SqlError;
use daybook_table::unfit_error;
use daybook_text::sqlstate;
use daybook_view::SnapshotError;

/// Internal SQLSTATE codes (class DB) that make the engine try another position.
pub(crate) const NOT_YET: &str = "DB001";
pub(crate) const PASSED: &str = "DB002";

pub(crate) fn snapshot_error(error: &SnapshotError) -> SqlError {
    let message = error.to_string();
    match error {
        SnapshotError::NotYet { .. } => SqlError::new(NOT_YET, message),
        SnapshotError::TooOld { .. } => SqlError::new(PASSED, message)
            .with_hint("SET daybook.rebuild = on computes it from the log; WITH (retain = '…') keeps more"),
        SnapshotError::Skipped { .. } => SqlError::new(PASSED, message)
            .with_hint("read it as of one of these LSNs, or SET daybook.rebuild = on to compute it from the log"),
        SnapshotError::Stalled { .. } => SqlError::new(sqlstate::SYSTEM_ERROR, message).with_hint(
            "daybook.views shows its state; a view that is created again has only the records that still exist",
        ),
        SnapshotError::Failing { is_inherited: true, .. } => SqlError::new(sqlstate::SYSTEM_ERROR, message)
            .with_hint("correct the rows in the table or view that it reads; daybook.table_errors and daybook.errors list them"),
        SnapshotError::Failing { .. } => SqlError::new(sqlstate::SYSTEM_ERROR, message).with_hint(
            "daybook.errors lists them; correct them, or omit them with ALTER MATERIALIZED VIEW … SET (on_error = 'skip')",
        ),
        SnapshotError::Unfit { reason } => unfit_error(reason),
        SnapshotError::Replaced { .. } => SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("run the statement again"),
        SnapshotError::Dropped { .. } => SqlError::new(sqlstate::UNDEFINED_TABLE, message),
        SnapshotError::Unreadable { .. } => SqlError::new(sqlstate::IO_ERROR, message),
    }
}

/// Converts an error of reading the stored rows of `table`. Its own message would call the table a view.
pub(crate) fn table_error(table: &str, error: SnapshotError) -> SqlError {
    let cause = match error {
        SnapshotError::Stalled { reason: cause, .. } | SnapshotError::Unreadable { cause, .. } => cause,
        SnapshotError::Unfit { reason } => return unfit_error(&reason),
        _ => "it has changed meanwhile; try again".to_owned(),
    };
    SqlError::new(sqlstate::IO_ERROR, format!("cannot read table \"{table}\": {cause}"))
}
