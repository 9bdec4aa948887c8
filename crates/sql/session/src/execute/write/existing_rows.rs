//! Reads the rows that a write needs: those that `UPDATE` and `DELETE` choose, those that have the keys of new rows, or
//! all rows for the check of a new constraint.
//!
//! All these reads use the *snapshot* of the transaction, its fixed position in the log, and include its own earlier
//! writes. The commit later fails if another writer has changed what the write relied on.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{Expr, Value};
use daybook_query::{SqlError, build, to_sql_error};
use daybook_statement::QueryStatement;
use daybook_table::write::Found;
use daybook_table::{Column, TableDefinition};
use daybook_text::PUBLIC;
use futures::TryStreamExt;

use super::begin::write_snapshot;
use super::buffer::with_writes;
use super::plan::{Changes, Query, without_position};
use super::policies::refuse_hidden_rows;
use super::reads::add_reads;
use super::run::Run;
use crate::context::engine_context::EngineContext;
use crate::context::output::Rows;
use crate::context::read_at::ReadAt;
use crate::execute::query;
use crate::execute::session_state::SessionState;
use crate::execute::shared_query::rows_for_write;
use crate::scan::table_lookup::TableLookup;

/// Looks up the rows with these primary `keys`, and their records.
pub(super) async fn find_rows(session: &mut SessionState, run: &Run, keys: Vec<Bytes>) -> Result<Found, SqlError> {
    let snapshot = write_snapshot(session).await?;
    table_lookup(&session.shared, &session.at, run).find(snapshot, keys).await
}

pub(super) fn table_lookup(shared: &Arc<EngineContext>, at: &Arc<ReadAt>, run: &Run) -> TableLookup {
    TableLookup::new(Arc::clone(&run.plan.table), run.stored.clone(), shared, at)
}

/// Runs one of the queries from which a write is made. It also records the inputs of that query, so that an erasure of
/// personal data there can find the copies.
pub(super) async fn query_part(
    session: &mut SessionState,
    query: &Query,
    parameters: &[ScalarValue],
) -> Result<Rows, SqlError> {
    // The first read fixes the snapshot of a transaction. A query with AS OF must not be that read, or the write would
    // use the earlier position too.
    if query.statement.as_of.is_some() {
        write_snapshot(session).await?;
    }
    let planned_rows = Box::pin(query::planned_rows(session, &query.kind, &query.statement, parameters));
    let (planned, rows) = planned_rows.await.map_err(without_position)?;
    add_reads(&session.privileges, &mut session.transaction, &planned.uses);
    Ok(rows)
}

/// Like [`query_part`], for the query that chooses the rows of an `UPDATE` or `DELETE`. It uses a plan that all
/// sessions share, if there is one. Only a statement with `WHERE` has such a plan, and it needs the same rights as a
/// SELECT.
pub(super) async fn query_changes(
    session: &mut SessionState,
    changes: &Changes,
    parameters: &[ScalarValue],
) -> Result<Rows, SqlError> {
    let Changes { query, shaped, .. } = changes;
    if let Some(shaped) = shaped {
        let found = Box::pin(rows_for_write(session, shaped, (&query.kind, &query.statement), parameters));
        if let Some((shared, rows)) = found.await.map_err(without_position)? {
            add_reads(&session.privileges, &mut session.transaction, &shared.planned.uses);
            return Ok(rows);
        }
    }
    query_part(session, query, parameters).await
}

/// The result of a query that must have `count` rows.
pub(super) async fn collect_part(
    session: &mut SessionState,
    query: &Query,
    parameters: &[ScalarValue],
    count: usize,
) -> Result<RecordBatch, SqlError> {
    let (schema, rows) = query_part(session, query, parameters).await?;
    let batches: Vec<_> = rows.try_collect().await.map_err(to_sql_error)?;
    let rows = concat_batches(&schema, &batches).map_err(to_sql_error)?;
    if rows.num_rows() != count {
        return Err(SqlError::unsupported(
            "VALUES, DEFAULT and RETURNING cannot have aggregates or functions that return sets",
        )
        .with_hint("use INSERT … SELECT, or a separate query"));
    }
    Ok(rows)
}

/// All rows of the table at the snapshot, with the changes of the transaction.
pub(super) async fn rows_of_table(
    session: &mut SessionState,
    table: &TableDefinition,
) -> Result<SendableRecordBatchStream, SqlError> {
    columns_of_table(session, table, &table.columns).await
}

/// Like [`rows_of_table`] for only these `columns`, so that it does not fail if a stored value does not fit the type of
/// another column.
pub(super) async fn columns_of_table(
    session: &mut SessionState,
    table: &TableDefinition,
    columns: &[Column],
) -> Result<SendableRecordBatchStream, SqlError> {
    refuse_hidden_rows(&session.privileges, &session.definitions(), &table.name)?;

    write_snapshot(session).await?;
    let list = columns.iter().map(|column| build::item(build::column("stored", &column.name), &column.name));
    let list = list.chain(columns.is_empty().then(|| build::item(Expr::value(Value::Boolean(true)), "exists")));
    let select = build::select(list.collect(), vec![build::table(PUBLIC, &table.name, "stored")], None);
    Ok(query_part(session, &Query::new(QueryStatement::of(select)), &[]).await?.1)
}

/// Makes the commit fail if the topic of `table` gets records after the snapshot. It does nothing for a topic that SQL
/// cannot write to, because no later record of that is checked either.
pub(super) fn require_no_later_rows(shared: &EngineContext, at: &ReadAt, table: &TableDefinition) {
    let catalog = shared.shard.catalog();
    let Some(topic) = catalog.topic(&table.topic) else { return };
    if !topic.settings.streams && !topic.settings.internal && topic.settings.mirror_of.is_none() {
        with_writes(shared, at, |writes| writes.require_unchanged(topic));
    }
}
