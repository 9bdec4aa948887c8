//! Removes repeated sort keys from aggregates.
//!
//! Sort keys can become equal when they are simplified. `first_value`, with which `DISTINCT ON` is computed, would panic.
//!
//! ```sql
//! SELECT * FROM (SELECT DISTINCT ON (k | k) k FROM (VALUES (2), (1), (2)) v(k) ORDER BY k | k, k) s ORDER BY 1
//! -- 1; 2
//! ```

use std::collections::HashSet;
use std::mem::take;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};

use crate::walk::node_rule::{NodeRule, rewrite_matching};
use crate::walk::plan::on_expr;

pub(crate) const UNIQUE_SORT_KEYS: NodeRule = NodeRule("unique_sort_keys", |node| {
    let is_sorted = |part: &Expr| matches!(part, Expr::AggregateFunction(call) if call.params.order_by.len() > 1);
    let LogicalPlan::Aggregate(own) = &node else { return Ok(Transformed::no(node)) };
    let schema = Arc::clone(own.input.schema());
    rewrite_matching(node, &is_sorted, &|value| {
        value.transform_down(on_expr(&mut |part| without_repeated_keys(part, &schema)))
    })
});

fn without_repeated_keys(mut part: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let Expr::AggregateFunction(call) = &mut part else { return Ok(Transformed::no(part)) };
    let keys = &mut call.params.order_by;
    let mut seen = HashSet::new();
    let before = keys.len();
    for key in take(keys) {
        if seen.insert(as_executed(key.expr.clone(), schema)?) {
            keys.push(key);
        }
    }
    let has_changed = keys.len() < before;
    Ok(Transformed::new_transformed(part, has_changed))
}

/// A physical expression has no aliases, and no casts to the type that the operand already has.
fn as_executed(value: Expr, schema: &DFSchema) -> Result<Expr> {
    let executed = value.unalias_nested().data.transform_up(on_expr(&mut |part| match part {
        Expr::Cast(own) if own.expr.get_type(schema).is_ok_and(|kind| kind == *own.field.data_type()) => {
            Ok(Transformed::yes(*own.expr))
        }
        part => Ok(Transformed::no(part)),
    }));
    Ok(executed?.data)
}
