//! The row policies of a write. As in PostgreSQL, stored rows that fail them are skipped, and new rows are an error.

use datafusion::arrow::array::RecordBatch;
use datafusion::sql::sqlparser::ast::{Expr, TableWithJoins, Value};
use daybook_query::{PolicyCommand, build, to_sql_error};
use daybook_text::sqlstate;
use daybook_write::Table;
use futures::TryStreamExt;

use super::plan::{Query, WRITTEN, without_position};
use super::rows::Run;
use crate::SqlError;
use crate::row_security::{AccessedRows, RowAccess, is_restricted};
use crate::session::Session;
use crate::statement::QueryStatement;
use crate::statement::write::{ConflictAction, Form, Modification, Write, WriteAction};

/// The rows of a write that must all pass its policies.
#[derive(Clone, Copy)]
pub(super) enum CheckedRows {
    Inserted,
    Updated,
    /// Those that ON CONFLICT is about to update.
    Conflicting,
}

/// For each of [`CheckedRows`], a query that returns one row for each row that passes.
#[derive(Debug)]
pub(super) struct PolicyChecks([Query; 3]);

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
            Query::new(QueryStatement::of(build::select(list, vec![build::table(WRITTEN, &name, "checked")], None)))
        };
        Ok(Self([
            query(PolicyCommand::Insert, AccessedRows::Proposed),
            query(PolicyCommand::Update, AccessedRows::Proposed),
            query(PolicyCommand::Update, AccessedRows::Existing),
        ]))
    }
}

/// The stored rows that the policies let an UPDATE or a DELETE change.
pub(super) fn changeable_rows(write: &Write, modification: &Modification) -> TableWithJoins {
    let command = if modification.assignments.is_empty() { PolicyCommand::Delete } else { PolicyCommand::Update };
    let access = RowAccess { command, rows: AccessedRows::Stored, is_read: reads_rows(write) };
    build::table(WRITTEN, &access.relation_name(), &write.alias)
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

impl Session {
    /// Whether policies restrict the rows that the user reads and writes in `table`.
    pub(super) fn is_restricted_in(&self, table: &Table) -> bool {
        let definitions = self.definitions();
        definitions.get(&table.definition.name).is_some_and(|found| is_restricted(&self.privileges.identity, found))
    }

    /// In PostgreSQL, TRUNCATE ignores policies, and so removes the rows of all users.
    pub(super) fn refuse_restricted_truncate(&self, table: &Table) -> Result<(), SqlError> {
        if !self.is_restricted_in(table) {
            return Ok(());
        }
        let message =
            format!("cannot truncate table \"{}\", whose row policies restrict this user", table.definition.name);
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("use DELETE"))
    }

    /// For a statement that must examine all rows of the table `name`. With FORCE, policies also restrict its owner.
    pub(super) fn refuse_hidden_rows(&self, name: &str) -> Result<(), SqlError> {
        if !self.definitions().get(name).is_some_and(|found| is_restricted(&self.privileges.identity, found)) {
            return Ok(());
        }
        let message = format!("the statement must examine all rows of \"{name}\", but row policies restrict this user");
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint(
            "in one transaction, run NO FORCE ROW LEVEL SECURITY before it, and FORCE ROW LEVEL SECURITY after it",
        ))
    }

    pub(super) async fn check_policies(
        &mut self,
        run: &Run,
        which: CheckedRows,
        rows: &RecordBatch,
    ) -> Result<(), SqlError> {
        let Some(PolicyChecks(queries)) = run.plan.policy_checks.as_ref().filter(|_| rows.num_rows() > 0) else {
            return Ok(());
        };
        run.scope.set(|written| match which {
            CheckedRows::Conflicting => written.existing = rows.clone(),
            CheckedRows::Inserted | CheckedRows::Updated => written.proposed = rows.clone(),
        });

        // No value that a policy reads reaches the table, so an erasure need not follow these reads.
        let Query { kind, statement } = &queries[which as usize];
        let (_, (_, passed)) = Box::pin(self.planned_rows(kind, statement, &[])).await.map_err(without_position)?;
        let passed: Vec<RecordBatch> = passed.try_collect().await.map_err(to_sql_error)?;
        if passed.iter().map(RecordBatch::num_rows).sum::<usize>() == rows.num_rows() {
            return Ok(());
        }

        let clause = if matches!(which, CheckedRows::Conflicting) { " (USING expression)" } else { "" };
        let table = &run.plan.table.definition.name;
        let message = format!("new row violates row-level security policy{clause} for table \"{table}\"");
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("pg_policies shows the policies"))
    }
}
