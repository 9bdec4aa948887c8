//! Plans expressions over the rows of one table, such as a `CHECK` constraint or the `lower(email)` of an index. They
//! are wrapped in a `SELECT` from a placeholder relation, so that they have the same meaning as in a query.
//!
//! They are planned without a session, in UTC, and can call only built-in functions.

use std::sync::{Arc, OnceLock};

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, plan_datafusion_err};
use datafusion::datasource::empty::EmptyTable;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::sql::sqlparser::ast::{self, Query};

use crate::walk::plan::transform_expr;
use crate::{Named, Names, QueryContext, SqlError, build};

/// The schema and the name of the only relation. It is not that of the table, which can be renamed.
const ROWS: &str = "pg_rows";
/// The most subexpressions that [`over_scan`] builds. Each projection can double the size of an expression.
const PARTS_MAX: usize = 512;

#[derive(Debug)]
struct RowNames(SchemaRef);

/// The context for [`select_from_rows`], if the rows have these columns.
pub fn context_of_rows(columns: &SchemaRef) -> QueryContext {
    static FIRST: OnceLock<QueryContext> = OnceLock::new();
    let names: Arc<dyn Names> = Arc::new(RowNames(Arc::clone(columns)));
    FIRST.get_or_init(|| QueryContext::new(Arc::clone(&names))).with_names(names)
}

/// A query with one column for each of `values`.
pub fn select_from_rows(values: impl IntoIterator<Item = ast::Expr>) -> Query {
    let list = values.into_iter().enumerate().map(|(at, value)| build::item(value, &format!("pg_{at}")));
    build::select(list.collect(), vec![build::table(ROWS, ROWS, ROWS)], None)
}

/// Lets a caller match an expression of a query with one of an index. `value` is an expression over the result of
/// `plan`. Returns it over the columns of the scan below, without qualifiers. `None` if `plan` does more than to
/// project, filter and limit the rows of a scan.
pub fn over_scan(mut value: Expr, mut plan: &LogicalPlan) -> Option<Expr> {
    loop {
        let of_input = |column: &Column| {
            let at = plan.schema().maybe_index_of_column(column)?;
            match plan {
                LogicalPlan::Projection(projection) => Some(projection.expr[at].clone().unalias()),
                LogicalPlan::SubqueryAlias(alias) => {
                    Some(Expr::Column(alias.input.schema().qualified_field(at).into()))
                }
                LogicalPlan::Filter(_) | LogicalPlan::Limit(_) => Some(Expr::Column(column.clone())),
                LogicalPlan::TableScan(_) => Some(Expr::Column(Column::new_unqualified(&column.name))),
                _ => None,
            }
        };

        let mut parts = 0;
        let replaced = transform_expr(value, &mut |part| {
            parts += 1;
            let new = match part {
                Expr::Column(column) => of_input(&column),
                Expr::Alias(alias) => Some(*alias.expr),
                other => Some(other),
            };
            let new = new.filter(|_| parts <= PARTS_MAX);
            new.map(Transformed::yes).ok_or_else(|| plan_datafusion_err!("the value is not one of the scan"))
        });
        value = replaced.ok()?.data;

        match plan.inputs()[..] {
            [input] => plan = input,
            _ => return matches!(plan, LogicalPlan::TableScan(_)).then_some(value),
        }
    }
}

/// Whether each row of the result is computed from one row of a scan.
pub fn is_row_by_row(plan: &LogicalPlan) -> bool {
    let is_other = |node: &LogicalPlan| {
        Ok(!matches!(node, LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::TableScan(_)))
    };
    !plan.exists(is_other).unwrap_or(true)
}

impl Names for RowNames {
    fn relation(&self, schema: Option<&str>, _name: &str) -> Result<Option<Named>, SqlError> {
        Ok((schema == Some(ROWS)).then(|| Named::Table(Arc::new(EmptyTable::new(Arc::clone(&self.0))))))
    }

    fn events(&self, _topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Err(SqlError::unknown_relation("events"))
    }

    fn known(&self) -> Vec<String> {
        Vec::new()
    }
}
