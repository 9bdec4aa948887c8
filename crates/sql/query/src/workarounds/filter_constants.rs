//! Gives the comparisons of a column with constants one form, before DataFusion merges them.
//!
//! It takes `c = 1 AND 1 = c` for a contradiction, keeps the wrong one of `1 < c` and `c >= 1`, and drops `c > NULL` beside
//! `c > 0`. Such terms appear while a filter is moved through a projection with a constant, so they are corrected at each step.
//!
//! ```sql
//! SELECT c FROM (SELECT 1 AS x, c FROM (VALUES (1), (2)) v(c)) s WHERE x = c AND c = 1
//! -- 1
//! ```

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, Result, ScalarValue};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, binary_expr, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

/// Wraps the rule `push_down_filter`.
#[derive(Debug)]
pub(crate) struct NormalizedFirst(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for NormalizedFirst {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        // The rule merges adjacent filters.
        let mut counts = HashMap::<Column, usize>::new();
        let mut node = &plan;
        while let LogicalPlan::Filter(filter) = node {
            for (column, ..) in split_conjunction(&filter.predicate).into_iter().filter_map(comparison) {
                *counts.entry(column.clone()).or_default() += 1;
            }
            node = &filter.input;
        }
        counts.retain(|_, count| *count > 1);
        self.0.rewrite(if counts.is_empty() { plan } else { normalized(plan, &counts) }, config)
    }
}

/// Rewrites the comparisons of the `repeated` columns in the filters at the top of `plan`.
fn normalized(plan: LogicalPlan, repeated: &HashMap<Column, usize>) -> LogicalPlan {
    let LogicalPlan::Filter(mut filter) = plan else { return plan };
    let terms = split_conjunction(&filter.predicate).into_iter().map(|term| match comparison(term) {
        Some((.., value)) if value.is_null() => lit(false),
        Some((column, op, value)) if repeated.contains_key(column) => {
            // Adding 0 turns -0 into 0.
            let value = match value {
                ScalarValue::Float32(Some(number)) => lit(number + 0.0),
                ScalarValue::Float64(Some(number)) => lit(number + 0.0),
                value => lit(value.clone()),
            };
            binary_expr(Expr::Column(column.clone()), op, value)
        }
        _ => term.clone(),
    });
    filter.predicate = conjunction(terms).unwrap_or(lit(true));
    filter.input = Arc::new(normalized(Arc::unwrap_or_clone(filter.input), repeated));
    LogicalPlan::Filter(filter)
}

/// The parts of `term` with the column on the left, if DataFusion merges it with others.
fn comparison(term: &Expr) -> Option<(&Column, Operator, &ScalarValue)> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq};
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Eq | Lt | LtEq | Gt | GtEq), right }) = term else { return None };
    match (&**left, &**right) {
        (Expr::Column(column), Expr::Literal(value, _)) => Some((column, *op, value)),
        (Expr::Literal(value, _), Expr::Column(column)) => Some((column, op.swap()?, value)),
        _ => None,
    }
}
