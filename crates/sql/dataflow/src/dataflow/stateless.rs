//! Runs a query without state, such as a filter with computed columns, and reports which input row each result comes
//! from.
//!
//! A sink that converts the records of a topic uses this in place of a view. It needs the record of each result to
//! store its position, and to park a record that fails. Operators without state pass weights through unchanged, so each
//! input row simply gets its number as its weight. (A *weight* normally says how many copies of a row a change inserts
//! or retracts. To *park* a record is to set it aside and continue with the others.)

use datafusion::arrow::array::RecordBatch;

use super::{Dataflow, RunningNode};
use crate::compile::NodeOperator;
use crate::{DataflowError, Input, SourceId, ZBatch};

impl Dataflow {
    /// Whether each row of the result depends on exactly one row of the input.
    pub fn is_stateless(&self) -> bool {
        let maps_rows = |running: &RunningNode| match &running.node.operator {
            NodeOperator::Source(_) => true,
            NodeOperator::Other(operator) => !running.node.inputs.is_empty() && !operator.follows_time(),
        };
        self.nodes
            .iter()
            .all(|running| running.node.finality.is_append_only() && running.states().is_empty() && maps_rows(running))
    }

    /// Whether an operator after the sources keeps state, as an aggregate or a join does.
    pub fn combines_rows(&self) -> bool {
        let mut operators = self.nodes.iter().filter(|running| matches!(running.node.operator, NodeOperator::Other(_)));
        operators.any(|running| !running.states().is_empty())
    }

    /// Runs a stateless query with one source over `rows`, and reports which row has caused each result.
    ///
    /// The weight of each result, and of each failure, is the number of its row in `rows`, from 1. Results are in that
    /// order, and a row that has a failure has no results.
    pub fn map_rows(&mut self, rows: RecordBatch) -> Result<ZBatch, DataflowError> {
        let weights = (1..=rows.num_rows() as i64).collect();
        let output = self.run(vec![(SourceId(0), Input::Changes(ZBatch { rows, weights }))])?;

        let failed: hashbrown::HashSet<i64> = self.failures.iter().map(|failure| failure.weight).collect();
        let mut order: Vec<_> =
            (0..).zip(output.weights.iter().copied()).filter(|(_, row)| !failed.contains(row)).collect();
        order.sort_by_key(|(_, row)| *row);

        let (indices, weights) = order.into_iter().unzip();
        Ok(output.take(indices, weights)?)
    }
}
