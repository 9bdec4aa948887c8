//! Predicts how the state of each operator grows while records keep arriving: not at all, with the number of keys, or
//! with the number of rows. `EXPLAIN` shows this, so that a user sees before creating a view whether it will fill the
//! disk.
//!
//! Each operator declares its growth for an input that grows with every record. This file limits that by the growth of
//! its real inputs. For example, a join of two tables with keys grows only with their keys.
//!
//! The operators of a materialized view are *nodes*, and each comes after its inputs. A *source* is the node through
//! which the changes of a table enter. `Growth` is ordered from `Bounded` to `WithRows`.

use crate::Growth;
use crate::compile::{Node, NodeOperator};
use crate::operator::Operator;

/// The growth of the state of each node. Neither its state nor its output grows faster than its inputs.
pub(super) fn of_nodes<'a>(nodes: impl Iterator<Item = &'a Node>) -> Vec<Growth> {
    let mut states = Vec::new();
    let mut outputs = Vec::new();
    for node in nodes {
        let (operator, of_inputs): (&dyn Operator, _) = match &node.operator {
            NodeOperator::Source(source) if node.key.is_some() || !source.states().is_empty() => {
                (&**source, Growth::WithKeys)
            }
            NodeOperator::Source(source) => (&**source, Growth::WithRows),
            NodeOperator::Other(operator) => {
                (&**operator, node.inputs.iter().map(|input| outputs[*input]).fold(Growth::Bounded, Growth::max))
            }
        };

        // A node with `closing` deletes the state of each time window that has ended.
        states.push(if node.closing.is_some() { Growth::Bounded } else { operator.growth().min(of_inputs) });
        outputs.push(operator.output_growth().min(of_inputs));
    }
    states
}
