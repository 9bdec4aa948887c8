//! Makes a materialized view fail, as a query does, if a scalar subquery such as `(SELECT rate FROM settings)` returns
//! more than one row. This concerns subqueries that do not refer to the outer row.
//!
//! DataFusion joins such a subquery to the outer rows without a check, so that a second row of the subquery would repeat them.

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::{has_one_row, is_correlated, join_results, value_of, with_joins};

/// Joins the subqueries that can have several rows, with the check of a correlated one. Runs just before DataFusion's rule, and so
/// also sees the subqueries that other rules have moved into filters and projections.
#[derive(Debug)]
pub(crate) struct JoinUncorrelated;

impl OptimizerRule for JoinUncorrelated {
    fn name(&self) -> &str {
        "join_uncorrelated"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    /// `with_joins` calls the closure for each scalar subquery of `node`. `join_results` joins the rows of that
    /// subquery to the input, and returns an expression that fails if there are several.
    fn rewrite(&self, node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        // Only the optimizer of a materialized view turns this option off.
        let is_view = !config.options().optimizer.enable_physical_uncorrelated_scalar_subquery;
        if !is_view || !matches!(node, LogicalPlan::Filter(_) | LogicalPlan::Projection(_)) {
            return Ok(Transformed::no(node));
        }
        with_joins(node, &mut |input, _, subquery| {
            let plan = &*subquery.subquery;
            if has_one_row(plan) || is_correlated(plan) {
                return Ok(None);
            }
            let results = LogicalPlanBuilder::from(plan.clone()).project(value_of(plan))?;
            join_results(input, results, &config.alias_generator().next("daybook_value"), Vec::new(), false).map(Some)
        })
    }
}
