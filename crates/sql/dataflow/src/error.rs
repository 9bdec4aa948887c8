//! The errors of this crate: why a query cannot be compiled to a dataflow, and why a step has failed.
//!
//! An expression that fails for one row is not such an error. That row becomes a `Failure` (`failure.rs`), and the step
//! continues.
//!
//! A *dataflow* is the graph of incremental operators (*nodes*) that maintains a materialized view, and a *step* is one
//! update of it. It *commits* by storing the state of its operators. A row of a result is *final* if no later input may
//! retract it.

use datafusion::error::DataFusionError;
use daybook_kv::TablesError;
use thiserror::Error;

/// Why a query cannot be compiled to a dataflow.
#[derive(Debug, Error)]
pub enum CompileError {
    /// `what` is the expression or the part of the query, as SQL where possible.
    #[error("{what} can't be maintained incrementally: {why}")]
    Unsupported { what: String, why: String },
    /// A function whose value depends on more than its arguments.
    #[error(
        "{expression} can't be maintained incrementally: {function}() is {volatility}, its value changes without an input changing"
    )]
    NotDeterministic { expression: String, function: String, volatility: &'static str },
    #[error("{table} can't be maintained: it is not a table over the log")]
    UnknownTable { table: String },
    /// The stored state belongs to another plan and must be rebuilt from the start of the inputs.
    #[error("the stored state has a layout that this version of Daybook does not use for the query")]
    StateOfAnotherPlan,
    #[error("can't plan the query: {0}")]
    Plan(#[from] DataFusionError),
    #[error(transparent)]
    State(#[from] TablesError),
}

impl CompileError {
    pub(crate) fn unsupported(what: impl ToString, why: impl Into<String>) -> Self {
        Self::Unsupported { what: what.to_string(), why: why.into() }
    }
}

/// A failed step. The dataflow in memory is unusable; reopen it from its committed state.
#[derive(Debug, Error)]
pub enum DataflowError {
    /// A computation failed for a reason that is not a [`crate::Failure`] of one row or group.
    #[error("can't compute the query over its new input: {0}")]
    Compute(#[from] DataFusionError),
    #[error(transparent)]
    State(#[from] TablesError),
    #[error("an entry of the stored state is malformed")]
    Malformed,
    #[error("input {source_id} received {given}, expected {wanted}")]
    WrongInput { source_id: usize, given: &'static str, wanted: &'static str },
    /// More copies of a row were retracted than inserted, which is a bug in an operator or in its input.
    #[error("the state of the operator {operator} has a negative number of rows")]
    NegativeCount { operator: &'static str },
    /// A bug in an operator, or in the rules of [`daybook_query::Finality`].
    #[error("the operator {operator} has retracted a row that was final")]
    RetractedFinalRow { operator: &'static str },
    /// The rows of a window over events are final only while each stream arrives in order, which a Kafka producer can break.
    #[error("an event has arrived out of order, and would change a result of OVER that was final")]
    EventOutOfOrder,
    /// Unlike its limit, this depends on the process, so it is not a [`crate::Failure`].
    #[error("recursive query \"{name}\" needs more memory than is available")]
    RecursionMemory { name: String },
    #[error("an earlier step failed; reopen the dataflow from its committed state")]
    Poisoned,
}

impl DataflowError {
    /// Whether `daybook_account::reserve_for_step` has refused the memory for an operator or a function.
    pub fn is_out_of_memory(&self) -> bool {
        matches!(self, Self::Compute(error) if crate::step_memory::is_exhausted(error))
    }
}

impl From<datafusion::arrow::error::ArrowError> for DataflowError {
    fn from(error: datafusion::arrow::error::ArrowError) -> Self {
        Self::Compute(error.into())
    }
}
