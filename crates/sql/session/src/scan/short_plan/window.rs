//! Window functions in a short plan. It sorts the rows, and gives each partition to DataFusion's implementation.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, UInt32Array};
use datafusion::arrow::compute::{SortOptions, concat};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{self as logical, Expr};
use datafusion::physical_plan::WindowExpr;
use datafusion::physical_planner::create_window_expr;
use daybook_query::{WindowResults, bounded_window};

use super::compile::{Compiler, Wanted};
use super::expression::{Expression, batch, evaluate_all};
use super::row_order::{RowOrder, options_of, taken};
use super::{Node, Operator, Outcome, Refusal, Run};

#[derive(Debug)]
struct Window {
    input: Node,
    /// The keys of the partitions, and then those of the order.
    keys: Vec<Expression>,
    options: Vec<SortOptions>,
    partition_key_count: usize,
    calls: Vec<Arc<dyn WindowExpr>>,
    input_schema: SchemaRef,
    schema: SchemaRef,
}

impl Compiler<'_> {
    pub(super) fn window(&mut self, window: &logical::Window) -> Outcome<Node> {
        let clauses = window.window_expr.iter().map(|call| match call.clone().unalias() {
            Expr::WindowFunction(call) => Ok((call.params.partition_by, call.params.order_by)),
            _ => Err(Refusal::Expression),
        });
        let mut clauses = clauses.collect::<Outcome<Vec<_>>>()?;
        clauses.dedup();
        let [(partition_keys, order)] = &clauses[..] else { return Err(Refusal::Operator) };

        let input = self.node(&window.input, Wanted::default())?;
        let columns = window.input.schema();
        let keys = self.keys(partition_keys.iter().chain(order.iter().map(|key| &key.expr)), columns)?;
        let options = partition_keys.iter().map(|_| SortOptions::new(false, false)).chain(order.iter().map(options_of));

        let planning = PhysicalPlanningContext::default();
        let call = |call: &Expr| {
            let call = bounded_window(call.clone(), WindowResults::Collected);
            create_window_expr(&call, columns, self.state.execution_props(), &planning)
        };
        let calls = window.window_expr.iter().map(call).collect::<Result<_, _>>().map_err(|_| Refusal::Expression)?;

        let cost = input.cost;
        let window = Window {
            input,
            keys,
            options: options.collect(),
            partition_key_count: partition_keys.len(),
            calls,
            input_schema: Arc::clone(columns.inner()),
            schema: Arc::clone(window.schema.inner()),
        };
        Ok(Node::new(window, cost))
    }
}

impl Operator for Window {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let rows = self.input.rows(run)?;
        if rows.num_rows() == 0 {
            return Ok(RecordBatch::new_empty(Arc::clone(&self.schema)));
        }

        let keys = evaluate_all(&self.keys, &rows, run)?;
        let order = UInt32Array::from(RowOrder::of(&keys, &keys, &self.options)?.sorted(rows.num_rows()));
        let sorted = batch(&self.input_schema, taken(&rows, &order)?, order.len())?;

        let partition_keys = &keys[..self.partition_key_count];
        let of_partitions = RowOrder::of(partition_keys, partition_keys, &[])?;
        let mut partitions = Vec::new();
        let mut start = 0;
        for partition in order.values().chunk_by(|first, second| of_partitions.compare(*first, *second).is_eq()) {
            partitions.push(sorted.slice(start, partition.len()));
            start += partition.len();
        }
        run.spend(partitions.len())?;

        let mut columns = sorted.columns().to_vec();
        for call in &self.calls {
            let values = partitions.iter().map(|partition| call.evaluate(partition)).collect::<Result<Vec<_>, _>>()?;
            columns.push(concat(&Vec::from_iter(values.iter().map(AsRef::as_ref)))?);
        }
        batch(&self.schema, columns, sorted.num_rows())
    }
}
