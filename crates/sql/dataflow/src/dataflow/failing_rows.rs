//! Lets a dataflow continue when an expression fails for some rows, as in a division by zero.
//!
//! Each operator declares the expressions that it evaluates. `step` finds the input rows over which one fails, and runs
//! the operator with the others. `collect` then turns those rows into `Failure`s, with their weights, so that the
//! retraction of a row cancels its error.
//!
//! To tell the user which record has caused an error, `origins` traces the row back to its source. That is possible as
//! far as the operators before it have no state.
//!
//! A *dataflow* is the graph of incremental operators (*nodes*) that maintains a materialized view, and a *step* is one
//! update of it. Changes are rows with *weights*: +1 inserts a row, and -1 retracts it. A *source* is a node through
//! which the changes of a table enter. Its `unfit_rows` are those with a value that does not fit its column.

use std::collections::BTreeMap;

use daybook_query::SqlError;

use super::RunningNode;
use crate::compile::NodeOperator;
use crate::lineage::Digest;
use crate::operator::{Operator, StepContext};
use crate::{DataflowError, Failure, Origin, SourceId, ZBatch, evaluate_rows};

/// For each input of an operator, the errors of its rows by index. Can be empty if there are none.
pub(super) type FailedRows = Vec<BTreeMap<usize, SqlError>>;

type Origins = Vec<Option<(SourceId, Origin)>>;

/// Steps `operator` with the rows over which its expressions do not fail.
pub(super) fn step(
    operator: &mut dyn Operator,
    inputs: &[&ZBatch],
    context: &mut StepContext<'_>,
) -> Result<(ZBatch, FailedRows), DataflowError> {
    // An operator that `evaluates_first` fails before it changes any state. It can therefore simply try the step, and
    // the rows are examined only after an error. For other operators, they are examined beforehand.
    let error = match operator.evaluates_first().then(|| operator.step(inputs, context)) {
        Some(Ok(change)) => return Ok((change, Vec::new())),
        // This can happen after the state has changed, so the step must not be repeated.
        Some(Err(error)) if error.is_out_of_memory() => return Err(error),
        attempt => attempt.and_then(Result::err),
    };

    let mut failed = vec![BTreeMap::new(); inputs.len()];
    for (number, input) in inputs.iter().enumerate().filter(|(_, input)| !input.is_empty()) {
        // The first expression that fails gives the error.
        for expression in operator.row_expressions(number).iter().rev() {
            failed[number].extend(evaluate_rows(expression, &input.rows)?.1);
        }
    }
    if failed.iter().all(BTreeMap::is_empty) {
        return Ok((error.map_or_else(|| operator.step(inputs, context), Err)?, Vec::new()));
    }

    let remaining = inputs.iter().zip(&failed).map(|(input, failed)| {
        let kept = (0..input.len()).filter(|index| !failed.contains_key(index));
        let (indices, weights) = kept.map(|index| (index as u32, input.weights[index])).unzip();
        input.take(indices, weights)
    });
    let remaining = remaining.collect::<Result<Vec<_>, _>>()?;
    Ok((operator.step(&Vec::from_iter(&remaining), context)?, failed))
}

/// Takes the failures of the step in which the nodes had the outputs `changes`.
pub(super) fn collect(
    nodes: &mut [RunningNode],
    changes: &[Option<ZBatch>],
    context: &mut StepContext<'_>,
) -> Result<Vec<Failure>, DataflowError> {
    let mut all = Vec::new();
    for at in 0..nodes.len() {
        let mut failures = match &mut nodes[at].node.operator {
            NodeOperator::Source(source) => std::mem::take(&mut source.unfit_rows),
            NodeOperator::Other(operator) => {
                operator.failures().map(|failures| std::mem::take(&mut failures.0)).unwrap_or_default()
            }
        };

        for (number, failed) in std::mem::take(&mut nodes[at].failed_rows).into_iter().enumerate() {
            let input = nodes[at].node.inputs[number];
            // `resumed` is input that the operator had deferred in an earlier step. It takes the place of the change.
            let resumed = nodes[at].resumed.clone().map(|piece| piece.rows);
            let change = resumed.as_ref().or(changes[input].as_ref());
            let Some(change) = change.filter(|_| !failed.is_empty()) else { continue };
            let origins = origins(nodes, input, changes, context)?;
            // An append-only input never retracts the row, so nothing can cancel this failure.
            let is_permanent = nodes[input].node.finality.is_append_only();

            for (index, error) in failed {
                let mut failure = Failure::new(error, &change.rows.slice(index, 1), change.weights[index])?;
                failure.place.input = Some(number);
                failures.push(Failure { origin: origins.get(index).copied().flatten(), is_permanent, ..failure });
            }
        }

        for mut failure in failures {
            failure.place.node = at;
            // The id must be equal for a row and its retraction, also after a restart. So it hashes the row, and the
            // lineage that identifies the operator. It includes the key of the record, because rows with different keys
            // can be equal in the columns that the query reads.
            let key = if let Some((_, Origin::Key { hash, .. })) = failure.origin { hash } else { 0 };
            let lineage = &nodes[at].node.lineage;
            let parts = [lineage.rows, Digest(failure.id), Digest(key.into())];
            let id = Digest::new("failure", lineage.columns.iter().copied().chain(parts)).0;
            all.push(Failure { id, ..failure });
        }
    }
    Ok(all)
}

/// The origin of each row that node `at` has output, or nothing if they are unknown.
///
/// An operator without state passes weights through. It runs again with numbers as weights, so that steps without
/// failures need not track anything.
fn origins(
    nodes: &mut [RunningNode],
    at: usize,
    changes: &[Option<ZBatch>],
    context: &mut StepContext<'_>,
) -> Result<Origins, DataflowError> {
    let Some(change) = &changes[at] else { return Ok(Vec::new()) };
    if let NodeOperator::Source(source) = &nodes[at].node.operator {
        let origin = |index| source.origins.get(index).copied().unwrap_or(Origin::Row(index));
        return Ok((0..change.len()).map(|index| Some((source.id, origin(index)))).collect());
    }
    if !nodes[at].states().is_empty() || nodes[at].resumed.is_some() {
        return Ok(Vec::new());
    }

    // No row has the weight 0.
    let mut known = vec![None];
    let mut numbered = Vec::new();
    for (number, input) in nodes[at].node.inputs.clone().into_iter().enumerate() {
        let rows = changes[input].as_ref().unwrap_or(&nodes[at].nothing[number]).rows.clone();
        let numbers = known.len()..known.len() + rows.num_rows();
        known.extend(origins(nodes, input, changes, context)?);
        known.resize(numbers.end, None);
        numbered.push(ZBatch { rows, weights: numbers.map(|number| number as i64).collect() });
    }

    let NodeOperator::Other(operator) = &mut nodes[at].node.operator else { return Ok(Vec::new()) };
    let (output, _) = step(&mut **operator, &Vec::from_iter(&numbered), context)?;
    // The node above a row policy cancels rows with opposite weights. The indexes then no longer correspond.
    if output.len() != change.len() {
        return Ok(Vec::new());
    }
    Ok(output.weights.iter().map(|number| *known.get(*number as usize)?).collect())
}
