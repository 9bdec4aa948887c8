//! Lets an operator ask for memory before it produces a large output.
//!
//! Most large outputs are divided among several steps (`deferred_input.rs`). That is not possible for a single huge row
//! or group. Allocating it could end the SQL process with all its views, so the operator announces the size first. If
//! the memory is refused, only this step fails. That depends on the machine and not on the data, so it stalls the view,
//! and is never reported as a failing row.
//!
//! A *step* is one update of a materialized view. A *failing row* is an input row whose error the view stores while it
//! continues with the others. A `ZBatch` has changed rows, each with a *weight* that says how many copies it inserts or
//! retracts.

use datafusion::error::DataFusionError;
use daybook_query::SqlError;
use daybook_text::sqlstate;

use crate::ZBatch;

/// What a row costs in addition to its values, once it is in the state or in the result.
pub(crate) const ROW_BYTES: usize = 64;
/// Rows are combined, encoded and stored, so several copies of them exist at the same time.
const COPIES: usize = 4;

/// Fails unless the step has the memory to produce and to pass on rows of this size.
pub(crate) fn reserve(bytes: usize) -> Result<(), DataFusionError> {
    if daybook_account::reserve_for_step(bytes.saturating_mul(COPIES)) { Ok(()) } else { Err(exhausted()) }
}

/// Fails unless the step has the memory to pass on these rows, which are already produced.
pub(crate) fn reserve_copies<'a>(batches: impl IntoIterator<Item = &'a ZBatch>) -> Result<(), DataFusionError> {
    let bytes_of = |batch: &ZBatch| batch.rows.get_array_memory_size() + batch.len() * ROW_BYTES;
    reserve(batches.into_iter().map(bytes_of).sum::<usize>() / COPIES * (COPIES - 1))
}

/// The size of a row with `bytes` if it is repeated according to its weight.
pub(crate) fn expanded_bytes(bytes: usize, weight: i64) -> usize {
    (bytes + ROW_BYTES).saturating_mul(usize::try_from(weight).unwrap_or(0))
}

pub(crate) fn exhausted() -> DataFusionError {
    let error = SqlError::new(sqlstate::OUT_OF_MEMORY, "a step of the query needs more memory than is available");
    DataFusionError::External(Box::new(error))
}

/// Whether an operator or a function was refused memory.
pub(crate) fn is_exhausted(error: &DataFusionError) -> bool {
    let DataFusionError::External(cause) = error.find_root() else { return false };
    cause.downcast_ref::<SqlError>().is_some_and(|cause| cause.sqlstate == sqlstate::OUT_OF_MEMORY)
}
