//! Finds the rows of a view's result that can be wrong because an expression has failed for one row.
//!
//! The values of that row are passed through all later operators, and each keeps those that it can still guarantee. For
//! example, `GROUP BY customer` keeps only the customer. Reads of rows with other values can then succeed.
//!
//! This uses only the values of the row, and no state. A retraction therefore gives the same answer as its insertion.
//!
//! `Dataflow` (in `dataflow.rs`) has the operators of a materialized view in `nodes`, each after its inputs, and `root`
//! gives the result. A `Source` node is where the changes of a table enter. The `place` of a `Failure` has the node at
//! which a row has failed, and its values. `AffectedRows` stands for all rows with certain values in some columns, so
//! its default, without any values, means all rows. Its method `after` gives the affected output rows of an operator,
//! or `None` if there are none.

use std::collections::BTreeSet;

use super::Dataflow;
use crate::compile::NodeOperator;
use crate::{AffectedRows, DataflowError, Failure, SourceId};

/// A row can reach an operator on several paths, such as those of grouping sets. Beyond this many, it affects all rows.
const PATHS_MAX: usize = 64;

impl Dataflow {
    /// The rows of the result that can be wrong or missing because of a failure of this dataflow.
    pub fn affected_by_failure(&self, failure: &Failure) -> Result<Vec<AffectedRows>, DataflowError> {
        let place = &failure.place;
        let node = &self.nodes[place.node].node;
        let NodeOperator::Other(operator) = &node.operator else {
            return self.affected_by_output(place.node, place.values.clone());
        };

        // An `Effect` says which values an operator passes on. The failure is either that of an input row, or of
        // something that the operator has formed itself, such as a pair or a group.
        let effect = place.input.map_or_else(|| operator.effect_of_failure(), |input| operator.effect(input));
        let rows = place.values.after(&effect, &place.schema, &node.schema)?;
        rows.map_or(Ok(Vec::new()), |rows| self.affected_by_output(place.node, rows))
    }

    /// The rows of the result that can be wrong or missing if the `rows` of an input are. These have the columns of its
    /// table.
    pub fn affected_by_input(&self, id: SourceId, rows: &AffectedRows) -> Result<Vec<AffectedRows>, DataflowError> {
        for (at, running) in self.nodes.iter().enumerate() {
            if let NodeOperator::Source(source) = &running.node.operator
                && source.id == id
            {
                let rows = rows.renumbered(|column| source.columns.iter().position(|read| *read == column));
                return self.affected_by_output(at, rows);
            }
        }
        Ok(vec![AffectedRows::default()])
    }

    /// Passes `rows`, which are in the output of the node `first`, through all later nodes to the result.
    fn affected_by_output(&self, first: usize, rows: AffectedRows) -> Result<Vec<AffectedRows>, DataflowError> {
        let mut affected = vec![BTreeSet::new(); self.nodes.len()];
        affected[first].insert(rows);

        for (at, running) in self.nodes.iter().enumerate().skip(first) {
            let node = &running.node;
            let mut output = std::mem::take(&mut affected[at]);
            if let NodeOperator::Other(operator) = &node.operator {
                for (number, &input) in node.inputs.iter().enumerate() {
                    let schema = &self.nodes[input].node.schema;
                    for rows in &affected[input] {
                        output.extend(rows.after(&operator.effect(number), schema, &node.schema)?);
                    }
                }
            }

            // `hides_rows` marks the output of a row policy. The failing row may be one that the policy hides, and the
            // success of a read would then reveal its values. So they are forgotten, and all rows are affected.
            if output.len() > PATHS_MAX || (node.hides_rows && !output.is_empty()) {
                output = BTreeSet::from([AffectedRows::default()]);
            }
            affected[at] = output;
        }
        Ok(affected[self.root].iter().map(AffectedRows::without_long_values).collect())
    }
}
