//! Chooses the operator for SQL's window functions (`OVER (…)`).
//!
//! If each call depends only on nearby rows, as `lag` does, or continues from the previous row, as `rank` does, a
//! change reads only its neighbors (`window/neighbors.rs`). Any other call can depend on its whole partition.
//! DataFusion then computes each changed partition again, which is correct for every function, but slow for large
//! partitions.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. `input` and the result are
//! indexes into that list. `recompute` adds an operator that stores its input by some keys, and runs a DataFusion plan
//! over the rows of each changed key. In that plan, `batch_plan::leaf` stands for those rows. The `key` of a node has
//! the columns that identify its rows.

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

/// The arguments of the window calls of `node` that give each row a list of the values of its partition by `keys`.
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

pub(super) fn call(expression: &Expr) -> Option<&WindowFunction> {
    match expression {
        Expr::WindowFunction(call) => Some(call),
        Expr::Alias(alias) => call(&alias.expr),
        _ => None,
    }
}
