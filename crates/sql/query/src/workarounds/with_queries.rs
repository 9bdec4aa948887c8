//! Keeps the planner from making decisions about a `WITH` query that belong to later passes.
//!
//! The planner refuses a recursive query whose terms have different types. But its types are approximate: it gives each
//! product of two `numeric` values another precision. It accepts a column without a type, so each column of a recursive
//! term loses its type while the planner runs. The typing pass then compares the real types.
//!
//! ```sql
//! WITH RECURSIVE r(n) AS (SELECT 1.0 UNION ALL SELECT n * 1.5 FROM r WHERE n < 2) SELECT max(n) FROM r
//! -- 2.250
//! ```
//!
//! For `MATERIALIZED`, the planner makes a node that the other passes and views do not know. The keyword is ignored,
//! because [`crate::shared_rows`] decides which queries are computed once.
//!
//! ```sql
//! WITH m AS MATERIALIZED (SELECT 1 / 4.0 AS n) SELECT a.n = b.n AS equal FROM m a, m b
//! -- true
//! ```

use std::mem::replace;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::Alias;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection};
use datafusion::sql::sqlparser::ast::{self, GroupByExpr, Query, Select, SelectItem, SetExpr, Value};
use daybook_function::UNTYPED;

use crate::SqlError;
use crate::build::call;
use crate::rewrite::{folded, reads};
use crate::walk::ast::{Pass, visit_own_expressions, walk};
use crate::walk::plan::transform_plan;

/// Returns whether the plan needs [`restore_types`].
pub(crate) fn prepare(query: &mut Query) -> bool {
    let mut pass = Prepare { has_hidden_types: false };
    let _ = walk(query, &mut pass);
    pass.has_hidden_types
}

pub(crate) fn restore_types(plan: LogicalPlan) -> Result<LogicalPlan> {
    let restored = transform_plan(plan, &mut |mut node| {
        let LogicalPlan::RecursiveQuery(query) = &mut node else { return Ok(Transformed::no(node)) };
        let LogicalPlan::Projection(term) = &*query.recursive_term else { return Ok(Transformed::no(node)) };

        let columns = term.expr.iter().map(|column| with_type(column, term.input.schema()));
        let term = Projection::try_new(columns.collect::<Result<_>>()?, Arc::clone(&term.input))?;
        query.recursive_term = Arc::new(LogicalPlan::Projection(term));
        Ok(Transformed::yes(node))
    })?;
    Ok(restored.data)
}

struct Prepare {
    has_hidden_types: bool,
}

impl Pass for Prepare {
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let Some(with) = &mut query.with else { return ControlFlow::Continue(()) };

        for named in &mut with.cte_tables {
            named.materialized = None;
            if with.recursive
                && let SetExpr::SetOperation { right, .. } = &mut *named.query.body
                && reads(&mut **right, &folded(&named.alias.name))
                && let Some(term) = ending_in_projection(right)
            {
                term.projection.iter_mut().for_each(hide_type);
                self.has_hidden_types = true;
            }
        }
        ControlFlow::Continue(())
    }
}

/// The SELECT of `term`, if nothing else uses the types of its columns.
fn ending_in_projection(term: &mut SetExpr) -> Option<&mut Select> {
    match term {
        SetExpr::Query(inner) if inner.order_by.is_none() && inner.limit_clause.is_none() => {
            ending_in_projection(&mut inner.body)
        }
        SetExpr::Select(select) => {
            let is_grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
            (select.distinct.is_none() && !is_grouped && !has_unnest(select)).then_some(&mut **select)
        }
        _ => None,
    }
}

/// With `unnest` in the select list, the planner computes the other columns in an earlier node.
fn has_unnest(select: &mut Select) -> bool {
    let mut is_found = false;
    let _ = visit_own_expressions(&mut select.projection, &mut |expr| {
        is_found |= matches!(expr, ast::Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("unnest"));
        Ok(())
    });
    is_found
}

fn hide_type(item: &mut SelectItem) {
    if let SelectItem::ExprWithAlias { expr, .. } | SelectItem::UnnamedExpr(expr) = item {
        let value = replace(expr, ast::Expr::value(Value::Null));
        *expr = call(UNTYPED, vec![value]);
    }
}

/// The planner has cast `column` to the type of the first term. That cast remains only if the value has another type.
fn with_type(column: &Expr, schema: &DFSchema) -> Result<Expr> {
    match column {
        Expr::Alias(Alias { expr, name, .. }) => Ok(with_type(expr, schema)?.alias(name)),
        Expr::Cast(cast) => match hidden_value(&cast.expr) {
            Some(value) => value.clone().cast_to(cast.field.data_type(), schema),
            None => Ok(column.clone()),
        },
        _ => Ok(hidden_value(column).unwrap_or(column).clone()),
    }
}

fn hidden_value(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::ScalarFunction(call) if call.name() == UNTYPED => call.args.first(),
        _ => None,
    }
}
