//! The trait that all incremental operators implement. Each operator has its own file in `operator/`.
//!
//! The query of a materialized view is compiled to a *dataflow* of operators. In each *step*, which is one update of
//! the view, an operator gets the changes of its inputs as rows with *weights* (+1 inserts a row, and -1 retracts it),
//! and returns the change of its output. It keeps whatever state it needs for that. For example, a filter needs none,
//! and a join keeps the rows of both sides.
//!
//! Only `step` is required. With the other methods, an operator lets the dataflow store and evict its state, take out
//! the rows over which its expressions fail, limit its output, and run it when only the time has advanced.

pub(crate) mod aggregate;
pub(crate) mod constant;
pub(crate) mod filter;
pub(crate) mod flat_map;
pub(crate) mod join;
pub(crate) mod not_in;
pub(crate) mod project;
pub(crate) mod recompute;
pub(crate) mod recursive_result_and_limits;
pub(crate) mod session_windows;
pub(crate) mod source;
pub(crate) mod time_filter;
pub(crate) mod top_n;
pub(crate) mod union;
pub(crate) mod window;

use std::sync::Arc;

use datafusion::physical_expr::PhysicalExpr;

use crate::deferred_input::OutputLimit;
use crate::failure::Failures;
use crate::state::OperatorState;
use crate::{DataflowError, Effect, Growth, Times, ZBatch};

/// What an operator knows about a step, in addition to its inputs.
pub(crate) struct StepContext<'a> {
    /// Whether this is the first step, before which the output is empty.
    pub first: bool,
    /// Whether a recursive query runs the operator again within one step. Its output must then follow only from its input.
    pub is_iteration: bool,
    /// The clock (`now()`) and the watermarks at the end of the step. A *watermark* is the time before which a table
    /// gets no more rows. The inputs of this step can still have rows before its watermarks.
    pub times: &'a Times,
    /// How many bytes the operator should output. It can leave the rest of its input there for a later step.
    pub limit: OutputLimit,
}

pub(crate) trait Operator: Send {
    /// Returns the change to the output.
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError>;

    /// For an operator without state and with one input, about how many bytes a step would add to that input. The dataflow
    /// divides the input if they are too many. An operator with state uses [`StepContext::limit`] itself.
    fn added_bytes(&self, _input: &ZBatch) -> Result<usize, DataflowError> {
        Ok(0)
    }

    /// Whether the operator also needs the steps in which only the times change.
    fn follows_time(&self) -> bool {
        false
    }

    /// The earliest value of the clock at which the output can change without input. `None` if it ignores the clock.
    fn due_us(&self) -> Option<i64> {
        None
    }

    /// Whether the last step has left work that is due at its times.
    fn has_backlog(&self) -> bool {
        self.follows_time() && self.states().into_iter().any(OperatorState::has_backlog)
    }

    /// The expressions that are evaluated over each row of an input. Rows over which one fails are removed from it.
    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        Vec::new()
    }

    /// Whether a step evaluates those expressions before it changes state. They are then checked only if it fails.
    fn evaluates_first(&self) -> bool {
        self.states().is_empty()
    }

    /// Returns the operator if it is a recursive query, whose step the dataflow must complete by iterating.
    fn as_recursive(&mut self) -> Option<&mut recursive_result_and_limits::Recursive> {
        None
    }

    /// The pairs or groups that have failed in this step.
    fn failures(&mut self) -> Option<&mut Failures> {
        None
    }

    /// Which output rows one row of an input can affect. Reads of the other rows succeed while that row fails.
    fn effect(&self, _input: usize) -> Effect {
        Effect::Unknown
    }

    /// Which output rows one of [`Self::failures`] can affect.
    fn effect_of_failure(&self) -> Effect {
        Effect::Unknown
    }

    /// How the state grows if the inputs grow with every record.
    fn growth(&self) -> Growth {
        if self.states().is_empty() { Growth::Bounded } else { Growth::WithRows }
    }

    /// How the number of output rows grows if the inputs grow with every record.
    fn output_growth(&self) -> Growth {
        Growth::WithRows
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        Vec::new()
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        Vec::new()
    }
}
