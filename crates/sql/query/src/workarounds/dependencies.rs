//! Removes wrong functional dependencies.
//!
//! If `k` is a key of one side of a join, DataFusion takes it for a key of `GROUP BY k, x` over that join. The planner
//! then adds columns to an outer `GROUP BY k`, and the optimizer removes `x` from outer groupings and sorts. It also
//! keeps the keys of rows that `unnest` repeats.
//!
//! ```sql
//! SELECT k, x FROM (SELECT k FROM (VALUES (1)) v(k) GROUP BY k) a, (VALUES (1), (3), (2)) b(x)
//! GROUP BY k, x ORDER BY k, x DESC
//! -- 1|3; 1|2; 1|1
//! ```
//!
//! The fault is avoided twice. For the planner, `GROUP BY k` becomes `GROUP BY k, 'daybook_extra_key'`, and our later
//! typing pass removes that constant. For the optimizer, [`WholeKeysOnly`] removes the dependencies from the plan.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, FunctionalDependencies, Result};
use datafusion::logical_expr::{Aggregate, Distinct, Expr, LogicalPlan, lit};
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use datafusion::sql::sqlparser::ast::{self, GroupByExpr, Query, Select, Value};

use crate::SqlError;
use crate::walk::ast::{Pass, walk};
use crate::walk::node_rule::NodeRule;
use crate::walk::plan::{columns, transform_plan};

const EXTRA_KEY: &str = "daybook_extra_key";

/// Appends a constant to each GROUP BY. No select list has it, so the planner finds no key in the result.
pub(crate) fn hide_from_planner(query: &mut Query) {
    let _ = walk(query, &mut ExtraKeys);
}

/// Appends columns that have one value in each group of `keys`. They follow the constant, so that the typing pass can
/// tell them from the keys that were written.
pub(crate) fn append_dependent_keys(keys: &mut Vec<ast::Expr>, dependent: Vec<ast::Expr>) {
    append_extra_key(keys);
    keys.extend(dependent);
}

/// The typing pass removes the constant again.
pub(crate) fn is_extra_key(key: &Expr) -> bool {
    *key == lit(EXTRA_KEY)
}

fn append_extra_key(keys: &mut Vec<ast::Expr>) {
    let is_set = |key: &ast::Expr| {
        matches!(key, ast::Expr::Rollup(_) | ast::Expr::Cube(_) | ast::Expr::GroupingSets(_) | ast::Expr::Tuple(_))
    };
    let extra = ast::Expr::value(Value::SingleQuotedString(EXTRA_KEY.to_owned()));
    if !keys.is_empty() && !keys.iter().any(is_set) && !keys.contains(&extra) {
        keys.push(extra);
    }
}

struct ExtraKeys;

impl Pass for ExtraKeys {
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            append_extra_key(keys);
        }
        ControlFlow::Continue(())
    }
}

/// Must run before each rule that reads dependencies, because rebuilding an aggregate derives them again.
#[derive(Debug)]
pub(crate) struct WholeKeysOnly;

impl OptimizerRule for WholeKeysOnly {
    fn name(&self) -> &str {
        "whole_keys_only"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let mut is_changed = false;
        transform_plan(plan, &mut |node| {
            let mut node = if is_changed { node.recompute_schema()? } else { node };
            if let LogicalPlan::Aggregate(own) = &mut node
                && own
                    .schema
                    .functional_dependencies()
                    .iter()
                    .any(|key| key.source_indices.len() < own.group_expr.len())
            {
                own.schema = without_dependencies(&own.schema)?;
                is_changed = true;
            }
            if let LogicalPlan::Unnest(own) = &mut node
                && !own.schema.functional_dependencies().is_empty()
            {
                own.schema = without_dependencies(&own.schema)?;
                is_changed = true;
            }
            Ok(Transformed::new_transformed(node, is_changed))
        })
    }
}

fn without_dependencies(schema: &DFSchema) -> Result<Arc<DFSchema>> {
    schema.clone().with_functional_dependencies(FunctionalDependencies::empty()).map(Arc::new)
}

/// DataFusion's rule would remove a DISTINCT because of the dependencies that it has just derived for one below it.
pub(crate) const DISTINCT_AS_AGGREGATE: NodeRule = NodeRule("distinct_as_aggregate", |node| match node {
    LogicalPlan::Distinct(Distinct::All(input)) if !input.schema().fields().is_empty() => {
        let keys = columns(&input);
        Aggregate::try_new(input, keys, vec![]).map(LogicalPlan::Aggregate).map(Transformed::yes)
    }
    node => Ok(Transformed::no(node)),
});
