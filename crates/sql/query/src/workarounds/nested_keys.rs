//! Computes the nested keys of sorts and windows in a projection.
//!
//! DataFusion derives the range of each part of a key. Where that fails, as for `sqrt(abs(x))`, it does not recognize the
//! order of its own sort, and refuses the plan.
//!
//! ```sql
//! SELECT rank() OVER (ORDER BY sqrt(abs(f))) FROM (VALUES (-4::float8), (1)) v(f) ORDER BY sqrt(abs(f))
//! -- 1; 2
//! ```

use std::mem::replace;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, ident};

use crate::walk::plan::transform_plan;

pub(crate) fn as_columns(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    transform_plan(plan, &mut |node| {
        let mut computed = Vec::new();
        let mut values = Vec::new();
        let mut extract = |key: &mut Expr| {
            if is_nested(key) {
                // The calls of one window must keep equal keys.
                let known = computed.iter().position(|known| known == key);
                let value = replace(key, ident(name(known.unwrap_or(computed.len()))));
                computed.extend(known.is_none().then_some(value));
            }
        };
        if matches!(node, LogicalPlan::Sort(_) | LogicalPlan::Window(_)) {
            values.extend(node.expressions().into_iter().map(|value| value.unalias_nested().data));
        }
        for value in &mut values {
            match value {
                Expr::WindowFunction(call) => {
                    call.params.partition_by.iter_mut().for_each(&mut extract);
                    call.params.order_by.iter_mut().for_each(|order| extract(&mut order.expr));
                }
                key => extract(key),
            }
        }
        if computed.is_empty() {
            return Ok(Transformed::no(node));
        }
        let input = node.inputs()[0];
        let columns = node.schema().columns();
        for (call, column) in values.iter_mut().zip(columns.iter().skip(input.schema().fields().len())) {
            *call = call.clone().alias(&column.name);
        }
        let computed = computed.into_iter().enumerate().map(|(at, value)| value.alias(name(at)));
        let extended = input.schema().columns().into_iter().map(Expr::Column).chain(computed);
        let node =
            node.with_new_exprs(values, vec![LogicalPlanBuilder::from(input.clone()).project(extended)?.build()?])?;
        LogicalPlanBuilder::from(node).project(columns.into_iter().map(Expr::Column))?.build().map(Transformed::yes)
    })
}

fn name(at: usize) -> String {
    format!("daybook_nested{at}")
}

fn is_nested(key: &Expr) -> bool {
    let search = key.apply_children(|operand| operand.apply_children(|_| Ok(TreeNodeRecursion::Stop)));
    matches!(search, Ok(TreeNodeRecursion::Stop))
}
