//! Runs a query with `FOR UPDATE` or `FOR SHARE`.
//!
//! Daybook has no row locks that make others wait. Instead, the keys of the returned rows are added to the transaction.
//! If two concurrent transactions lock or write the same row, the second commit fails, unless both only share it.
//!
//! The query runs to its end before the client gets a row, so the locks do not depend on how many rows the client
//! fetches.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::{filter_record_batch, is_not_null};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use daybook_auth::Privilege;
use daybook_query::{SqlError, to_sql_error};
use daybook_statement::query::types_of;
use daybook_table::write::Writes;
use daybook_text::sqlstate;
use futures::TryStreamExt;

use super::begin::{begin_write, write_snapshot};
use super::buffer::with_writes;
use super::plan::without_position;
use super::target::require_on_table;
use crate::context::members::message::Purpose;
use crate::context::output::Rows;
use crate::context::transaction_state::TransactionState;
use crate::execute::placement::refuse_absent_table;
use crate::execute::query::{plan_query, planned_for_client, unlocked_rows};
use crate::execute::session_state::SessionState;
use crate::plan::Planned;
use crate::plan::row_locks::{LockingQueries, LockingQuery};

/// Returns the plan that was used, and the rows of the statement. Unless `is_for_client`, a write reads them.
pub(crate) async fn locked_rows(
    session: &mut SessionState,
    locking: &LockingQueries,
    parameters: &[ScalarValue],
    is_for_client: bool,
) -> Result<(Arc<Planned>, Rows), SqlError> {
    authorize_locks(session, locking)?;
    // The locks of a query that is its own transaction end with it, so they conflict with nothing.
    let is_in_transaction = session.transaction.state != TransactionState::Idle;
    if is_in_transaction {
        begin_write(&session.shared, &session.settings, &mut session.transaction);
    }

    for inner in &locking.inner {
        let (_, (_, mut rows)) = run(session, inner, parameters, is_for_client).await.map_err(explain_correlation)?;
        while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
            lock_batch(session, locking, inner, &batch)?;
        }
    }

    let (planned, (schema, mut rows)) = run(session, &locking.outer, parameters, is_for_client).await?;
    let shown = Vec::from_iter(0..schema.fields().len() - key_columns(locking, &locking.outer));
    let mut batches = Vec::new();
    while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
        lock_batch(session, locking, &locking.outer, &batch)?;
        batches.push(batch.project(&shown).map_err(to_sql_error)?);
    }
    if is_in_transaction {
        write_snapshot(session).await?;
    }

    let schema = Arc::new(schema.project(&shown).map_err(to_sql_error)?);
    let rows = RecordBatchStreamAdapter::new(Arc::clone(&schema), futures::stream::iter(batches.into_iter().map(Ok)));
    Ok((planned, (schema, Box::pin(rows))))
}

/// A lock can make the writes of others fail, so it needs what an update needs.
fn authorize_locks(session: &mut SessionState, locking: &LockingQueries) -> Result<(), SqlError> {
    for name in locking.tables.keys() {
        if session.is_read_only() {
            let message = "cannot execute SELECT FOR UPDATE or FOR SHARE in a read-only transaction";
            return Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message));
        }
        match session.transaction.state {
            TransactionState::Idle => session.privileges.authorize_write(Privilege::Update, name)?,
            _ => require_on_table(session, Privilege::Update, name)?,
        }
        if let Some(table) = session.definitions().get(name) {
            refuse_absent_table(&session.shared, table, "lock rows of")?;
        }
    }
    Ok(())
}

async fn run(
    session: &mut SessionState,
    LockingQuery { kind, statement, .. }: &LockingQuery,
    parameters: &[ScalarValue],
    is_for_client: bool,
) -> Result<(Arc<Planned>, Rows), SqlError> {
    let (planned, purpose) = match is_for_client {
        true => (planned_for_client(session, kind, statement, parameters).await, Purpose::Read),
        false => (plan_query(session, kind, statement, &types_of(parameters)), Purpose::Write),
    };

    // The statement was planned without the keys, so only they can cause this error.
    let planned = planned.map_err(|error| match error.sqlstate {
        sqlstate::GROUPING_ERROR => SqlError::unsupported("FOR UPDATE and FOR SHARE are not allowed with aggregates"),
        _ => without_position(error),
    })?;
    unlocked_rows(session, planned, kind, statement, parameters, purpose).await
}

/// A subquery runs by itself, so it lacks the columns of the queries around it.
fn explain_correlation(error: SqlError) -> SqlError {
    if !matches!(error.sqlstate, sqlstate::UNDEFINED_COLUMN | sqlstate::UNDEFINED_TABLE) {
        return error;
    }
    SqlError::unsupported("FOR UPDATE and FOR SHARE are not allowed in a subquery that refers to an outer query")
        .with_hint("lock the rows with a join, or with a separate SELECT")
}

fn key_columns(locking: &LockingQueries, query: &LockingQuery) -> usize {
    query.locked.iter().map(|locked| locking.tables[&locked.name].key.len()).sum()
}

fn lock_batch(
    session: &SessionState,
    locking: &LockingQueries,
    query: &LockingQuery,
    batch: &RecordBatch,
) -> Result<(), SqlError> {
    let mut first = batch.num_columns() - key_columns(locking, query);
    for locked in &query.locked {
        let table = &locking.tables[&locked.name];
        let keys = batch.project(&Vec::from_iter(first..first + table.key.len())).map_err(to_sql_error)?;
        first += table.key.len();

        // An outer join has NULL where it has found no row.
        let is_found = is_not_null(keys.column(0)).map_err(to_sql_error)?;
        let keys = filter_record_batch(&keys, &is_found).map_err(to_sql_error)?;
        let lock = |writes: &mut Writes| writes.lock_rows(table, keys.columns(), locked.is_exclusive);
        match session.transaction.state {
            // This only reports a table that cannot be locked.
            TransactionState::Idle => lock(&mut Writes::new(Default::default()))?,
            _ => with_writes(&session.shared, &session.at, lock)?,
        }
    }
    Ok(())
}
