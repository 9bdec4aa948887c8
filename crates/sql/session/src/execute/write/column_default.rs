//! The defaults that `ALTER TABLE` gives to columns.
//!
//! The records that a table already has lack the field of a new column. So its default is computed once, and is stored as
//! the value of all such records: `ADD n int DEFAULT 3 + 4` adds the column `n int DEFAULT 3 + 4 MISSING '7'`.
//!
//! A table is stored as the text of its `CREATE TABLE` statement (`item.create_table()`), and `store_table` gives it a
//! new text in the open transaction. Its rows are the records of a topic, which Kafka producers can write too.
//! `own_topic` is set if that topic was created with the table.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, StringArray};
use datafusion::sql::sqlparser::ast;
use daybook_query::{SqlError, apply_scope, build, parse_expression, to_sql_error};
use daybook_sql_catalog::CatalogItem;
use daybook_statement::QueryStatement;
use daybook_statement::write::Value;
use daybook_table::write::{WritableTable, assign};
use daybook_table::{Format, TableDefinition};
use daybook_text::sqlstate;
use daybook_value::Zone;
use futures::TryStreamExt;

use super::existing_rows::{collect_part, rows_of_table};
use super::plan::{Operand, Query, without_position};
use super::table_change::store_table;
use crate::execute::fixed_times::fixed_in_table;
use crate::execute::session_state::SessionState;
use crate::plan::calls_volatile_function;

/// Completes the `definition` of a new column of `item` with the value that the existing rows get.
pub(super) async fn with_missing_value(
    session: &mut SessionState,
    item: &CatalogItem,
    definition: &str,
) -> Result<String, SqlError> {
    let table = item.create_table()?.with_column(definition)?.definition;
    let at = item.table()?.columns.len();
    let Some(column) = table.columns.get(at) else { return Ok(definition.to_owned()) };
    if column.missing_value.is_some() {
        return Err(SqlError::unsupported("ADD COLUMN cannot have MISSING").with_hint("use DEFAULT"));
    }
    let Some(default) = &column.default else { return Ok(definition.to_owned()) };

    refuse_new_functions(session, item, &table)?;
    refuse_volatile(session, query_of(default, &table)?)?;
    let value = default_value(session, &table, at).await?;
    if value.is_null(0) {
        return Ok(definition.to_owned());
    }
    if column.value_paths().is_empty() {
        return Err(SqlError::unsupported(
            "a new column can have a DEFAULT only if it is a field of the record's value",
        )
        .with_hint("omit the DEFAULT, and use coalesce in a view"));
    }
    Ok(format!("{definition} {}", WritableTable::missing_clause(&table, column, value, &session.shared.shard)?))
}

/// Producers or a schema can have given records the field of the last column of `item`, which is new. If that field is
/// null, the default does not apply, and NOT NULL would remove the row. Fails in that case.
pub(super) async fn refuse_null_fields(session: &mut SessionState, item: &CatalogItem) -> Result<(), SqlError> {
    let create = item.create_table()?;
    let table = &create.definition;
    let at = table.columns.len() - 1;
    let has_only_own_fields = table.own_topic.is_some() && matches!(table.format, Format::Json | Format::Registry(_));
    if table.columns[at].nullable || has_only_own_fields {
        return Ok(());
    }

    // With NOT NULL, the scan would omit the rows that we look for. So the column is nullable during the scan.
    store_table(session, &create.with_nullable(at, true)?, false).await?;
    let has_nulls = |batch: RecordBatch| std::future::ready(batch.column(at).null_count() > 0);
    if rows_of_table(session, table).await?.try_any(has_nulls).await.map_err(to_sql_error)? {
        let column = &table.columns[at].name;
        let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
        return Err(SqlError::new(sqlstate::NOT_NULL_VIOLATION, message)
            .with_detail("The default applies only to records without that field.")
            .with_hint("omit NOT NULL"));
    }
    store_table(session, create, false).await
}

/// `SET DEFAULT`, or `DROP DEFAULT`. The existing rows keep their values.
pub(super) async fn set_default(
    session: &mut SessionState,
    item: &CatalogItem,
    at: usize,
    default: Option<&str>,
) -> Result<(), SqlError> {
    let new = item.create_table()?.with_default(at, default)?;
    refuse_new_functions(session, item, &new.definition)?;
    default_value(session, &new.definition, at).await?;

    let fixed = |text| fixed_in_table(session, text, &|text| item.create_table()?.with_default(at, Some(text)));
    let fixed = default.map(fixed).transpose()?;
    store_table(session, &item.create_table()?.with_default(at, fixed.as_deref())?, false).await
}

/// Computes the default of the column at the index `at`, as an array of one element. Fails if it is not valid.
pub(super) async fn default_value(
    session: &mut SessionState,
    table: &TableDefinition,
    at: usize,
) -> Result<ArrayRef, SqlError> {
    let column = &table.columns[at];
    let default = column.default.as_deref().unwrap_or("NULL");
    let direct = Operand::direct(&Value::of_text(default).map_err(without_position)?, column);

    let value: ArrayRef = if let Some(Operand::Constant(text)) = direct {
        Arc::new(StringArray::from(vec![text]))
    } else {
        let query = Query::new(QueryStatement::of(query_of(default, table)?));
        let row = collect_part(session, &query, &[], 1).await?;
        super::rows::for_column(row.column(0), row.schema_ref().field(0), column)?
    };
    Ok(assign(&value, column, Zone::named(session.settings.time_zone()))?)
}

fn query_of(default: &str, table: &TableDefinition) -> Result<ast::Query, SqlError> {
    let value = parse_expression(default).map_err(without_position)?;
    let mut query = build::select(vec![build::item(value, "pg_default")], Vec::new(), None);
    // The table's `scope` records what the names in its statement meant. This gives renamed functions their current
    // names.
    apply_scope(&mut query, &table.scope);
    Ok(query)
}

/// Refuses a default such as `random()`. Each existing row would need its own value, and so a new record. As in
/// PostgreSQL, `now()` has one value for all rows.
fn refuse_volatile(session: &mut SessionState, default: ast::Query) -> Result<(), SqlError> {
    let names = Arc::new(session.names());
    let plan = session.context().with_names(names).plan_query(default, &[]).map_err(without_position)?;

    if !calls_volatile_function(&plan)? {
        return Ok(());
    }
    Err(SqlError::unsupported("a new column cannot have a volatile DEFAULT, which gives each row another value")
        .with_hint("add the column without it, use ALTER COLUMN … SET DEFAULT, and fill the existing rows with UPDATE"))
}

/// Fails if a default in `new` calls a user's function that `old` does not. Only `CREATE TABLE` resolves such
/// functions, and records that the table depends on them.
fn refuse_new_functions(session: &SessionState, old: &CatalogItem, new: &TableDefinition) -> Result<(), SqlError> {
    if session.definitions().functions_of(new).iter().all(|function| old.uses.contains(function)) {
        return Ok(());
    }
    Err(SqlError::unsupported("in ALTER TABLE, a DEFAULT can call only built-in functions")
        .with_hint("write the body of the function as the DEFAULT"))
}
