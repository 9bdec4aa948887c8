//! Keeps DataFusion from mistaking a computed `IN` list for a constant one.
//!
//! It evaluates a list on zero rows, and keeps the values if none is an array. On zero rows, `CASE WHEN c THEN 1 ELSE x END`
//! returns the single value 1. This rule wraps one computed item in a function that always returns an array.
//!
//! ```sql
//! SELECT a FROM (VALUES (1, 'x'), (2, 'y')) v(a, b) WHERE a + 0 IN (CASE WHEN b = 'x' THEN -7 ELSE a END, -1, -2, -3)
//! -- 2
//! ```

use std::mem::take;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{ColumnarValue, Expr, Signature, Volatility};
use daybook_function::Function;

use crate::walk::node_rule::{NodeRule, rewrite_matching};

const PER_ROW: &str = "daybook_per_row";

/// Must run last, because other rules replace columns by expressions and make lists of comparisons.
pub(crate) const COMPUTED_LISTS: NodeRule = NodeRule("computed_lists", |node| {
    let is_computed = |part: &Expr| matches!(part, Expr::InList(own) if item_to_wrap(&own.list).is_some());
    rewrite_matching(node, &is_computed, &|value| value.transform_down(wrap_item))
});

fn wrap_item(mut part: Expr) -> Result<Transformed<Expr>> {
    let Expr::InList(own) = &mut part else { return Ok(Transformed::no(part)) };
    let Some(at) = item_to_wrap(&own.list) else { return Ok(Transformed::no(part)) };
    own.list[at] = per_row(take(&mut own.list[at]));
    Ok(Transformed::yes(part))
}

/// The first item that depends on the row, unless some item is certain to be an array.
fn item_to_wrap(list: &[Expr]) -> Option<usize> {
    let is_array = |item: &Expr| match item {
        Expr::ScalarFunction(call) => call.name() == PER_ROW,
        _ => matches!(item, Expr::Column(_)),
    };
    list.iter().position(Expr::any_column_refs).filter(|_| !list.iter().any(is_array))
}

fn per_row(item: Expr) -> Expr {
    let function = Function::new(
        PER_ROW,
        Signature::any(1, Volatility::Immutable),
        |args, _| Ok(Arc::clone(&args.arg_fields[0])),
        |args, _| args.args[0].to_array(args.number_rows).map(ColumnarValue::Array),
    );
    function.build().call(vec![item])
}
