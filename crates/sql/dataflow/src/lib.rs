//! The incremental operators that keep the result of a query up to date, compiled from DataFusion's logical plans. They
//! process changes: rows with *weights*, where +1 inserts a row and -1 retracts it (Z-sets, the algebra of DBSP).
//! `sql/view` runs them. The design is described in `docs/design/views.md` and `docs/design/time.md`.
//!
//! [`optimize_for_maintenance`] produces a maintainable plan, [`compile()`] turns it into a [`Dataflow`], and
//! [`Dataflow::step`] turns input changes into result changes. After every step, the sum of all result changes equals
//! the batch result over the sum of all inputs. State is stored in [`StateTables`]. [`Dataflow::commit_into`] writes
//! changed state in one atomic batch with the caller's data, so that a restart resumes at exactly that point.
//!
//! Rows are Arrow batches between operators and bytes of Arrow's row format inside state, where equal bytes mean equal rows.
//!
//! Where to look:
//!
//! - From a plan to operators: `optimize`, then `compile`. `compile/unique_keys` finds the keys of a result.
//! - The order of joins: `join_order`.
//! - Running a step: `dataflow`, with its `input`, `batch` and `time`.
//! - A step with too much output: `deferred_input` divides it, and `step_memory` fails it if that is not possible.
//! - The operators: `operator`, one file each. Interval joins are in `operator/join/sorted`, user-defined aggregates in
//!   `operator/aggregate/fold`, and conditions on `now()` in `operator/time_filter`.
//! - Comparisons with a scalar subquery: `compile/scalar_comparison` and `operator/join/scalar_comparison`.
//! - Recursive views: `compile/recursive`, `operator/recursive_result_and_limits`, `dataflow/run_recursive_term` and `recursion_limit_option`.
//! - Rows over which an expression fails: `failure` and `dataflow/failing_rows`.
//! - The rows of the result that such a row affects: `affected_rows`, `affected_counts` and `dataflow/affected_result`.
//! - The current row of a key: `last_rows`. `key_reader` looks up many stored keys.
//! - State: `state` caches and stores it in `state_tables`, and `codec` encodes its rows.
//! - Whether stored state can be used again: `lineage` and `state_layout`.
//! - The processor time of each operator: `work_meter`.
//! - Which state grows: `growth` and `dataflow/state_growth`. `closed_windows` deletes the state of closed windows.

mod affected_counts;
mod affected_rows;
mod arena;
mod batch;
mod batch_plan;
mod closed_windows;
mod codec;
mod compile;
mod dataflow;
mod deferred_input;
mod error;
mod exact_sum;
mod failure;
mod growth;
mod input;
mod join_order;
mod key_reader;
mod last_rows;
mod lineage;
mod operator;
mod optimize;
mod ordered_row;
mod recursion_limit_option;
mod state;
mod state_layout;
mod state_tables;
mod step_memory;
mod time;
pub mod varint;
mod work_meter;

#[cfg(test)]
mod tests;

pub use affected_counts::{AFFECTED_MAX, AffectedCounts, forget_columns, merge_into};
pub use affected_rows::{AffectedRows, Effect};
pub use arena::Arena;
pub use batch::ZBatch;
pub use codec::with_one_zero;
pub use dataflow::{Dataflow, OperatorStatus, compile};
pub use error::{CompileError, DataflowError};
pub use failure::{Failure, Origin, evaluate_rows, row_expressions};
pub use growth::Growth;
pub use input::{Input, KeyedChange, Placeholders, Source, SourceId};
pub use join_order::{InputSample, choose_join_order};
pub use key_reader::KeyReader;
pub use last_rows::{Keys, LastRows, RowChanges};
pub use lineage::type_digest;
pub use optimize::optimize_for_maintenance;
pub use recursion_limit_option::RecursionLimit;
pub use state::{InlineKey, RowVersion};
pub use state_tables::StateTables;
pub use time::Times;
pub use work_meter::{MeasuredWork, MeterReading, ProcessorUse, Work, WorkMeter};
