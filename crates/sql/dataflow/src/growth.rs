//! How the state of operators grows over time, for `EXPLAIN`.

use crate::compile::{Node, NodeOperator};
use crate::operator::Operator;

/// How a number of rows grows while records keep arriving at a steady rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    Bounded,
    /// With the number of distinct keys, groups or partitions.
    WithKeys,
    WithRows,
}

impl Growth {
    /// The growth of a limited amount for each value of `keys`.
    pub(crate) fn of_keys<T>(keys: &[T]) -> Self {
        if keys.is_empty() { Self::Bounded } else { Self::WithKeys }
    }

    /// The growth of the state of each node. Neither its state nor its output grows faster than its inputs.
    pub(crate) fn of_states<'a>(nodes: impl Iterator<Item = &'a Node>) -> Vec<Self> {
        let mut states = Vec::new();
        let mut outputs = Vec::new();
        for node in nodes {
            let (operator, of_inputs): (&dyn Operator, _) = match &node.operator {
                NodeOperator::Source(source) if node.key.is_some() || !source.states().is_empty() => {
                    (&**source, Self::WithKeys)
                }
                NodeOperator::Source(source) => (&**source, Self::WithRows),
                NodeOperator::Other(operator) => {
                    (&**operator, node.inputs.iter().map(|input| outputs[*input]).fold(Self::Bounded, Self::max))
                }
            };

            states.push(if node.closing.is_some() { Self::Bounded } else { operator.growth().min(of_inputs) });
            outputs.push(operator.output_growth().min(of_inputs));
        }
        states
    }
}
