//! `ALTER TABLE` for columns and constraints. The actions of a statement take effect together. Most of them change only
//! the definition, and so how the existing records are read. The records themselves are not rewritten.
//!
//! A new constraint is validated at the snapshot of the transaction. Its commit fails if the table has later rows, and the
//! commit of a write fails if its table has a later constraint. So no row escapes both checks.
//!
//! Each action makes a new `CREATE TABLE` statement, and `store_table` adds it to the transaction. The last argument of
//! that function says whether the materialized views of the table must be built again. That is needed if the action
//! changes which records count as rows: a table omits, or *rejects*, a record that does not fit its definition.
//!
//! A *keyed* table keeps the last row of each key, whereas in an *append-only* table each record adds a row. A
//! *captured* table is a copy that a source keeps of a table in another database, and cannot be altered here.
//!
//! `item` is the table's entry in the catalog, as the transaction has changed it so far. `item.table()` is its parsed
//! definition, `item.create_table()` its statement, and `item.altered` the LSN of its last change. The *snapshot* is
//! the LSN at which the transaction reads. `require_no_later_rows` makes the commit fail if the table gets rows after
//! the snapshot.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::sql::sqlparser::ast::Expr;
use daybook_auth::{Operation, Resource};
use daybook_command::{DefinitionKind, SequenceValue};
use daybook_query::{SqlError, columns_of, parse_expression, to_sql_error};
use daybook_sql_catalog::{CatalogItem, IndexKind, SqlCatalog};
use daybook_statement::TableAction;
use daybook_statement::write::TableName;
use daybook_table::write::WritableTable;
use daybook_table::{TableDefinition, TypeChange, without_schema_ids};
use daybook_text::{is_temporary, sqlstate};
use futures::TryStreamExt;

use super::add_primary_key::add_primary_key;
use super::begin::write_snapshot;
use super::change_keyless_rows::{Consent, allow_removals, refuse_written_field};
use super::column_default::{refuse_null_fields, set_default, with_missing_value};
use super::column_type::set_type;
use super::drop_column::drop_column;
use super::existing_rows::{columns_of_table, require_no_later_rows, rows_of_table};
use super::skip_records::{set_on_error, skip_invalid_records, skip_removed_rows};
use super::table_change::{apply_change, store_table};
use super::unique_index::{add_unique, index_of_constraint, validate_unique_again};
use crate::context::engine_context::check_declaration;
use crate::context::read_at::ReadAt;
use crate::context::sequences::Sequence;
use crate::execute::answer::{Answer, done};
use crate::execute::create_and_drop::with_schemas;
use crate::execute::fixed_times::fixed_in_table;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;

pub(super) async fn alter_table(
    session: &mut SessionState,
    name: &str,
    actions: &[TableAction],
) -> Result<Answer, SqlError> {
    for action in actions {
        let item = match action {
            TableAction::SkipInvalidRecords | TableAction::SetOnError { .. } => {
                any_table(&session.definitions(), name)?
            }
            _ => altered_table(&session.definitions(), name)?,
        };
        match action {
            TableAction::AddColumn { if_not_exists, column, .. } if item.table()?.column(column).is_some() => {
                let message = format!("column \"{column}\" of table \"{name}\" already exists");
                skip_with_notice(&session.at, *if_not_exists, SqlError::new(sqlstate::DUPLICATE_COLUMN, message))?;
            }
            TableAction::AddColumn { definition, .. } => add_column(session, &item, definition).await?,
            TableAction::AllowRemovals => allow_removals(session, &item, Consent::Given).await?,
            TableAction::DropColumn { column, if_exists, cascade } => match column_index(item.table()?, column) {
                Ok(at) => drop_column(session, &item, at, *cascade).await?,
                Err(error) => skip_with_notice(&session.at, *if_exists, error)?,
            },
            TableAction::RefreshSchema => Box::pin(refresh_schema(session, &item)).await?,
            TableAction::SkipInvalidRecords => Box::pin(skip_invalid_records(session, &item)).await?,
            TableAction::SetOnError { skips } => Box::pin(set_on_error(session, &item, *skips)).await?,
            TableAction::RenameColumn { column, to } => rename_column(session, &item, column, to).await?,
            TableAction::SetType { column, sql_type } => {
                let at = column_index(item.table()?, column)?;
                if Box::pin(set_type(session, &item, at, sql_type)).await? == TypeChange::DependsOnRows {
                    // The new type can change the result of any `CHECK`, so all are validated, from the index 0 on.
                    validate_checks_from(session, name, 0).await?;
                }
            }
            TableAction::SetDefault { column, default } => {
                set_default(session, &item, column_index(item.table()?, column)?, default.as_deref()).await?
            }
            TableAction::AddCheck(constraint) => {
                let constraint = fixed_in_table(session, constraint, &|text| item.create_table()?.with_check(text))?;
                store_table(session, &item.create_table()?.with_check(&constraint)?, false).await?;
                validate_checks_from(session, name, item.table()?.checks.len()).await?;
            }
            TableAction::AddPrimaryKey(constraint) => {
                Box::pin(add_primary_key(session, name, constraint)).await.map_err(super::plan::without_position)?
            }
            TableAction::AddUnique { name, index } => add_unique(session, &item, (name.clone(), index.clone())).await?,
            TableAction::ValidateConstraint(constraint) => validate_constraint(session, &item, constraint).await?,
            TableAction::DropConstraint { name, if_exists } => {
                drop_constraint(session, &item, name, *if_exists).await?
            }
            TableAction::SetNullable { column, nullable } => set_nullable(session, &item, column, *nullable).await?,
            TableAction::Restart { column, value } => restart(session, &item, column, *value).await?,
        }
    }
    Ok(done("ALTER TABLE"))
}

/// Restarts the identity columns of `tables`, for `TRUNCATE … RESTART IDENTITY`.
pub(super) async fn restart_all(session: &mut SessionState, tables: &[TableName]) -> Result<(), SqlError> {
    let mut changes = Vec::new();
    for (schema, name) in tables {
        let item = altered_table(&session.definitions(), &session.search_path().resolve(schema.as_deref(), name))?;
        let sequences = Sequence::all_of(&item);
        if !sequences.is_empty() && !is_temporary(&item.name) {
            session.privileges.authorize(Operation::Alter, Resource::view(&item.name))?;
        }
        changes.extend(sequences.iter().map(|sequence| sequence.change(None)));
    }

    if changes.is_empty() { Ok(()) } else { apply_change(session, Change::Annotate(changes)).await }
}

fn any_table(definitions: &SqlCatalog, name: &str) -> Result<Arc<CatalogItem>, SqlError> {
    let item = definitions.get(name).cloned().ok_or_else(|| SqlError::unknown_relation(name))?;
    let kind = item.shown_kind();
    if kind != DefinitionKind::Table {
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is a {kind}, not a table")));
    }
    Ok(item)
}

/// A table whose columns and constraints a statement may change.
fn altered_table(definitions: &SqlCatalog, name: &str) -> Result<Arc<CatalogItem>, SqlError> {
    let item = any_table(definitions, name)?;
    if item.captured().is_some() {
        return Err(SqlError::unsupported(format!("the columns of table \"{name}\" follow its source"))
            .with_hint("alter the table in the upstream database"));
    }
    Ok(item)
}

async fn add_column(session: &mut SessionState, old: &CatalogItem, definition: &str) -> Result<(), SqlError> {
    let definition = fixed_in_table(session, definition, &|text| old.create_table()?.with_column(text))?;
    let definition = definition.as_str();
    let complete = with_missing_value(session, old, definition).await?;
    apply_change(session, Change::AddColumn { name: old.name.clone(), definition: complete }).await?;
    let (_, unique) = old.create_table()?.with_column(definition)?.split_unique()?;
    let item = altered_table(&session.definitions(), &old.name)?;
    let old = old.table()?;
    let new = item.table()?;
    check_declaration(&session.shared, new)?;
    refuse_written_field(session, new).await?;
    refuse_null_fields(session, &item).await?;

    let at = old.columns.len();
    let added = &new.columns[old.columns.len()].name;
    if let Some(field) = new.field_of(at).filter(|field| field != added) {
        let notice = format!("in the records, column \"{added}\" is the field \"{field}\"");
        session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
    }
    for constraint in unique {
        add_unique(session, &item, index_of_constraint(constraint)).await?;
    }
    validate_checks_from(session, &new.name, old.checks.len()).await
}

/// Renames a column. The field in the records keeps its name. Views, policies and indexes know the column by its id, so
/// they need no change.
async fn rename_column(session: &mut SessionState, item: &CatalogItem, column: &str, to: &str) -> Result<(), SqlError> {
    let table = item.table()?;
    let at = column_index(table, column)?;
    if table.column(to).is_some() {
        let message = format!("column \"{to}\" of relation \"{}\" already exists", table.name);
        return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message));
    }
    if let Ok(writable) = WritableTable::new(table, &session.shared.shard) {
        writable.check_renamable(at)?;
    }
    store_table(session, &item.create_table()?.with_column_name(at, to)?, false).await
}

/// Makes the table use the current schemas of the schema registry. Rejected records can then become rows. The views
/// that read the topic itself have omitted these records, and so are built again.
async fn refresh_schema(session: &mut SessionState, item: &CatalogItem) -> Result<(), SqlError> {
    let refreshed = with_schemas(&session.privileges, &without_schema_ids(item.create_table()?)?)?;
    let rebuilds_views = views_decode_records(&session.definitions(), item)?;
    store_table(session, &refreshed, rebuilds_views).await?;
    validate_unique_again(session, &item.name).await
}

/// Whether a view of the table decodes its records itself, and so does not follow a change of which records are valid.
fn views_decode_records(definitions: &SqlCatalog, item: &CatalogItem) -> Result<bool, SqlError> {
    let table = item.table()?;
    let reads_topic =
        |user: &Arc<CatalogItem>| user.binding().is_some_and(|binding| binding.topics.named.contains_key(&table.topic));
    Ok(!table.is_keyed() || definitions.users(&item.name).any(reads_topic))
}

async fn drop_constraint(
    session: &mut SessionState,
    item: &CatalogItem,
    name: &str,
    if_exists: bool,
) -> Result<(), SqlError> {
    let index = daybook_text::stored_name(Some(session.definitions().split_name(&item.name).0), name);
    if item.indexes().get(&index).is_some_and(|index| index.kind == IndexKind::Constraint) {
        return apply_change(session, Change::DropIndex { name: item.name.clone(), index }).await;
    }

    match check_index(item.table()?, name) {
        Ok(at) => store_table(session, &item.create_table()?.without_check(at)?, false).await,
        Err(error) => skip_with_notice(&session.at, if_exists && error.sqlstate == sqlstate::UNDEFINED_OBJECT, error),
    }
}

/// `VALIDATE CONSTRAINT`: checks the existing rows against a constraint that was added as `NOT VALID`. New writes are
/// checked against it already, so concurrent ones cannot violate it.
async fn validate_constraint(session: &mut SessionState, item: &CatalogItem, constraint: &str) -> Result<(), SqlError> {
    let table = item.table()?;
    let at = check_index(table, constraint)?;
    if table.checks[at].is_validated {
        return Ok(());
    }

    // If the snapshot is older than the last change of the table, it can lack rows that were written before the
    // constraint was added. The commit must then fail if such rows exist.
    if write_snapshot(session).await?.lsn < item.altered {
        require_no_later_rows(&session.shared, &session.at, table);
    }
    validate_rows(session, &TableDefinition { checks: vec![table.checks[at].clone()], ..table.clone() }).await?;
    store_table(session, &item.create_table()?.with_validated_check(at)?, false).await
}

/// Validates the constraints of the table from the index `first` on, except those that are `NOT VALID`.
async fn validate_checks_from(session: &mut SessionState, name: &str, first: usize) -> Result<(), SqlError> {
    let mut table = altered_table(&session.definitions(), name)?.table()?.clone();
    table.checks.drain(..first);
    table.checks.retain(|check| check.is_validated);
    if !table.checks.is_empty() {
        validate_rows(session, &table).await?;
        require_no_later_rows(&session.shared, &session.at, &table);
    }
    Ok(())
}

async fn validate_rows(session: &mut SessionState, table: &TableDefinition) -> Result<(), SqlError> {
    let Some(checks) = session.shared.checks.of(table)? else { return Ok(()) };
    let mut rows = rows_of_table(session, table).await?;
    while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
        if let Some((_, constraint)) = checks.first_violation(&batch).await? {
            let message =
                format!("check constraint \"{constraint}\" of relation \"{}\" is violated by some row", table.name);
            return Err(SqlError::new(sqlstate::CHECK_VIOLATION, message));
        }
    }
    Ok(())
}

/// As in PostgreSQL, a validated `CHECK (column IS NOT NULL)` replaces the scan, so concurrent writes are no conflict.
async fn set_nullable(
    session: &mut SessionState,
    item: &CatalogItem,
    column: &str,
    nullable: bool,
) -> Result<(), SqlError> {
    let table = item.table()?;
    let at = column_index(table, column)?;
    if table.columns[at].nullable == nullable {
        return Ok(());
    }

    let changed = item.create_table()?.with_nullable(at, nullable)?;
    if !nullable {
        let is_proven = write_snapshot(session).await?.lsn >= item.altered
            && table.checks.iter().any(|check| check.is_validated && forbids_null(&check.expression, column));
        if !is_proven {
            refuse_nulls(session, table, at).await?;
        }
        skip_removed_rows(session, item).await?;
    }

    // The plan of a view can rely on a column that has had no NULL.
    let rebuilds_views = nullable || views_decode_records(&session.definitions(), item)?;
    store_table(session, &changed, rebuilds_views).await?;
    validate_unique_again(session, &item.name).await
}

fn forbids_null(condition: &str, column: &str) -> bool {
    let tests_column = |tested: &Expr| matches!(tested, Expr::Identifier(_)) && columns_of(condition).contains(column);
    parse_expression(condition)
        .is_ok_and(|condition| matches!(condition, Expr::IsNotNull(tested) if tests_column(&tested)))
}

async fn refuse_nulls(session: &mut SessionState, table: &TableDefinition, at: usize) -> Result<(), SqlError> {
    let has_nulls = |batch: RecordBatch| std::future::ready(batch.column(0).null_count() > 0);
    let values = columns_of_table(session, table, &table.columns[at..=at]).await?;
    if values.try_any(has_nulls).await.map_err(to_sql_error)? {
        let column = &table.columns[at].name;
        let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
        return Err(SqlError::new(sqlstate::NOT_NULL_VIOLATION, message));
    }
    require_no_later_rows(&session.shared, &session.at, table);
    Ok(())
}

async fn restart(
    session: &mut SessionState,
    item: &Arc<CatalogItem>,
    column: &str,
    value: Option<i64>,
) -> Result<(), SqlError> {
    column_index(item.table()?, column)?;
    let Some(sequence) = Sequence::of(item, column) else {
        let message = format!("column \"{column}\" of relation \"{}\" is not an identity column", item.name);
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    };

    value.map_or(Ok(()), |value| sequence.check_range(value))?;
    let value = value.map(|value| SequenceValue { value, is_called: false });
    apply_change(session, Change::Annotate(vec![sequence.change(value)])).await
}

fn skip_with_notice(at: &ReadAt, skips: bool, error: SqlError) -> Result<(), SqlError> {
    if !skips {
        return Err(error);
    }
    at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message)));
    Ok(())
}

fn column_index(table: &TableDefinition, name: &str) -> Result<usize, SqlError> {
    table.columns.iter().position(|column| column.name == name).ok_or_else(|| {
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
    })
}

fn check_index(table: &TableDefinition, name: &str) -> Result<usize, SqlError> {
    table.checks.iter().position(|check| check.name == name).ok_or_else(|| {
        if !table.primary_key.is_empty() && name.strip_suffix("_pkey") == table.name.rsplit('.').next() {
            return SqlError::unsupported("the primary key of a table cannot be changed")
                .with_hint("create a new table");
        }
        let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
        SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
    })
}
