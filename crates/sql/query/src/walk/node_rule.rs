//! A short way to write a rule for DataFusion's optimizer. Most of our rules only rewrite the expressions of one plan
//! node at a time. [`NodeRule`] makes a rule from a name and such a function, so that they need not implement the whole
//! trait.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use crate::walk::plan::on_expr;

/// A rule that is applied to each node, parents before children.
#[derive(Debug)]
pub(crate) struct NodeRule(pub &'static str, pub fn(LogicalPlan) -> Result<Transformed<LogicalPlan>>);

impl OptimizerRule for NodeRule {
    fn name(&self) -> &str {
        self.0
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        (self.1)(plan)
    }
}

/// Rewrites the expressions of one node in which some part `matches`, and preserves their names.
pub(crate) fn rewrite_matching(
    node: LogicalPlan,
    matches: &dyn Fn(&Expr) -> bool,
    rewrite: &dyn Fn(Expr) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&node);
    node.map_expressions(on_expr(&mut |expr| {
        if !expr.exists(|part| Ok(matches(part)))? {
            return Ok(Transformed::no(expr));
        }
        let name = names.save(&expr);
        Ok(rewrite(expr)?.update_data(|expr| name.restore(expr)))
    }))
}
