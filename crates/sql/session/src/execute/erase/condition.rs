//! Plans and evaluates the condition of `ERASE`, which reads only the columns of one row.
//!
//! Invariant: its errors quote neither a constant nor a row. Clients and the audit topic store error messages.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, FieldRef, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::Transformed;
use datafusion::datasource::empty::EmptyTable;
use datafusion::datasource::{MemTable, provider_as_source};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::collect;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::Expr;
use daybook_query::{
    Named, Names, QueryContext, SqlError, build, interrupted, is_row_by_row, to_sql_error, transform_plan,
    visit_expressions,
};
use daybook_statement::Erase;
use daybook_table::{RowCondition, TableDefinition};
use daybook_text::{PUBLIC, sqlstate};
use tokio::runtime::Handle;

use crate::context::output::convert;
use crate::plan::{known, types};

pub(super) struct Condition {
    pub parameters: Vec<FieldRef>,
    schema: SchemaRef,
    columns: Vec<usize>,
    context: QueryContext,
    /// It has one row for each row of its input, with a column that is never NULL.
    plan: LogicalPlan,
}

/// Gives the only relation of the query the columns of the table.
#[derive(Debug)]
struct TableRows(SchemaRef);

impl Condition {
    /// `given` has the types of the parameters, as far as the client has specified them.
    pub fn plan(
        erase: &Erase,
        table: &TableDefinition,
        time_zone: &str,
        given: &[Option<DataType>],
    ) -> Result<Self, SqlError> {
        let nested = Box::new(Expr::Nested(Box::new(erase.condition.clone())));
        let from = || vec![build::table(PUBLIC, "rows", &erase.alias)];
        let mut query = build::select(vec![build::item(Expr::IsTrue(nested), "matches")], from(), None);

        let mut has_subquery = false;
        visit_expressions(&mut query, &mut |part| {
            has_subquery |= matches!(part, Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. });
        });
        if has_subquery {
            return Err(not_row_by_row());
        }

        let schema = table.schema();
        let context = QueryContext::in_time_zone(Arc::new(TableRows(Arc::clone(&schema))), time_zone);
        let known = known(&context, &query, given);
        let untyped = context.plan_query(query.clone(), &known).map_err(without_values)?;
        let (parameters, _) = types(&untyped, known).map_err(without_values)?;

        let known = Vec::from_iter(parameters.iter().cloned().map(Some));
        let plan =
            context.plan_query(query, &known).and_then(|plan| context.optimize(&plan)).map_err(without_values)?;
        if !is_row_by_row(&plan) {
            return Err(not_row_by_row());
        }

        let mut scan = &plan;
        while let Some(input) = scan.inputs().first().copied() {
            scan = input;
        }
        let columns = scan.schema().fields().iter().filter_map(|field| schema.index_of(field.name()).ok()).collect();
        Ok(Self { parameters, schema, columns, context, plan })
    }

    /// Gives the parameters their values.
    pub fn with_values(self, values: &[ScalarValue]) -> Result<Self, SqlError> {
        if values.len() < self.parameters.len() {
            let message = format!("the statement requires {} parameters", self.parameters.len());
            return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, message));
        }

        let typed = values.iter().zip(&self.parameters).map(|(value, field)| value.cast_to(field.data_type()));
        let plan = typed.collect::<Result<Vec<_>, _>>().and_then(|values| self.plan.with_param_values(values));
        Ok(Self { plan: plan.map_err(to_sql_error).map_err(without_values)?, ..self })
    }

    async fn evaluate(&self, rows: &RecordBatch) -> Result<Vec<bool>, SqlError> {
        let rows = convert(&self.schema, rows).map_err(to_sql_error)?;
        let table = MemTable::try_new(Arc::clone(&self.schema), vec![vec![rows]]).map_err(to_sql_error)?;
        let source = provider_as_source(Arc::new(table));
        let plan = transform_plan(self.plan.clone(), &mut |mut node| {
            if let LogicalPlan::TableScan(scan) = &mut node {
                scan.source = Arc::clone(&source);
            }
            Ok(Transformed::yes(node))
        });

        let physical = Box::pin(self.context.physical(&plan.map_err(to_sql_error)?.data)).await?;
        let results = collect(physical, self.context.task()).await.map_err(to_sql_error)?;
        Ok(results.iter().flat_map(|batch| batch.column(0).as_boolean()).map(|value| value == Some(true)).collect())
    }
}

impl RowCondition for Condition {
    fn columns(&self) -> &[usize] {
        &self.columns
    }

    fn matches(&self, rows: &RecordBatch) -> Result<Vec<bool>, SqlError> {
        if let Some(reason) = daybook_account::Account::current().and_then(|account| account.interruption()) {
            return Err(interrupted(reason));
        }
        if rows.num_rows() == 0 {
            return Ok(Vec::new());
        }

        // The search calls this from a background thread, which may block.
        let matches = Handle::current().block_on(self.evaluate(rows)).map_err(without_values)?;
        assert_eq!(matches.len(), rows.num_rows(), "the condition has one result for each row");
        Ok(matches)
    }
}

impl Names for TableRows {
    fn relation(&self, _schema: Option<&str>, _name: &str) -> Result<Option<Named>, SqlError> {
        Ok(Some(Named::Table(Arc::new(EmptyTable::new(Arc::clone(&self.0))))))
    }

    fn events(&self, _topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Err(not_row_by_row())
    }

    fn known(&self) -> Vec<String> {
        Vec::new()
    }
}

fn not_row_by_row() -> SqlError {
    SqlError::unsupported(
        "the condition of ERASE cannot have subqueries, aggregates, windows or functions that return sets",
    )
    .with_hint("run the subquery first, and pass its result as a list or an array")
}

fn without_values(error: SqlError) -> SqlError {
    let cause = match error.sqlstate {
        sqlstate::UNDEFINED_COLUMN | sqlstate::UNDEFINED_TABLE => "names a column that the table does not have",
        sqlstate::UNDEFINED_FUNCTION => "needs a function or an operator that is not built in",
        state if state.starts_with("22") => "has or computes an invalid value",
        _ => "cannot be evaluated",
    };
    SqlError::new(error.sqlstate, format!("the condition of ERASE {cause}"))
        .with_detail("the cause is not shown, because it can quote personal data")
        .with_hint("SELECT with the same condition shows it")
}
