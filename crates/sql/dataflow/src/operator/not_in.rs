//! The incremental operator for `x NOT IN (SELECT …)`. It differs from an anti join because of SQL's rules for NULL:
//!
//! - If the right side is empty, all left rows qualify.
//! - If it contains a NULL, no row qualifies.
//! - Otherwise a row qualifies if its value is not NULL and has no match.
//!
//! In a materialized view, it gets changed rows with *weights*: +1 inserts a row, and -1 retracts it. The operator
//! stores the left rows by their values, and counts the right ones. While the right side stays in the same case, a
//! change touches only the rows with its value. When the case changes, all left rows are read.
//!
//! `Operator` (in `operator.rs`) is the interface through which the view runs it. A `Side` (in `join.rs`) has the key
//! expression of one input, its stored rows by that key, and the *codecs* that encode both as bytes. A `Group` is a
//! multiset of encoded rows. Where only a count is needed, it has the empty row `&[]` with that count as its weight.
//! The left rows with a NULL value are all stored under the empty key.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;

use super::project::evaluate;
use super::{Operator, StepContext};
use crate::arena::Arena;
use crate::codec::{Encoded, batch_of};
use crate::operator::join::Side;
use crate::state::{Cache, Group, OperatorState};
use crate::{DataflowError, Effect, ZBatch};

pub(crate) struct NotIn {
    /// Rows of the left side whose key is not null.
    pub left: Side,
    pub right: Side,
    /// Rows of the left side whose key is null.
    pub nulls: Cache<Group>,
    /// How many rows the right side has, and how many of them are null.
    pub totals: Cache<Group>,
    pub output: SchemaRef,
}

const ROWS: &[u8] = b"rows";
const NULLS: &[u8] = b"nulls";

/// The case of the right side: it is empty, has a NULL, or has only other values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Values {
    None,
    SomeNull,
    Some,
}

impl Operator for NotIn {
    fn step(&mut self, inputs: &[&ZBatch], _context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let before = self.values()?;
        let left = Keyed::new(&self.left, inputs[0])?;
        let right = Keyed::new(&self.right, inputs[1])?;
        for index in 0..right.input.len() {
            let weight = right.input.weights[index];
            self.totals.update(ROWS, |total| total.add(&[], weight))?;
            if right.nulls[index] {
                self.totals.update(NULLS, |total| total.add(&[], weight))?;
            }
        }
        let after = self.values()?;
        let mut rows = Rows::default();
        if before == after {
            self.apply(&left, &right, after, &mut rows)?;
        } else {
            // Rare case: the first value, the last value or a null was added or removed. Scan all rows of the left
            // side.
            self.visible(before, -1, &mut rows)?;
            // With `SomeNull`, `apply` changes the state and outputs nothing.
            self.apply(&left, &right, Values::SomeNull, &mut rows)?;
            self.visible(after, 1, &mut rows)?;
        }
        let columns = self.left.codec.decode(rows.rows.iter())?;
        let rows = ZBatch { rows: batch_of(&self.output, columns, rows.weights.len())?, weights: rows.weights };
        Ok(rows.consolidate(&self.left.codec)?)
    }

    fn row_expressions(&self, input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        [&self.left, &self.right][input].keys.clone()
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.left.rows, &self.right.rows, &self.nulls, &self.totals]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.left.rows, &mut self.right.rows, &mut self.nulls, &mut self.totals]
    }

    fn effect(&self, input: usize) -> Effect {
        // One NULL on the right side removes all rows.
        if input == 0 { Effect::SameColumns } else { Effect::Unknown }
    }
}

impl NotIn {
    fn values(&mut self) -> Result<Values, DataflowError> {
        if self.totals.get(ROWS)?.is_none_or(|total| total.weight() <= 0) {
            return Ok(Values::None);
        }
        let some_null = self.totals.get(NULLS)?.is_some_and(|total| total.weight() > 0);
        Ok(if some_null { Values::SomeNull } else { Values::Some })
    }

    /// Applies the changes and outputs their effect, assuming that the right side stays in the same case (empty, with
    /// nulls or without).
    fn apply(
        &mut self,
        left: &Keyed<'_>,
        right: &Keyed<'_>,
        values: Values,
        rows: &mut Rows,
    ) -> Result<(), DataflowError> {
        for index in 0..left.input.len() {
            let key = left.keys.row(index);
            let row = left.rows.row(index);
            let weight = left.input.weights[index];
            let visible = match values {
                Values::None => true,
                Values::SomeNull => false,
                Values::Some => !left.nulls[index] && !has_rows(self.right.rows.get(key)?),
            };
            if visible {
                rows.push(row, weight);
            }
            let (state, key) = if left.nulls[index] { (&mut self.nulls, &[][..]) } else { (&mut self.left.rows, key) };
            state.update(key, |group| group.add(row, weight))?;
        }
        for index in (0..right.input.len()).filter(|index| !right.nulls[*index]) {
            let key = right.keys.row(index);
            let (before, after) = self.right.rows.update(key, |group| {
                let before = has_rows(Some(group));
                group.add(&[], right.input.weights[index]);
                (before, has_rows(Some(group)))
            })?;
            if values == Values::Some && before != after {
                let sign = if after { -1 } else { 1 };
                for (row, tally) in self.left.rows.get(key)?.into_iter().flat_map(Group::iter) {
                    rows.push(row, sign * tally.weight);
                }
            }
        }
        Ok(())
    }

    /// Outputs all result rows for the given case of the right side.
    fn visible(&mut self, values: Values, sign: i64, rows: &mut Rows) -> Result<(), DataflowError> {
        if values == Values::SomeNull {
            return Ok(());
        }
        for (key, group) in self.left.rows.all()? {
            if values == Values::None || !has_rows(self.right.rows.get(key)?) {
                group.iter().for_each(|(row, tally)| rows.push(row, sign * tally.weight));
            }
        }
        if values == Values::None {
            let nulls = self.nulls.get(&[])?.into_iter().flat_map(Group::iter);
            nulls.for_each(|(row, tally)| rows.push(row, sign * tally.weight));
        }
        Ok(())
    }
}

fn has_rows(group: Option<&Group>) -> bool {
    group.is_some_and(|group| group.weight() > 0)
}

#[derive(Default)]
struct Rows {
    rows: Arena,
    weights: Vec<i64>,
}

impl Rows {
    fn push(&mut self, row: &[u8], weight: i64) {
        self.rows.push(row);
        self.weights.push(weight);
    }
}

/// The rows of a side that change, with their keys.
struct Keyed<'a> {
    input: &'a ZBatch,
    keys: Encoded,
    rows: Encoded,
    nulls: Vec<bool>,
}

impl<'a> Keyed<'a> {
    fn new(side: &Side, input: &'a ZBatch) -> Result<Self, DataflowError> {
        let keys = evaluate(&side.keys, input)?;
        let nulls = match keys[0].logical_nulls() {
            Some(nulls) => nulls.iter().map(|valid| !valid).collect(),
            None => vec![false; input.len()],
        };
        Ok(Self { input, keys: side.key_codec.encode(&keys)?, rows: side.codec.encode(input.rows.columns())?, nulls })
    }
}
