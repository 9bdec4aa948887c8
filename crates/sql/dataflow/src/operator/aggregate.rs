//! Maintains `GROUP BY` and `DISTINCT` incrementally, for the aggregate calls from which a row can be retracted.
//!
//! Counts and sums keep totals for each group, and add or subtract each row. `min` and `max` keep all values of a group
//! sorted, so that the next one is known when the extreme is deleted. If the input only appends, they keep just the
//! extreme. Percentiles and distinct counts keep their values in the same way, and user-defined aggregates (*folds*)
//! have their own state, which can include the input rows.
//!
//! A *step* is one update of the view. Its input is changed rows with *weights*: +1 inserts a row, and -1 retracts it.
//! The step first adds up this input for each group. For each changed group, it then retracts the old result row and
//! inserts the new one, unless they are equal.
//!
//! `Operator` (in `operator.rs`) is the interface through which the view runs it. A *codec* encodes rows as bytes, and
//! an `Arena` is a list of byte strings. `groups` has the `Totals` of each group: its number of rows, and a `Sum` for
//! each call. A `Column` collects the output values of one call. A *global* aggregate has no keys. `Growth` tells the
//! user how the state grows with the input. `Effect` says which output rows an input row can change, so that reads of
//! the others succeed if that row fails.

mod call;
mod column;
mod fold;
mod totals;

use std::sync::Arc;

use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;
use hashbrown::HashMap;

use super::project::evaluate;
use super::{Growth, Operator, StepContext};
use crate::arena::Arena;
use crate::codec::{RowCodec, batch_of};
use crate::failure::Failures;
use crate::state::{Cache, Group, OperatorState};
use crate::{DataflowError, Effect, ZBatch};

pub(crate) use call::{Call, Extreme, Kind};
use column::Column;
pub(crate) use fold::FoldCall;
use totals::Sum;
pub(crate) use totals::Totals;

pub(crate) struct Aggregate {
    pub keys: Vec<Arc<dyn PhysicalExpr>>,
    pub key_codec: RowCodec,
    pub calls: Vec<Call>,
    pub output: SchemaRef,
    pub failures: Failures,
    pub groups: Cache<Totals>,
    /// Values of calls that keep them.
    pub extremes: Vec<Extreme>,
    pub folds: Vec<FoldCall>,
    /// Whether the input has no retractions.
    pub append_only: bool,
}

impl Operator for Aggregate {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let first = context.first;
        let changes = Changes::new(self, inputs[0])?;
        let mut columns = self.calls.iter().map(|call| Column::new(&call.kind)).collect::<Vec<_>>();
        let mut keys = Arena::default();
        let mut weights = Vec::new();

        let mut states_before = self.fold_states(&changes)?;
        self.change_folds(&changes)?;
        let mut states_after = self.fold_states(&changes)?;

        for (group, key) in changes.keys.iter().enumerate() {
            let folds = group * self.folds.len()..(group + 1) * self.folds.len();
            let before = self.values_or_failure(key, first, -1, &mut states_before[folds.clone()], &mut columns)?;
            self.change(key, group, &changes)?;
            let after = self.values_or_failure(key, false, 1, &mut states_after[folds], &mut columns)?;
            // The old and the new values were just appended. If they are equal, both are removed again.
            if before && after && columns.iter().all(Column::ends_equal) {
                columns.iter_mut().for_each(|column| column.truncate(weights.len()));
                continue;
            }
            for (there, sign) in [(before, -1), (after, 1)] {
                if there {
                    keys.push(key);
                    weights.push(sign);
                }
            }
        }
        let mut arrays = self.key_codec.decode(keys.iter())?;
        for (column, call) in columns.into_iter().zip(&self.calls) {
            let values = column.finish(&call.kind, &self.extremes)?;
            arrays.push(match call.kind {
                // The result of `approx_distinct` is unsigned.
                Kind::CountDistinct { .. } => cast(&values, self.output.field(arrays.len()).data_type())?,
                _ => values,
            });
        }
        Ok(ZBatch { rows: batch_of(&self.output, arrays, weights.len())?, weights })
    }

    fn row_expressions(&self, _input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        let of_calls = self.calls.iter().flat_map(|call| call.arguments.iter().chain(&call.filter));
        self.keys.iter().chain(of_calls).cloned().collect()
    }

    fn evaluates_first(&self) -> bool {
        true
    }

    fn failures(&mut self) -> Option<&mut Failures> {
        Some(&mut self.failures)
    }

    fn growth(&self) -> Growth {
        let keeps_values = |call: &Call| match call.kind {
            Kind::Extreme { .. } => !self.append_only,
            Kind::CountDistinct { .. } => true,
            _ => false,
        };

        let keeps_rows = self.folds.iter().any(|fold| !fold.follows_versions);
        if keeps_rows || self.calls.iter().any(keeps_values) { Growth::WithRows } else { self.output_growth() }
    }

    fn output_growth(&self) -> Growth {
        Growth::of_keys(&self.keys)
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        let extremes = self.extremes.iter().map(|extreme| &extreme.values as &dyn OperatorState);
        let extremes = extremes.chain(self.folds.iter().map(|fold| &fold.stored as &dyn OperatorState));
        [&self.groups as &dyn OperatorState].into_iter().chain(extremes).collect()
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        let extremes = self.extremes.iter_mut().map(|extreme| &mut extreme.values as &mut dyn OperatorState);
        let extremes = extremes.chain(self.folds.iter_mut().map(|fold| &mut fold.stored as &mut dyn OperatorState));
        [&mut self.groups as &mut dyn OperatorState].into_iter().chain(extremes).collect()
    }

    fn effect(&self, _input: usize) -> Effect {
        Effect::computing(&self.keys)
    }

    fn effect_of_failure(&self) -> Effect {
        Effect::SameColumns
    }
}

impl Aggregate {
    /// For each changed group in turn, the current state of each fold.
    fn fold_states(&mut self, changes: &Changes) -> Result<Vec<String>, DataflowError> {
        let mut states = Vec::with_capacity(changes.keys.len() * self.folds.len());
        for key in changes.keys.iter() {
            for fold in &mut self.folds {
                states.push(fold.state(key)?);
            }
        }
        Ok(states)
    }

    /// Unlike other calls, a fold changes all groups together.
    fn change_folds(&mut self, changes: &Changes) -> Result<(), DataflowError> {
        for (call, values) in self.calls.iter().zip(&changes.values) {
            let (Kind::Fold { at }, Some(values)) = (&call.kind, values) else { continue };
            let mut appended = Vec::new();
            for (group, key) in changes.keys.iter().enumerate() {
                let rows = changes.members(group).map(|index| (values.rows.row(index), values.counts[index]));
                appended.extend(self.folds[*at].change(key, rows)?);
            }
            self.folds[*at].update_states(&appended)?;
        }
        Ok(())
    }

    /// Like [`Self::values`]. A group whose value overflows has no row. It is reported as a *failure*, an error that
    /// the view stores with the weight `sign`. So the error of the old totals (-1) cancels the one that was reported
    /// for them earlier (+1).
    fn values_or_failure(
        &mut self,
        key: &[u8],
        first: bool,
        sign: i64,
        fold_states: &mut [String],
        columns: &mut [Column],
    ) -> Result<bool, DataflowError> {
        let rows = columns.first().map_or(0, Column::len);
        self.values(key, first, fold_states, columns).or_else(|error| {
            columns.iter_mut().for_each(|column| column.truncate(rows));
            self.failures.push_group(error, self.key_codec.decode([key])?, sign).map(|()| false)
        })
    }

    /// Appends a group's current values to the columns. Returns false if the group does not exist. A global aggregate
    /// always has a group, except before the first step. The values of folds are taken out of `fold_states`.
    fn values(
        &mut self,
        key: &[u8],
        first: bool,
        fold_states: &mut [String],
        columns: &mut [Column],
    ) -> Result<bool, DataflowError> {
        let totals = self.groups.get(key)?;
        let always = self.keys.is_empty() && !first;
        if !always && totals.is_none_or(|totals| totals.rows <= 0) {
            return Ok(false);
        }
        for (index, (call, column)) in self.calls.iter().zip(columns).enumerate() {
            let sum = totals.and_then(|totals| totals.sums.get(index));
            match call.kind {
                Kind::Extreme { at, greatest } => column.push_extreme(self.extremes[at].value(key, greatest)?),
                Kind::Percentile { at, fraction } => column.push_extreme(self.extremes[at].percentile(key, fraction)?),
                Kind::CountDistinct { at } => column.push_count(self.extremes[at].different(key)?),
                Kind::Fold { at } => {
                    column.push_extreme(Some(std::mem::take(&mut fold_states[at]).into_bytes().into()))
                }
                _ => column.push(&call.kind, sum.unwrap_or(&Sum::NONE))?,
            }
        }
        Ok(true)
    }

    fn change(&mut self, key: &[u8], group: usize, changes: &Changes) -> Result<(), DataflowError> {
        self.groups.update(key, |totals| {
            totals.rows += changes.rows[group];
            if totals.sums.is_empty() {
                totals.sums = vec![Sum::NONE; changes.sums.len()].into();
            }
            for (sum, change) in totals.sums.iter_mut().zip(&changes.sums) {
                if let Some(change) = change.get(group) {
                    sum.merge(change);
                }
            }
        })?;
        for (call, values) in self.calls.iter().zip(&changes.values) {
            if let (Kind::Extreme { at, .. } | Kind::Percentile { at, .. } | Kind::CountDistinct { at }, Some(values)) =
                (&call.kind, values)
            {
                let counted = changes.members(group).filter(|index| values.counts[*index] != 0);
                let row = |index| values.rows.row(index);
                self.extremes[*at].values.update(key, |kept| match call.kind {
                    Kind::Extreme { greatest, .. } if self.append_only => keep_best(kept, counted.map(row), greatest),
                    _ => counted.for_each(|index| kept.add(row(index), values.counts[index])),
                })?;
            }
        }
        Ok(())
    }
}

/// Replaces the greatest or least value of `kept` if one of `values` is better.
fn keep_best<'a>(kept: &mut Group, values: impl Iterator<Item = &'a [u8]>, greatest: bool) {
    let (best, before) = if greatest { (values.max(), kept.last()) } else { (values.min(), kept.first()) };
    let Some(best) = best else { return };
    if before.is_none_or(|before| if greatest { best > before } else { best < before }) {
        if let Some(before) = before.map(<[u8]>::to_vec) {
            kept.change(&before, |counts| counts.weight = 0);
        }
        kept.add(best, 1);
    }
}

/// The changes of one step, per group.
struct Changes {
    keys: Arena,
    /// Sums of weights.
    rows: Vec<i64>,
    /// By call; empty for those without sums.
    sums: Vec<Vec<Sum>>,
    /// By call, for those that keep values.
    values: Vec<Option<call::Values>>,
    /// If some call keeps values: the first row of each group, and for each row the next one of its group.
    first_member: Vec<Option<u32>>,
    next_member: Vec<Option<u32>>,
}

impl Changes {
    fn new(aggregate: &Aggregate, input: &ZBatch) -> Result<Self, DataflowError> {
        let encoded = aggregate.key_codec.encode(&evaluate(&aggregate.keys, input)?)?;
        let mut found: HashMap<&[u8], u32> = HashMap::new();
        let mut keys = Arena::default();
        let mut of_row: Vec<u32> = Vec::with_capacity(input.len());
        for index in 0..input.len() {
            let key = encoded.row(index);
            of_row.push(*found.entry(key).or_insert_with(|| {
                keys.push(key);
                keys.len() as u32 - 1
            }));
        }
        // A global aggregate has its one group even without input, so that the first step outputs its row.
        if aggregate.keys.is_empty() && keys.is_empty() {
            keys.push(&[]);
        }
        let mut rows = vec![0i64; keys.len()];
        for (group, weight) in of_row.iter().zip(&input.weights) {
            rows[*group as usize] += weight;
        }
        let mut sums = Vec::new();
        let mut values = Vec::new();
        for call in &aggregate.calls {
            sums.push(call.sums(input, &of_row, keys.len())?);
            values.push(call.values(input, &aggregate.extremes, &aggregate.folds)?);
        }
        let mut first_member = Vec::new();
        let mut next_member = Vec::new();
        if values.iter().any(Option::is_some) {
            first_member = vec![None; keys.len()];
            next_member = vec![None; input.len()];
            for (index, group) in of_row.iter().enumerate().rev() {
                next_member[index] = first_member[*group as usize].replace(index as u32);
            }
        }
        Ok(Self { keys, rows, sums, values, first_member, next_member })
    }

    fn members(&self, group: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(self.first_member[group], |index| self.next_member[*index as usize])
            .map(|index| index as usize)
    }
}
