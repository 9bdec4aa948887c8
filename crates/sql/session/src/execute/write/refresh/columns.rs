//! The columns of a scheduled view (a materialized view with the option `refresh`, which is stored like a table), and
//! the conversion of a query's result to them.
//!
//! The columns keep the types that they had at `CREATE`. A migration can give the query other types. Each value is then
//! converted, and the refresh fails if one of them would change.
//!
//! Besides its SQL type, a column has a *comparison*, if its values do not compare like plain text: for example an
//! enum, which sorts in the order of its labels.

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::{Field, Schema};
use daybook_query::SqlError;
use daybook_sql_catalog::{ResultColumn, ResultTable};
use daybook_table::Column;
use daybook_table::write::{WritableTable, assign, convert_exactly, type_name};
use daybook_text::sqlstate;
use daybook_value::{Comparison, LOCALE_KEY, Zone};

/// The columns that store a result with this schema.
pub(super) fn result_columns(schema: &Schema) -> Vec<ResultColumn> {
    let columns = schema.fields().iter().map(|field| ResultColumn {
        name: field.name().clone(),
        sql_type: sql_type(field),
        comparison: Comparison::of_field(field).map(stored_comparison),
        collation: field.metadata().get(LOCALE_KEY).map(ToString::to_string),
    });
    columns.collect()
}

/// An enum with a name is stored without its labels, so that a new label changes no column.
fn stored_comparison(comparison: Comparison) -> String {
    match comparison {
        Comparison::Enum(kind) if kind.name.is_some() => Comparison::Enum(kind.without_labels()).encode(),
        other => other.encode(),
    }
}

/// `stored` with the comparisons and the collations of a result. `None` if it has them already.
pub(super) fn with_comparisons(stored: &ResultTable, schema: &Schema) -> Option<ResultTable> {
    let mut changed = stored.clone();
    for (column, present) in changed.columns.iter_mut().zip(result_columns(schema)) {
        if column.sql_type == present.sql_type {
            column.comparison = present.comparison;
            column.collation = present.collation;
        }
    }
    (changed != *stored).then_some(changed)
}

/// The rows of a result with the types of `table`.
pub(super) fn stored_rows(table: &WritableTable, result: &RecordBatch) -> Result<RecordBatch, SqlError> {
    let columns = &table.definition.columns;
    if result.num_columns() != columns.len() {
        let message = format!("the query of materialized view \"{}\" has other columns now", table.definition.name);
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).with_hint("drop the view, and create it again"));
    }

    let mut stored = Vec::new();
    for (at, column) in columns.iter().enumerate() {
        stored.push(stored_values(result.column(at), result.schema_ref().field(at), column)?);
    }
    Ok(table.typed_rows(stored)?)
}

fn stored_values(values: &ArrayRef, field: &Field, column: &Column) -> Result<ArrayRef, SqlError> {
    let stored = column.field();
    if sql_type(field) == sql_type(&stored) {
        return Ok(assign(values, column, Zone::UTC)?);
    }

    convert_exactly(values, field, &stored).ok_or_else(|| {
        let message = format!(
            "column \"{}\" has the type {}, but its query now returns {}, and a value does not fit",
            column.name,
            sql_type(&stored),
            sql_type(field)
        );
        SqlError::new(sqlstate::DATATYPE_MISMATCH, message).with_hint("drop the materialized view, and create it again")
    })
}

/// The precision that the planner has derived must not limit later rows.
fn sql_type(field: &Field) -> String {
    type_name(field).split(['(', ')']).step_by(2).collect()
}
