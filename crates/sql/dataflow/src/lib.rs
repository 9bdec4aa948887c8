//! Incremental operators over rows with weights (Z-sets, the algebra of DBSP), planned from DataFusion's logical plans.
//!
//! [`optimize_for_maintenance`] produces a maintainable plan, [`compile`] turns it into a [`Dataflow`], and
//! [`Dataflow::step`] turns input changes into result changes. After every step, the sum of all result changes equals
//! the batch result over the sum of all inputs. State is stored in [`StateTables`]. [`Dataflow::commit_into`] writes
//! changed state in one atomic batch with the caller's data, so that a restart resumes at exactly that point.
//!
//! Rows are Arrow batches between operators and bytes of Arrow's row format inside state, where equal bytes mean equal rows.

mod arena;
mod batch;
mod batch_plan;
mod closing;
mod codec;
mod compile;
mod dataflow;
mod error;
mod exact_sum;
mod failure;
mod growth;
mod input;
mod last_rows;
mod lineage;
mod operator;
mod optimize;
mod ordered_row;
mod recursion_limit;
mod state;
mod state_layout;
mod state_tables;
mod time;
mod varint;

#[cfg(test)]
mod tests;

pub use arena::Arena;
pub use batch::ZBatch;
pub use codec::with_one_zero;
pub use dataflow::{Dataflow, OperatorStatus, compile};
pub use error::{CompileError, DataflowError};
pub use failure::{Failure, Origin, evaluate_rows, row_expressions};
pub use growth::Growth;
pub use input::{Input, KeyedChange, Source, SourceId};
pub use last_rows::{Keys, LastRows, RowChanges};
pub use lineage::type_digest;
pub use optimize::optimize_for_maintenance;
pub use recursion_limit::RecursionLimit;
pub use state::RowVersion;
pub use state_tables::StateTables;
pub use time::Times;
