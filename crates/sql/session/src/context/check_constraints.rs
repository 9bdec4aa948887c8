//! Evaluates the `CHECK` constraints of a table for a batch of rows. SQL writes use it, and so does the check of Kafka
//! producers for topics that validate constraints. All constraints of a table are planned as one query, which is
//! cached.
//!
//! Invariant: the result depends only on the row. A constraint is planned without a session, in UTC, and can use only
//! built-in functions whose values depend on their arguments alone.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::tree_node::Transformed;
use datafusion::datasource::{MemTable, provider_as_source};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execute_stream;
use datafusion::sql::sqlparser::ast::{Expr, Query};
use daybook_query::{
    QueryContext, SqlError, context_of_rows, is_row_by_row, parse_expression, select_from_rows, to_sql_error,
    transform_plan,
};
use daybook_table::{Check, TableDefinition};
use daybook_text::{Rule, sqlstate};
use futures::TryStreamExt;
use parking_lot::Mutex;

/// The tables whose plans are kept.
const CACHED_MAX: usize = 1024;

/// The planned constraints of one table.
#[derive(Debug)]
pub(crate) struct Checks {
    table: String,
    schema: SchemaRef,
    /// The constraints in the order of their names, in which PostgreSQL checks them.
    checks: Vec<Check>,
    context: QueryContext,
    /// For each constraint, it has a column that is true if the row violates it.
    plan: LogicalPlan,
}

/// Keeps the planned constraints of tables, because planning takes much longer than the check of a few rows.
#[derive(Debug, Default)]
pub(crate) struct CheckCache {
    by_table: Mutex<HashMap<String, Arc<Checks>>>,
}

impl CheckCache {
    /// The compiled `CHECK` constraints of `table`, or `None` if it has none. Fails if one of them is invalid.
    pub fn of(&self, table: &TableDefinition) -> Result<Option<Arc<Checks>>, SqlError> {
        if table.checks.is_empty() {
            return Ok(None);
        }

        self.of_rows(&table.name, table.schema(), table.checks.clone()).map(Some)
    }

    /// The same for rows of `schema`. `name` is that of a table or of another definition.
    pub fn of_rows(&self, name: &str, schema: SchemaRef, mut checks: Vec<Check>) -> Result<Arc<Checks>, SqlError> {
        checks.sort_by(|one, other| one.name.cmp(&other.name));
        let known = self.by_table.lock().get(name).cloned();
        if let Some(known) = known.filter(|known| known.schema == schema && known.checks == checks) {
            return Ok(known);
        }

        let context = context_of_rows(&schema);
        let plan = plan(&context, &checks).map_err(|error| SqlError { position: None, ..error })?;
        let planned = Arc::new(Checks { table: name.to_owned(), schema, checks, context, plan });

        let mut by_table = self.by_table.lock();
        if by_table.len() >= CACHED_MAX {
            by_table.clear();
        }
        by_table.insert(name.to_owned(), Arc::clone(&planned));
        Ok(planned)
    }
}

impl Checks {
    /// The first of `rows` that violates a constraint, and the name of that constraint. NULL is not a violation.
    pub async fn first_violation(&self, rows: &RecordBatch) -> Result<Option<(usize, &str)>, SqlError> {
        if rows.num_rows() == 0 {
            return Ok(None);
        }

        let rows = crate::context::output::convert(&self.schema, rows).map_err(to_sql_error)?;
        let count = rows.num_rows();
        let source = provider_as_source(Arc::new(
            MemTable::try_new(Arc::clone(&self.schema), vec![vec![rows]]).map_err(to_sql_error)?,
        ));
        let plan = transform_plan(self.plan.clone(), &mut |mut node| {
            if let LogicalPlan::TableScan(scan) = &mut node {
                scan.source = Arc::clone(&source);
            }
            Ok(Transformed::yes(node))
        });

        let physical = Box::pin(self.context.physical(&plan.map_err(to_sql_error)?.data)).await?;
        let mut results = execute_stream(physical, self.context.task()).map_err(to_sql_error)?;
        let mut checked = 0;
        while let Some(batch) = results.try_next().await.map_err(to_sql_error)? {
            let violations = batch.columns().iter().zip(&self.checks).filter_map(|(column, check)| {
                let row = column.as_boolean().iter().position(|violates| violates == Some(true))?;
                Some((checked + row, check.name.as_str()))
            });
            if let Some(first) = violations.min() {
                return Ok(Some(first));
            }
            checked += batch.num_rows();
        }

        assert_eq!(checked, count, "each row was checked once");
        Ok(None)
    }

    /// The error for a new row.
    pub fn violated(&self, constraint: &str) -> SqlError {
        let message = format!("new row for relation \"{}\" violates check constraint \"{constraint}\"", self.table);
        SqlError::new(sqlstate::CHECK_VIOLATION, message)
            .violating(&self.table, Rule::Constraint(constraint.to_owned()))
    }
}

fn plan(context: &QueryContext, checks: &[Check]) -> Result<LogicalPlan, SqlError> {
    let plan = context.plan_query(query_of(checks, Expr::Nested)?, &[]).map_err(|error| match error.sqlstate {
        sqlstate::UNDEFINED_FUNCTION => error.with_hint("CHECK can call only built-in functions"),
        sqlstate::UNDEFINED_TABLE => error.with_hint("in CHECK, write a column without the name of its table"),
        _ => error,
    })?;
    if !context.is_immutable(&plan) {
        let message = "CHECK cannot use the current time, the session or a random value";
        return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message)
            .with_hint("compare columns with each other or with constants"));
    }

    if !is_row_by_row(&plan) {
        return Err(SqlError::unsupported("CHECK cannot have aggregates, windows or functions that return sets"));
    }

    if let Some(field) = plan.schema().fields().iter().find(|field| *field.data_type() != DataType::Boolean) {
        let message =
            format!("argument of CHECK must be type boolean, not type {}", daybook_table::write::type_name(field));
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
    }
    context.optimize(&context.plan_query(query_of(checks, Expr::IsFalse)?, &[])?)
}

/// A query with one column for each constraint, which `column` makes from its condition.
fn query_of(checks: &[Check], column: fn(Box<Expr>) -> Expr) -> Result<Query, SqlError> {
    let condition = |check: &Check| Ok(column(Box::new(Expr::Nested(Box::new(parse_expression(&check.expression)?)))));
    checks.iter().map(condition).collect::<Result<Vec<_>, SqlError>>().map(select_from_rows)
}
