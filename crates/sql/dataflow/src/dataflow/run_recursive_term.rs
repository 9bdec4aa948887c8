//! Completes a step of `WITH RECURSIVE`: runs the operators of its recursive term until the result no longer changes.
//!
//! The *work table* is the input through which that term reads the rows that the query has found so far. The operators
//! of the term are ordinary nodes of the dataflow. In a step, they first receive the changes of the tables, while the
//! work table stays the same. Here they receive the changes of the work table, while the tables stay the same. Their
//! output goes back to the `Recursive` operator, which decides on the next change of the work table.
//!
//! A *dataflow* is the graph of incremental operators (*nodes*) that maintains a materialized view, and a *step* is one
//! update of it. A `ZBatch` is a batch of inserted and retracted rows, and a `Failure` reports a row over which an
//! expression has failed.

use hashbrown::HashMap;

use super::{RunningNode, failing_rows};
use crate::compile::NodeOperator;
use crate::operator::StepContext;
use crate::{DataflowError, Failure, ZBatch};

/// Completes the step of the last of `nodes` if it is a recursive query, and returns the change of its output.
/// `changes` has the outputs of the other nodes in this step. Their failures are moved to `failures`.
pub(super) fn iterate(
    nodes: &mut [RunningNode],
    changes: &[Option<ZBatch>],
    context: &mut StepContext<'_>,
    failures: &mut Vec<Failure>,
) -> Result<Option<ZBatch>, DataflowError> {
    let Some((last, earlier)) = nodes.split_last_mut() else { return Ok(None) };
    let NodeOperator::Other(operator) = &mut last.node.operator else { return Ok(None) };
    let Some(recursive) = operator.as_recursive() else { return Ok(None) };

    // A node remembers the rows over which its expressions have failed only until it runs again, so take them now.
    failures.extend(failing_rows::collect(earlier, changes, context)?);

    // In the first step of a dataflow, operators also output their result for empty input. They have done that already,
    // and must not repeat it in each iteration.
    let was_first = std::mem::take(&mut context.first);
    context.is_iteration = true;
    let mut changes = vec![None; earlier.len()];
    while let Some(batch) = recursive.next_batch()? {
        // `path` has the indexes of the nodes from the work table to the end of the recursive term.
        let work_table = recursive.path[0];
        earlier[work_table].rows_out += batch.len() as u64;
        changes[work_table] = Some(batch);

        for &at in &recursive.path[1..] {
            let _measured = earlier[at].measure(at);
            let change = earlier[at].step(&changes, &mut HashMap::new(), context)?;
            changes[at] = change.filter(|change| !change.is_empty());
        }
        failures.extend(failing_rows::collect(earlier, &changes, context)?);

        // Input 1 of the operator is the recursive term, and `nothing` has an empty batch for each input.
        let produced = changes[last.node.inputs[1]].as_ref().unwrap_or(&last.nothing[1]);
        last.rows_in += produced.len() as u64;
        recursive.record_recursive_term(produced)?;
    }
    context.first = was_first;
    context.is_iteration = false;

    let change = recursive.finish()?;
    last.rows_out += change.len() as u64;
    Ok(Some(change))
}
