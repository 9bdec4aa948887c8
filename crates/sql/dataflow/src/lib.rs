//! Incremental operators over rows with weights (Z-sets, the algebra of DBSP), planned from DataFusion's logical plans.
//!
//! [`optimize_for_maintenance`] makes a plan that can be kept up to date, [`compile`] makes a [`Dataflow`] of it, and
//! [`Dataflow::step`] turns changes of the inputs into the change of the result: after every step, the sum of all changes so far
//! is what the query gives as a batch over the sum of all inputs so far. State is kept in [`StateTables`]; what a step changed goes
//! out with [`Dataflow::commit_into`], in one atomic batch with whatever its caller adds, so that a restart goes on exactly there.
//!
//! Rows are Arrow batches between operators and bytes of Arrow's row format inside state, where equal bytes mean equal rows.

mod arena;
mod batch;
mod batch_plan;
mod codec;
mod compile;
mod dataflow;
mod error;
mod exact_sum;
mod input;
mod operator;
mod optimize;
mod state;
mod state_tables;
mod varint;

#[cfg(test)]
mod tests;

pub use batch::ZBatch;
pub use dataflow::{Dataflow, OperatorStatus, compile};
pub use error::{CompileError, DataflowError};
pub use input::{Input, KeyedChange, Source, SourceId};
pub use optimize::optimize_for_maintenance;
pub use state_tables::StateTables;
