//! Chooses the operator for SQL's window functions (`OVER (…)`).
//!
//! If each call depends only on nearby rows, as `lag` does, or continues from the previous row, as `rank` does, a
//! change reads only its neighbors (`window/neighbors.rs`). Any other call can depend on its whole partition.
//! DataFusion then computes each changed partition again, which is correct for every function, but slow for large
//! partitions.
//!
//! For example, one new row changes `sum(x) OVER (PARTITION BY shop)` for all rows of its shop. So `recompute` adds an
//! operator that stores its input by `shop`, and runs the window over the rows of each changed shop. In the plan that
//! it runs, `batch_plan::leaf` stands for those rows.
//!
//! These are methods of `Compiler` (in `compile.rs`), which turns the plan of a materialized view into a list of
//! operators, `self.nodes`. Each operator computes the changes of its output from those of its inputs, and is
//! identified by its index in that list. It calls `window` for a window node, after it has compiled the `input`.

mod neighbors;

use std::sync::Arc;

use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Expr, LogicalPlan, Window};

use super::{Compiler, NodeDescription, list};
use crate::CompileError;
use crate::batch_plan;

impl Compiler<'_> {
    pub(super) fn window(&mut self, window: &Window, input: usize) -> Result<usize, CompileError> {
        if let Some(node) = self.window_of_neighbors(window, input)? {
            return Ok(node);
        }

        // The partition expressions common to all functions. A change only affects rows with the same values for them.
        let mut partitions = window.window_expr.iter().filter_map(call).map(|call| &call.params.partition_by);
        let mut common = partitions.next().cloned().unwrap_or_default();
        for partition in partitions {
            common.retain(|expression| partition.contains(expression));
        }
        let schema = window.input.schema();
        let leaf = batch_plan::leaf(Arc::clone(schema));
        let node = Window::try_new(window.window_expr.clone(), Arc::new(leaf))?;
        let key = self.nodes[input].key.clone();
        let about = NodeDescription::new("WindowByPartition", list(&window.window_expr));
        let node = self.recompute(&LogicalPlan::Window(node), schema, &common, input, key, about)?;
        // If one of these keys is a time after which no more rows arrive, the state of past partitions is deleted.
        self.close_partitions(node, &common, schema)
    }
}

/// Finds the calls such as `array_agg(x) OVER (PARTITION BY shop)`, in which each row collects values from its whole
/// partition by `keys`, and returns their arguments. Their output grows with the square of the number of rows, so the
/// operator uses these to reserve memory before it runs.
pub(super) fn collected_values(node: &LogicalPlan, keys: &[Expr]) -> Vec<Expr> {
    let LogicalPlan::Window(window) = node else { return Vec::new() };
    let collects = |call: &&WindowFunction| {
        let frame = &call.params.window_frame;
        matches!(call.fun.name(), "array_agg" | "string_agg")
            && (frame.start_bound.is_unbounded() || frame.end_bound.is_unbounded())
            && call.params.partition_by.len() == keys.len()
            && call.params.filter.is_none()
            && !call.params.distinct
    };
    window.window_expr.iter().filter_map(call).filter(collects).flat_map(|call| call.params.args.clone()).collect()
}

/// The window call that `expression` is, under any aliases.
pub(super) fn call(expression: &Expr) -> Option<&WindowFunction> {
    match expression {
        Expr::WindowFunction(call) => Some(call),
        Expr::Alias(alias) => call(&alias.expr),
        _ => None,
    }
}
