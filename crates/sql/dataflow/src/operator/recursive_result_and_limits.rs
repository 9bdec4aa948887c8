//! Maintains the result of `WITH RECURSIVE`, in a materialized view, and enforces its limits on the iterations and on
//! the size of all rows. A *step* is one update of the view.
//!
//! # The problem
//!
//! A count of the derivations of each row is not enough to know when to remove it. With the edges `a → b`, `b → c` and
//! `c → b`, the rows `b` and `c` derive each other. After `a → b` is deleted, both counts would stay positive, although
//! neither row is reachable from `a`. So this operator also remembers in which iteration each row was derived.
//!
//! # Terms
//!
//! The two terms of the query *produce* rows, each in a numbered iteration. This operator *accepts* a produced row: it
//! adds the row to the result and to the *work table*, from which the recursive term produces the next iteration.
//! `UNION` accepts one copy, in the first iteration that produces the row. `UNION ALL` accepts every copy. An accepted
//! row is *unsupported* if its own iteration no longer produces it.
//!
//! # One step
//!
//! `dataflow/run_recursive_term.rs` calls `next_batch` until it returns nothing. Each call takes the earliest iteration
//! that has work. It retracts the unsupported rows of that iteration, or else accepts its waiting rows.
//!
//! In the example, `b` was accepted in iteration 1, and `c` in iteration 2. Iteration 3 produces `b` again. The
//! deletion leaves `b` unsupported, so it is retracted. That makes `c` unsupported. When `c` is retracted, iteration 3
//! no longer produces `b`, so neither returns.
//!
//! Invariants at the end of a step:
//!
//! - An accepted row is produced in the iteration in which it was accepted. It therefore depends only on earlier
//!   iterations, and the rows of a cycle cannot keep each other in the result.
//! - A row waits to be accepted only if the limit is exceeded. All accepted rows belong to the complete result, so that
//!   result exceeds the limit too, in whatever order the changes have arrived.
//! - While the limit is exceeded, the output has no rows, because that order has decided which rows are accepted.
//!
//! The `Derivations` of a row count the copies that each iteration produces, and those that are `accepted`. Their
//! `excess` is the number of unsupported copies, and `waiting` returns the copies that should be accepted next. A
//! changed row has a *weight*: +1 inserts it, and -1 retracts it. A `Failure` is an error that the view stores with a
//! weight too, so that it can end again.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, UInt32Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{Schema, SchemaRef, UInt32Type};
use datafusion::arrow::error::ArrowError;
use daybook_query::SqlError;
use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;

use super::{Operator, StepContext};
use crate::codec::{RowCodec, batch_of};
use crate::failure::Failures;
use crate::recursion_limit_option::{ROW_BYTES_MAX, ROW_OVERHEAD_BYTES};
use crate::state::{Cache, Copies, Derivations, OperatorState, Sorted, StateError};
use crate::{Arena, DataflowError, Failure, RecursionLimit, ZBatch, varint};

/// The keys in [`Recursive::progress`].
const WAITING: &[u8] = &[0];
const SIZE: &[u8] = &[1];
/// The limit is checked between batches of the work table, so one batch should produce only about this many bytes.
const BATCH_OUTPUT_BYTES: usize = 1024 * 1024;
const BATCH_ROWS_MAX: usize = 4096;
/// A step that has produced less does not fail because other work uses the memory.
const CHECKED_STEP_BYTES_MIN: usize = 2 * BATCH_OUTPUT_BYTES;
const PROGRAM_LIMIT_EXCEEDED: &str = "54000";

/// Its inputs are the non-recursive term and the recursive term. [`Operator::step`] only begins a step, and
/// `dataflow/run_recursive_term.rs` completes it.
pub(crate) struct Recursive {
    pub name: String,
    pub is_distinct: bool,
    pub limit: RecursionLimit,
    /// The nodes from the work table to the end of the recursive term. Each reads the one before it.
    pub path: Vec<usize>,
    pub output: SchemaRef,
    /// Like the recursive term, it has the columns of the output and then the iteration.
    pub work_table: SchemaRef,
    pub codec: RowCodec,
    /// The key is an iteration and a row. With `UNION`, that iteration is always 0.
    pub rows: Cache<Derivations>,
    /// The rows that wait to be accepted, each after its iteration, and the size of all produced rows.
    pub progress: Sorted,
    pub current: CurrentStep,
    pub failures: Failures,
}

/// What exists only during a step.
#[derive(Default)]
pub(crate) struct CurrentStep {
    was_exceeded: bool,
    /// The size of all produced rows, including those of earlier steps.
    size_bytes: i128,
    /// The size of the rows that this step has produced or taken back.
    recorded_bytes: usize,
    /// The accepted rows that have lost a derivation which they need, each after its iteration.
    unsupported: BTreeSet<Vec<u8>>,
    /// How the accepted rows have changed. No weight is zero.
    changes: IndexMap<Box<[u8]>, i64, DefaultHashBuilder>,
    /// The most rows to take for the next batch of the work table.
    batch_rows: usize,
}

/// The operator through which the recursive term reads the accepted rows. It changes only while [`Recursive`] iterates.
pub(crate) struct WorkTable(pub SchemaRef);

/// A change of the work table.
#[derive(Default)]
struct WorkRows {
    rows: Arena,
    iterations: Vec<u32>,
    weights: Vec<i64>,
}

impl Operator for Recursive {
    fn step(&mut self, inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let stored = self.progress.read(SIZE, &[], |mut size| varint::take_signed(&mut size.value))?;
        self.current.size_bytes = stored.unwrap_or(Some(0)).ok_or(DataflowError::Malformed)?;
        self.current.was_exceeded = self.is_exceeded()?;

        // The non-recursive term is iteration 0.
        self.record(inputs[0], |_| 0)?;
        self.record_recursive_term(inputs[1])?;
        Ok(ZBatch::empty(Arc::clone(&self.output)))
    }

    fn as_recursive(&mut self) -> Option<&mut Recursive> {
        Some(self)
    }

    fn failures(&mut self) -> Option<&mut Failures> {
        Some(&mut self.failures)
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.rows, &self.progress]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.rows, &mut self.progress]
    }
}

impl Operator for WorkTable {
    fn step(&mut self, _inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        Ok(ZBatch::empty(Arc::clone(&self.0)))
    }
}

impl Recursive {
    /// Accepts or retracts some rows, and returns the change of the work table. `None` if the step can be finished.
    ///
    /// Earlier iterations come first. A row that gets another derivation in the same iteration is thus never retracted.
    pub fn next_batch(&mut self) -> Result<Option<ZBatch>, DataflowError> {
        let mut batch = WorkRows::default();
        while batch.weights.is_empty() {
            let has_room = self.current.size_bytes <= self.limit.bytes();
            let waiting = self.first_waiting()?.filter(|iteration| has_room && *iteration <= self.limit.iterations);
            let unsupported = self.current.unsupported.first().map(|entry| split(entry).0);

            match waiting.into_iter().chain(unsupported).min() {
                None => return Ok(None),
                Some(iteration) if unsupported == Some(iteration) => self.retract(iteration, &mut batch)?,
                Some(iteration) => self.accept(iteration, &mut batch)?,
            }
        }

        for (row, weight) in batch.rows.iter().zip(&batch.weights) {
            self.current.add_change(row, *weight);
        }
        self.current.batch_rows = self.current.batch_rows.min(batch.weights.len());

        let mut columns = self.codec.decode(batch.rows.iter())?;
        columns.push(Arc::new(UInt32Array::from(batch.iterations)));
        let rows = batch_of(&self.work_table, with_types(&columns, &self.work_table)?, batch.weights.len())?;
        Ok(Some(ZBatch { rows, weights: batch.weights }))
    }

    /// Records a change of the rows that the recursive term produces, and adapts the size of the next batch to it.
    pub fn record_recursive_term(&mut self, change: &ZBatch) -> Result<(), DataflowError> {
        let read_from = change.rows.column(self.output.fields().len()).as_primitive::<UInt32Type>();
        let bytes = self.record(change, |index| read_from.value(index) + 1)?;

        let rows = self.current.batch_rows;
        self.current.batch_rows = (rows * BATCH_OUTPUT_BYTES / bytes.max(1)).min(4 * rows).clamp(1, BATCH_ROWS_MAX);
        Ok(())
    }

    /// Ends the step, and returns the change of the output.
    pub fn finish(&mut self) -> Result<ZBatch, DataflowError> {
        let is_exceeded = self.is_exceeded()?;
        let mut step = std::mem::take(&mut self.current);
        assert!(step.unsupported.is_empty(), "a row without a derivation has stayed in a recursive query");
        if step.size_bytes < 0 || self.rows.has_negative_count()? {
            return Err(DataflowError::NegativeCount { operator: "Recursive" });
        }

        let mut size = Vec::new();
        varint::put_signed(&mut size, step.size_bytes);
        self.progress.put(SIZE, &[], i64::from(step.size_bytes > 0), &size)?;

        // A failure replaces all rows, and they return when it ends.
        if is_exceeded != step.was_exceeded {
            let weight = if is_exceeded { 1 } else { -1 };
            let error = SqlError::new(PROGRAM_LIMIT_EXCEEDED, self.limit.message(&self.name));
            let no_values = batch_of(&Arc::new(Schema::empty()), Vec::new(), 1)?;
            self.failures.0.push(Failure { row: String::new(), ..Failure::new(error, &no_values, weight)? });

            // This lets `add_change` record the changes below. If the limit is exceeded now, they add up to the
            // retraction of the rows that were output before this step.
            step.was_exceeded = false;
            for (key, derivations) in self.rows.all()? {
                step.add_change(split(key).1, -weight * derivations.accepted.count);
            }
        }

        let columns = self.codec.decode(step.changes.keys().map(|row| &**row))?;
        let rows = batch_of(&self.output, columns, step.changes.len())?;
        Ok(ZBatch { rows, weights: step.changes.into_values().collect() })
    }

    /// Counts produced rows, whose iterations `iteration_of` gives by their index. Returns their size in bytes.
    fn record(&mut self, change: &ZBatch, iteration_of: impl Fn(usize) -> u32) -> Result<usize, DataflowError> {
        if change.is_empty() {
            return Ok(0);
        }

        let encoded = self.codec.encode(&with_types(change.rows.columns(), &self.output)?)?;
        let mut bytes = 0;
        for (index, weight) in change.weights.iter().enumerate() {
            let row = encoded.row(index);
            let iteration = iteration_of(index);
            bytes += row.len() + ROW_OVERHEAD_BYTES;
            if self.current.recorded_bytes + bytes >= CHECKED_STEP_BYTES_MIN && !daybook_account::has_spare_memory() {
                return Err(DataflowError::RecursionMemory { name: self.name.clone() });
            }

            self.current.size_bytes += self.limit.cost(row) * i128::from(*weight);
            // A larger row is not stored. Its cost alone exceeds the limit, so the query fails for as long as it is
            // produced.
            if row.len() <= ROW_BYTES_MAX {
                self.update(iteration, row, |derivations| derivations.add(iteration, *weight))?;
            }
        }
        self.current.recorded_bytes += bytes;
        Ok(bytes)
    }

    /// Accepts some rows that wait in `iteration`. A row that was accepted in a later iteration moves to this one.
    fn accept(&mut self, iteration: u32, batch: &mut WorkRows) -> Result<(), StateError> {
        let mut rows = Arena::default();
        self.progress.ascend(WAITING, &[], |entry| {
            let (own_iteration, row) = split(entry.row);
            if own_iteration == iteration {
                rows.push(row);
            }
            own_iteration == iteration && rows.len() < self.current.batch_rows
        })?;

        let is_distinct = self.is_distinct;
        for row in rows.iter() {
            let replaced = self.update(iteration, row, |derivations| {
                let new = derivations.waiting(is_distinct).filter(|copies| copies.iteration == iteration)?;
                Some((std::mem::replace(&mut derivations.accepted, new), new))
            })?;

            let (old, new) = replaced.ok_or(StateError::Malformed)?;
            if old.iteration == iteration {
                batch.push(row, iteration, new.count - old.count);
            } else {
                batch.push(row, iteration, new.count);
                batch.push(row, old.iteration, -old.count);
            }
        }
        Ok(())
    }

    /// Retracts some rows that `iteration` no longer produces. A row that a later iteration produces then waits there.
    fn retract(&mut self, iteration: u32, batch: &mut WorkRows) -> Result<(), StateError> {
        while batch.weights.len() < self.current.batch_rows
            && self.current.unsupported.first().is_some_and(|entry| split(entry).0 == iteration)
            && let Some(entry) = self.current.unsupported.pop_first()
        {
            let row = split(&entry).1;
            let retracted = self.update(iteration, row, |derivations| {
                let count = derivations.excess();
                derivations.accepted.count -= count;
                Copies { iteration: derivations.accepted.iteration, count }
            })?;
            batch.push(row, retracted.iteration, -retracted.count);
        }
        Ok(())
    }

    /// Changes the derivations of a row, and queues the row if it must now be accepted or retracted.
    fn update<R>(
        &mut self,
        iteration: u32,
        row: &[u8],
        change: impl FnOnce(&mut Derivations) -> R,
    ) -> Result<R, StateError> {
        let is_distinct = self.is_distinct;
        let waits_in = |derivations: &Derivations| derivations.waiting(is_distinct).map(|copies| copies.iteration);

        let key = joined(if is_distinct { 0 } else { iteration }, row);
        let (result, before, after) = self.rows.update(&key, |derivations| {
            let before = waits_in(derivations);
            let result = change(derivations);
            if derivations.excess() > 0 {
                self.current.unsupported.insert(joined(derivations.accepted.iteration, row));
            }
            (result, before, waits_in(derivations))
        })?;

        if before != after {
            for (iteration, weight) in before.zip(Some(-1)).into_iter().chain(after.zip(Some(1))) {
                self.progress.add(WAITING, &joined(iteration, row), weight)?;
            }
        }
        Ok(result)
    }

    /// Valid only between steps, when no row that fits the limit is waiting.
    fn is_exceeded(&mut self) -> Result<bool, StateError> {
        Ok(self.current.size_bytes > self.limit.bytes() || self.first_waiting()?.is_some())
    }

    /// The first iteration in which a row waits to be accepted.
    fn first_waiting(&mut self) -> Result<Option<u32>, StateError> {
        let mut first = None;
        self.progress.ascend(WAITING, &[], |entry| {
            first = Some(split(entry.row).0);
            false
        })?;
        Ok(first)
    }
}

impl CurrentStep {
    /// Has no effect if the step began without output, because it then ends with all rows or with none.
    fn add_change(&mut self, row: &[u8], weight: i64) {
        if self.was_exceeded || weight == 0 {
            return;
        }
        match self.changes.get_mut(row) {
            Some(sum) if *sum != -weight => *sum += weight,
            Some(_) => _ = self.changes.swap_remove(row),
            None => _ = self.changes.insert(row.into(), weight),
        }
    }
}

impl WorkRows {
    fn push(&mut self, row: &[u8], iteration: u32, weight: i64) {
        if weight != 0 {
            self.rows.push(row);
            self.iterations.push(iteration);
            self.weights.push(weight);
        }
    }
}

/// Bytes that sort by the iteration first.
fn joined(iteration: u32, row: &[u8]) -> Vec<u8> {
    [&iteration.to_be_bytes(), row].concat()
}

/// The reverse of [`joined`].
fn split(entry: &[u8]) -> (u32, &[u8]) {
    let (iteration, row) = entry.split_first_chunk().expect("the row was stored with an iteration");
    (u32::from_be_bytes(*iteration), row)
}

/// The first columns, with the types of `schema`. The two terms can use different Arrow types for one SQL type.
fn with_types(columns: &[ArrayRef], schema: &Schema) -> Result<Vec<ArrayRef>, ArrowError> {
    columns.iter().zip(schema.fields()).map(|(column, field)| cast(column, field.data_type())).collect()
}
