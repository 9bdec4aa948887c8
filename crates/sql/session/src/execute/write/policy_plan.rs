//! Plans the row policies of an `INSERT`, `UPDATE` or `DELETE`.
//!
//! Policies decide which stored rows a statement may change, and which new rows it may write. The first becomes a
//! filter on the rows that the statement chooses. The second becomes queries that return the rows which pass.
//! `policies.rs` runs those for each batch, and fails the statement if a row is missing.
//!
//! The queries here do not contain the conditions. They read a relation in the internal `WRITTEN_SCHEMA`, whose name
//! encodes a `RowAccess`: the command, and whether the stored or the new rows are meant. The session resolves that name
//! to those rows, filtered by the policies that apply to the user.

use datafusion::sql::sqlparser::ast::{Expr, TableWithJoins, Value};
use daybook_query::{PolicyCommand, SqlError, WRITTEN_SCHEMA, build};
use daybook_statement::QueryStatement;
use daybook_statement::write::{ConflictAction, Form, Modification, Write, WriteAction};
use daybook_text::sqlstate;

use super::plan::Query;
use crate::authorize::row_security::{AccessedRows, RowAccess};

/// The rows of a write that must all pass its policies.
#[derive(Clone, Copy)]
pub(super) enum CheckedRows {
    Inserted,
    Updated,
    /// The stored rows that ON CONFLICT is about to update.
    Conflicting,
    /// The stored rows that UPDATE or DELETE has chosen.
    Replaced,
}

/// For each of [`CheckedRows`], a query that returns one row for each row that passes.
#[derive(Debug)]
pub(crate) struct PolicyChecks(pub(super) [Query; 4]);

impl PolicyChecks {
    pub fn new(write: &Write) -> Result<Self, SqlError> {
        if let WriteAction::Insert { conflict, .. } = &write.action
            && matches!(conflict.action, ConflictAction::Replace)
        {
            let message = "a user whom row policies restrict cannot replace rows without a check";
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("use INSERT … ON CONFLICT"));
        }

        let query = |command, rows| {
            let name = RowAccess { command, rows, is_read: reads_rows(write) }.relation_name();
            let list = vec![build::item(Expr::value(Value::Boolean(true)), "passes")];
            Query::new(QueryStatement::of(build::select(
                list,
                vec![build::table(WRITTEN_SCHEMA, &name, "checked")],
                None,
            )))
        };
        Ok(Self([
            query(PolicyCommand::Insert, AccessedRows::Proposed),
            query(PolicyCommand::Update, AccessedRows::Proposed),
            query(PolicyCommand::Update, AccessedRows::Existing),
            query(replacing_command(write), AccessedRows::Existing),
        ]))
    }
}

/// The stored rows that the policies let an UPDATE or a DELETE change.
///
/// As in PostgreSQL, a MERGE instead chooses among all rows that the user may read. If it chooses one that the user may not
/// change, the check of [`CheckedRows::Replaced`] makes it fail.
pub(super) fn changeable_rows(write: &Write) -> TableWithJoins {
    let command = if write.is_merge { PolicyCommand::Select } else { replacing_command(write) };
    let access = RowAccess { command, rows: AccessedRows::Stored, is_read: reads_rows(write) };
    build::table(WRITTEN_SCHEMA, &access.relation_name(), &write.alias)
}

/// The command whose policies decide which stored rows `write` may replace.
fn replacing_command(write: &Write) -> PolicyCommand {
    match &write.action {
        WriteAction::Modify(modification) if modification.assignments.is_empty() => PolicyCommand::Delete,
        _ => PolicyCommand::Update,
    }
}

/// False only if the statement certainly uses no column of the table.
fn reads_rows(write: &Write) -> bool {
    let reads = match &write.action {
        WriteAction::Insert { conflict, .. } => conflict.parts.is_some() || conflict.constraint.is_some(),
        WriteAction::Modify(Modification { assignments, from, condition }) => {
            let is_computed = assignments.iter().any(|(_, value)| matches!(value.form, Form::Other(_)));
            is_computed || !from.is_empty() || condition.is_some()
        }
    };
    reads || write.returning.is_some()
}
