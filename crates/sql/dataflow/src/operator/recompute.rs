//! The fallback for aggregates and window functions that cannot be updated row by row, such as a median.
//!
//! It stores all input rows by their key, which is the group or the partition. For each key that a *step* (one update
//! of a materialized view) changes, it runs DataFusion's ordinary operator twice: over the rows before the change,
//! whose result it retracts, and over the rows afterwards, whose result it inserts. Equal rows cancel. This is correct
//! for any deterministic function, but one changed row costs as much as its whole group.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;
use hashbrown::HashMap;

use super::project::evaluate;
use super::{Operator, StepContext};
use crate::affected_rows::column_index;
use crate::batch::{expand, value_bytes};
use crate::batch_plan::SlotPlan;
use crate::codec::RowCodec;
use crate::failure::Failures;
use crate::state::{Cache, Entry, Group, OperatorState};
use crate::{DataflowError, Effect, ZBatch, step_memory};

pub(crate) struct Recompute {
    /// DataFusion's operator. It is planned once, and runs over the rows that it is given.
    pub plan: SlotPlan,
    pub keys: Vec<Arc<dyn PhysicalExpr>>,
    /// What the operator evaluates over each row, other than the keys.
    pub arguments: Vec<Arc<dyn PhysicalExpr>>,
    /// The values that each row of the output collects from all rows of its key, as in `array_agg(x) OVER ()`.
    pub collected: Vec<Arc<dyn PhysicalExpr>>,
    pub key_codec: RowCodec,
    pub input_codec: RowCodec,
    pub input: SchemaRef,
    pub output_codec: RowCodec,
    pub output: SchemaRef,
    pub failures: Failures,
    /// Whether the output begins with the keys. Otherwise it begins with the input columns.
    pub is_aggregate: bool,
    /// Whether empty input produces output, as in a global aggregate.
    pub is_global: bool,
    /// The stored input rows of each key, each with its *weight*, which is its number of copies.
    pub rows: Cache<Group>,
}

impl Recompute {
    /// Runs the operator on the current rows of `keys`. The output gets the weight `sign`, which is -1 to retract it
    /// and +1 to insert it. If the operator fails, the keys are halved until the failing ones are found. Such a key has
    /// no output, and its error is recorded with the same weight, so that a later retraction cancels it.
    fn run(&mut self, keys: &[&[u8]], sign: i64) -> Result<ZBatch, DataflowError> {
        let parts = match (self.run_together(keys, sign), keys) {
            (Err(error), _) if error.is_out_of_memory() => return Err(error),
            (Err(error), [key]) => {
                self.failures.push_group(error, self.key_codec.decode([*key])?, sign)?;
                Vec::new()
            }
            (Err(DataflowError::Compute(_)), [_, _, ..]) => {
                let (first, second) = keys.split_at(keys.len() / 2);
                vec![self.run(first, sign)?, self.run(second, sign)?]
            }
            (result, _) => return result,
        };
        Ok(ZBatch::concat(&self.output, parts)?)
    }

    /// How many of `keys` one step can compute within `bytes_max`, but at least one. `added_bytes` is the size of a new row.
    fn keys_within(
        &mut self,
        keys: &[&[u8]],
        changed: &HashMap<&[u8], Vec<usize>>,
        added_bytes: usize,
        bytes_max: usize,
    ) -> Result<usize, DataflowError> {
        let mut total = 0_usize;
        for (count, key) in keys.iter().enumerate() {
            if total > bytes_max {
                return Ok(count);
            }

            let (rows, bytes) = self.rows.get(key)?.map_or((0, 0), |group| (group.rows(), group.bytes()));
            let added = changed.get(*key).map_or(0, Vec::len);
            let copies = if self.collected.is_empty() { 1 } else { rows + added };
            total = total.saturating_add((bytes + added * added_bytes).saturating_mul(copies));
        }
        Ok(keys.len())
    }

    fn run_together(&mut self, keys: &[&[u8]], sign: i64) -> Result<ZBatch, DataflowError> {
        let mut rows = Vec::new();
        let mut weights = Vec::new();
        let mut bytes = 0_usize;
        let mut pairs = 0_usize;
        for key in keys {
            let Some(group) = self.rows.get(key)? else { continue };
            let sizes = group.iter().map(|(row, tally)| step_memory::expanded_bytes(row.len(), tally.weight));
            bytes = sizes.fold(bytes, usize::saturating_add);
            pairs = pairs.saturating_add((group.weight().unsigned_abs() as usize).saturating_pow(2));
            step_memory::reserve(bytes)?;

            for (row, tally) in group.iter() {
                rows.push(Box::<[u8]>::from(row));
                weights.push(tally.weight);
            }
        }
        if rows.is_empty() && !self.is_global {
            return Ok(ZBatch::empty(Arc::clone(&self.output)));
        }
        let columns = self.input_codec.decode(rows.iter().map(|row| &**row))?;
        let rows = expand(&columns, &weights, &self.input)?;
        for values in &self.collected {
            let values = crate::evaluate_rows(values, &rows)?.0;
            bytes = bytes.saturating_add(pairs.saturating_mul(value_bytes(&values) / rows.num_rows().max(1)));
            step_memory::reserve(bytes)?;
        }

        let part = |rows: RecordBatch| ZBatch { weights: vec![sign; rows.num_rows()], rows };
        let parts = self.plan.run(vec![rows])?.into_iter().map(part).collect();
        Ok(ZBatch::concat(&self.output, parts)?)
    }
}

impl Operator for Recompute {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let first = context.first;
        let input = inputs[0];
        let keys = self.key_codec.encode(&evaluate(&self.keys, input)?)?;
        let encoded = self.input_codec.encode(input.rows.columns())?;
        let mut changed: HashMap<&[u8], Vec<usize>> = HashMap::new();
        for index in 0..input.len() {
            changed.entry(keys.row(index)).or_default().push(index);
        }
        if self.is_global {
            changed.entry(&[]).or_default();
        }
        let mut keys = changed.keys().copied().collect::<Vec<_>>();
        keys.sort_unstable();

        let row_bytes = input.rows.get_array_memory_size() / input.len().max(1);
        let count = self.keys_within(&keys, &changed, row_bytes, context.limit.bytes_max)?;
        // The input rows of the keys that do not fit are returned to the dataflow, which passes them to a later step.
        let deferred = Vec::from_iter(keys.drain(count..).filter_map(|key| changed.remove(key)).flatten());
        context.limit.defer(0, input, &deferred, usize::MAX)?;

        // Before the first step of a view, the output is empty, so there is nothing to retract.
        let before = if first { ZBatch::empty(Arc::clone(&self.output)) } else { self.run(&keys, -1)? };
        for (key, indices) in &changed {
            self.rows.update(key, |group| {
                for index in indices {
                    group.add(encoded.row(*index), input.weights[*index]);
                }
            })?;
        }
        let after = self.run(&keys, 1)?;
        Ok(ZBatch::concat(&self.output, vec![before, after])?.consolidate(&self.output_codec)?)
    }

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        [&self.keys[..], &self.arguments].concat()
    }

    fn failures(&mut self) -> Option<&mut Failures> {
        Some(&mut self.failures)
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.rows]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.rows]
    }

    /// Says which output rows can be wrong if an expression has failed for an input row: those with its key.
    fn effect(&self, _input: usize) -> Effect {
        if self.is_aggregate { Effect::computing(&self.keys) } else { Effect::within_partition(&self.keys) }
    }

    fn effect_of_failure(&self) -> Effect {
        if self.is_aggregate {
            return Effect::SameColumns;
        }
        Effect::copying(self.keys.iter().enumerate().filter_map(|(number, key)| Some((column_index(key)?, number))))
    }
}
