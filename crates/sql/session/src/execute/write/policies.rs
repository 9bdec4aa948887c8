//! Applies row policies to a running write. As in PostgreSQL, stored rows that fail them are skipped, and a new row
//! that fails them is an error. Each batch is checked with the queries from `policy_plan.rs`. Statements that affect
//! all rows, such as `TRUNCATE`, are refused for a user whom policies restrict.

use datafusion::arrow::array::RecordBatch;
use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::SqlCatalog;
use daybook_table::write::WritableTable;
use daybook_text::sqlstate;
use futures::TryStreamExt;

use super::plan::{Query, without_position};
use super::policy_plan::{CheckedRows, PolicyChecks};
use super::run::Run;
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::is_restricted;
use crate::execute::query::planned_rows;
use crate::execute::session_state::SessionState;

/// Whether policies restrict the rows that the user reads and writes in `table`.
pub(super) fn is_restricted_in(privileges: &Privileges, definitions: &SqlCatalog, table: &WritableTable) -> bool {
    definitions.get(&table.definition.name).is_some_and(|found| is_restricted(&privileges.identity, found))
}

/// Refuses TRUNCATE for a user whom policies restrict. In PostgreSQL, it ignores them, and so removes the rows of all
/// users.
pub(super) fn refuse_restricted_truncate(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    table: &WritableTable,
) -> Result<(), SqlError> {
    if !is_restricted_in(privileges, definitions, table) {
        return Ok(());
    }
    let message = format!("cannot truncate table \"{}\", whose row policies restrict this user", table.definition.name);
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("use DELETE"))
}

/// For a statement that must examine all rows of the table `name`. With FORCE, policies also restrict its owner.
pub(super) fn refuse_hidden_rows(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    name: &str,
) -> Result<(), SqlError> {
    if !definitions.get(name).is_some_and(|found| is_restricted(&privileges.identity, found)) {
        return Ok(());
    }
    let message = format!("the statement must examine all rows of \"{name}\", but row policies restrict this user");
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint(
        "in one transaction, run NO FORCE ROW LEVEL SECURITY before it, and FORCE ROW LEVEL SECURITY after it",
    ))
}

pub(super) async fn check_policies(
    session: &mut SessionState,
    run: &Run,
    which: CheckedRows,
    rows: &RecordBatch,
) -> Result<(), SqlError> {
    let Some(PolicyChecks(queries)) = run.plan.policy_checks.as_ref().filter(|_| rows.num_rows() > 0) else {
        return Ok(());
    };
    // The query of the check reads the batch from one of these two internal relations.
    run.scope.set(|written| match which {
        CheckedRows::Conflicting | CheckedRows::Replaced => written.existing = rows.clone(),
        CheckedRows::Inserted | CheckedRows::Updated => written.proposed = rows.clone(),
    });

    // Other queries of a write record their inputs, so that an erasure of personal data can find the copies. No value
    // that a policy reads reaches the table, so that is not needed here.
    let Query { kind, statement } = &queries[which as usize];
    let (_, (_, passed)) = Box::pin(planned_rows(session, kind, statement, &[])).await.map_err(without_position)?;
    let passed: Vec<RecordBatch> = passed.try_collect().await.map_err(to_sql_error)?;
    if passed.iter().map(RecordBatch::num_rows).sum::<usize>() == rows.num_rows() {
        return Ok(());
    }

    let clause =
        if matches!(which, CheckedRows::Conflicting | CheckedRows::Replaced) { " (USING expression)" } else { "" };
    let table = &run.plan.table.definition.name;
    let message = format!("new row violates row-level security policy{clause} for table \"{table}\"");
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("pg_policies shows the policies"))
}
