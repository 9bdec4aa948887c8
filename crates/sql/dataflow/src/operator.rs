//! Operators: each turns the changes of its inputs into the change of its output, and remembers what it needs for that.

pub(crate) mod aggregate;
pub(crate) mod constant;
pub(crate) mod filter;
pub(crate) mod flat_map;
pub(crate) mod join;
pub(crate) mod not_in;
pub(crate) mod project;
pub(crate) mod recompute;
pub(crate) mod source;
pub(crate) mod top_n;
pub(crate) mod union;

use crate::state::State;
use crate::{DataflowError, ZBatch};

pub(crate) trait Operator: Send {
    /// Returns the change to the output. `first` marks the first step, before which the output is empty.
    fn step(&mut self, inputs: &[&ZBatch], first: bool) -> Result<ZBatch, DataflowError>;

    /// Whether insertions into the inputs can cause a retraction in the output.
    fn retracts(&self) -> bool {
        true
    }

    fn states(&self) -> Vec<&dyn State> {
        Vec::new()
    }

    fn states_mut(&mut self) -> Vec<&mut dyn State> {
        Vec::new()
    }
}
