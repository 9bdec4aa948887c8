//! The incremental operator for a comparison with a scalar subquery, as in `amount > (SELECT avg(amount) FROM orders)`.
//! The planner makes a join of that, whose one side is only compared with the other. A row of the subquery is called a
//! *scalar* here. As in all operators of a view, rows arrive with *weights*: +1 inserts a row, and -1 retracts it.
//!
//! Each new order changes the average. A plain join would then retract every order with the old average, and insert it
//! with the new one. This operator outputs each order with the *result* of the comparison instead of the average. That
//! result changes only for the orders between the two averages, and the orders are stored by their amount to find them.
//!
//! The *value* is the operand that is computed from a row, here `amount`. A *limit* is an operand that is computed from the
//! scalar. Several comparisons can share the value. If the join has keys, each key has its own rows and its own scalar.
//!
//! An operand can fail, although the query might never evaluate it for that pair. Such a pair is *undecided*. It is output
//! with the columns of its scalar, and a later operator evaluates the comparison as it was written.
//!
//! Invariant: the output has one row for each row of the plain join. That also holds while a key has several scalars.
//!
//! A `Side` (in `operator/join.rs`) has the keys and the stored rows of one input. `Sorted` keeps the rows of each key
//! in byte order, and a `Group` is a multiset of rows. `Change` has the encoded keys and rows of one input, and their
//! `order`, insertions first. A row with a NULL key usually cannot match (`can_match`). A *codec* encodes rows as
//! bytes, and an `Arena` is a list of byte strings. If the output of one update (*step*) exceeds its `OutputLimit`, the
//! remaining input is *deferred* to later steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, RecordBatch, new_null_array};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::Operator as Comparison;
use datafusion::physical_expr::PhysicalExpr;
use indexmap::IndexMap;

use super::output::{BATCH_BYTES, PIECE_ROWS, reserve_batch};
use super::{Change, Side, SideOutput};
use crate::affected_rows::column_index;
use crate::codec::{Encoded, RowCodec, batch_of};
use crate::deferred_input::OutputLimit;
use crate::operator::{Operator, StepContext};
use crate::state::{Group, OperatorState, Sorted};
use crate::step_memory::ROW_BYTES;
use crate::{Arena, DataflowError, Effect, ZBatch, evaluate_rows, ordered_row, varint};

/// The numbers of the inputs.
const ROWS: usize = 0;
const SCALARS: usize = 1;
/// Changed scalars are processed together, so that their effects cancel. The work grows with the square of their number.
const SCALARS_TOGETHER_MAX: usize = 16;

pub(crate) struct ScalarComparison {
    /// Each is stored as an [`ordered_row`], whose sort key is its value.
    pub rows: Side<Sorted>,
    /// Each is stored as its limits with their lengths, followed by its columns.
    pub scalars: Side,
    pub null_equals_null: bool,
    pub comparisons: Comparisons,
    /// The columns of a row, those of a scalar, whether the pair is decided, and the result of each comparison.
    pub output: SchemaRef,
}

/// Compares a value with the limits of a scalar, in their encoded forms.
pub(crate) struct Comparisons {
    value: Arc<dyn PhysicalExpr>,
    limits: Vec<(Comparison, Arc<dyn PhysicalExpr>)>,
    /// The columns of a scalar. All are nullable.
    scalar_schema: SchemaRef,
    /// Encodes whether an operand has failed, and then the operand.
    codec: RowCodec,
    /// The lowest and the highest encoded operand.
    null: Vec<u8>,
    failed: Vec<u8>,
    /// The encoded columns of a scalar that has only NULLs.
    null_columns: Vec<u8>,
    /// The stored form of that scalar. In an outer join (`SideOutput::Extended`), it replaces a missing one.
    padding: Vec<u8>,
}

/// What the output says about a pair of a row and a scalar.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Outcome<'a> {
    Decided(Vec<Option<bool>>),
    /// With the encoded columns of the scalar.
    Undecided(&'a [u8]),
}

/// The pairs of one step.
#[derive(Default)]
struct Pairs {
    rows: Arena,
    scalars: Arena,
    is_decided: Vec<bool>,
    /// The results of all comparisons for the first pair, then those for the second one, and so on.
    results: Vec<Option<bool>>,
    weights: Vec<i64>,
    bytes: usize,
    reserved_bytes: usize,
}

impl Operator for ScalarComparison {
    fn step(&mut self, inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        // In this order, a new row is compared only with the new scalar.
        let mut pairs = Pairs::default();
        if !inputs[SCALARS].is_empty() {
            self.change_scalars(inputs[SCALARS], &mut context.limit, &mut pairs)?;
        }
        if !inputs[ROWS].is_empty() {
            self.change_rows(inputs[ROWS], &mut context.limit, &mut pairs)?;
        }

        let mut columns = self.rows.codec.decode(pairs.rows.iter())?;
        columns.extend(self.scalars.codec.decode(pairs.scalars.iter())?);
        columns.push(Arc::new(BooleanArray::from(pairs.is_decided)));
        let count = self.comparisons.limits.len();
        for comparison in 0..count {
            columns.push(Arc::new(BooleanArray::from_iter(pairs.results.iter().skip(comparison).step_by(count))));
        }
        Ok(ZBatch { rows: batch_of(&self.output, columns, pairs.weights.len())?, weights: pairs.weights })
    }

    fn row_expressions(&self, input: usize) -> Vec<Arc<dyn PhysicalExpr>> {
        [&self.rows.keys, &self.scalars.keys][input].clone()
    }

    fn effect(&self, input: usize) -> Effect {
        if input == ROWS {
            return Effect::SameColumns;
        }
        let keys = self.rows.keys.iter().zip(self.scalars.keys.iter().cloned());
        Effect::Columns(keys.filter_map(|(of_row, of_scalar)| Some((column_index(of_row)?, of_scalar))).collect())
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.rows.rows, &self.scalars.rows]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.rows.rows, &mut self.scalars.rows]
    }
}

impl ScalarComparison {
    /// Applies the changes of the rows while the scalars stay fixed.
    fn change_rows(&mut self, input: &ZBatch, limit: &mut OutputLimit, pairs: &mut Pairs) -> Result<(), DataflowError> {
        let comparisons = &self.comparisons;
        let change = Change::new(input, &self.rows, self.null_equals_null)?;
        let values = comparisons.operands(&comparisons.value, &input.rows)?;

        let bytes_max = pairs.bytes.saturating_add(limit.bytes_max);
        for (done, &index) in change.order.iter().enumerate() {
            if pairs.bytes > bytes_max {
                return limit.defer(ROWS, input, &change.order[done..], PIECE_ROWS);
            }

            let row = change.row(index);
            let value = values.row(index);
            let weight = input.weights[index];
            let mut scalars = None;
            if change.can_match(index) {
                let key = change.keys.row(index);
                self.rows.rows.add(key, &ordered_row::encode_one(value, row), weight)?;
                scalars = self.scalars.rows.get(key)?.filter(|scalars| scalars.weight() > 0);
            }

            for (scalar, counts) in scalars.into_iter().flat_map(Group::iter) {
                pairs.push(row, &comparisons.outcome(value, scalar)?, weight * counts.weight, comparisons)?;
            }
            if scalars.is_none() && self.rows.keep == SideOutput::Extended {
                pairs.push(row, &comparisons.outcome(value, &comparisons.padding)?, weight, comparisons)?;
            }
        }
        Ok(())
    }

    /// Applies the changes of the scalars while the rows stay fixed.
    fn change_scalars(
        &mut self,
        input: &ZBatch,
        limit: &mut OutputLimit,
        pairs: &mut Pairs,
    ) -> Result<(), DataflowError> {
        let change = Change::new(input, &self.scalars, self.null_equals_null)?;
        let stored = self.comparisons.stored_scalars(&input.rows, &self.scalars.codec)?;

        let mut by_key = IndexMap::<&[u8], Vec<usize>>::new();
        for &index in change.order.iter().filter(|index| change.can_match(**index)) {
            by_key.entry(change.keys.row(index)).or_default().push(index);
        }

        let mut deferred = Vec::new();
        for indices in by_key.values().flat_map(|indices| indices.chunks(SCALARS_TOGETHER_MAX)) {
            if pairs.bytes > limit.bytes_max {
                deferred.extend_from_slice(indices);
                continue;
            }
            let changed = Vec::from_iter(indices.iter().map(|index| (stored.get(*index), input.weights[*index])));
            self.change_key(change.keys.row(indices[0]), &changed, pairs)?;
        }
        limit.defer(SCALARS, input, &deferred, PIECE_ROWS)
    }

    /// Stores the `changed` scalars of one key, and outputs the rows whose outcome they change.
    fn change_key(&mut self, key: &[u8], changed: &[(&[u8], i64)], pairs: &mut Pairs) -> Result<(), DataflowError> {
        let comparisons = &self.comparisons;
        // `padding_weight` is +1 if the key has lost its last scalar, and -1 if it has got its first.
        let padding_weight = self.scalars.rows.update(key, |scalars| {
            let was_missing = scalars.weight() <= 0;
            changed.iter().for_each(|(scalar, weight)| scalars.add(scalar, *weight));
            i64::from(scalars.weight() <= 0) - i64::from(was_missing)
        })?;
        let mut changed = changed.to_vec();
        if self.rows.keep == SideOutput::Extended && padding_weight != 0 {
            changed.push((&comparisons.padding, padding_weight));
        }

        // All rows of a range have the same outcomes. If the old and the new scalar give the same one, their weights
        // cancel, and the rows of that range are not read.
        for range in comparisons.ranges(&changed)? {
            let mut outcomes = BTreeMap::<Outcome<'_>, i64>::new();
            for (scalar, weight) in &changed {
                *outcomes.entry(comparisons.outcome(&range.example, scalar)?).or_default() += weight;
            }
            outcomes.retain(|_, weight| *weight != 0);
            if outcomes.is_empty() {
                continue;
            }

            let mut pushed = Ok(());
            self.rows.rows.ascend(key, &range.from, |stored| {
                if *stored.row >= *range.end {
                    return false;
                }
                let row = ordered_row::columns(stored.row);
                pushed = outcomes
                    .iter()
                    .try_for_each(|(outcome, weight)| pairs.push(row, outcome, stored.weight * weight, comparisons));
                pushed.is_ok()
            })?;
            pushed?;
        }
        Ok(())
    }
}

/// The stored rows in `from..end`. Their values compare alike with each of some limits.
struct ValueRange {
    from: Vec<u8>,
    end: Vec<u8>,
    /// Bytes that compare with those limits as these values do.
    example: Vec<u8>,
}

impl Comparisons {
    /// Each limit has the operator with which the value is compared with it. All operands have `data_type`, whose encoded
    /// values must sort as they compare. `scalar_codec` encodes the nullable columns `scalar_schema`.
    pub fn new(
        value: Arc<dyn PhysicalExpr>,
        limits: Vec<(Comparison, Arc<dyn PhysicalExpr>)>,
        data_type: &DataType,
        scalar_schema: SchemaRef,
        scalar_codec: &RowCodec,
    ) -> Result<Self, DataFusionError> {
        let codec = RowCodec::new([DataType::Boolean, data_type.clone()])?.with_keys(2);
        let ends = codec.encode(&[Arc::new(BooleanArray::from(vec![false, true])), new_null_array(data_type, 2)])?;
        let nulls = scalar_schema.fields().iter().map(|field| new_null_array(field.data_type(), 1));
        let null_scalar = batch_of(&scalar_schema, nulls.collect(), 1)?;

        let mut comparisons = Self {
            value,
            limits,
            scalar_schema,
            codec,
            null: ends.row(0).to_vec(),
            failed: ends.row(1).to_vec(),
            null_columns: scalar_codec.encode(null_scalar.columns())?.row(0).to_vec(),
            padding: Vec::new(),
        };
        comparisons.padding = comparisons.stored_scalars(&null_scalar, scalar_codec)?.get(0).to_vec();
        Ok(comparisons)
    }

    fn stored_scalars(&self, scalars: &RecordBatch, codec: &RowCodec) -> Result<Arena, DataFusionError> {
        let scalars = batch_of(&self.scalar_schema, scalars.columns().to_vec(), scalars.num_rows())?;
        let limits = self.limits.iter().map(|(_, limit)| self.operands(limit, &scalars));
        let limits = limits.collect::<Result<Vec<_>, _>>()?;
        let columns = codec.encode(scalars.columns())?;

        let mut stored = Arena::default();
        for index in 0..scalars.num_rows() {
            let mut own_limits = Vec::new();
            limits.iter().for_each(|limit| varint::put_bytes(&mut own_limits, limit.row(index)));
            stored.push_parts(&[&own_limits, columns.row(index)]);
        }
        Ok(stored)
    }

    /// Evaluates and encodes an operand for each row.
    fn operands(&self, operand: &Arc<dyn PhysicalExpr>, rows: &RecordBatch) -> Result<Encoded, DataFusionError> {
        let (values, failed) = evaluate_rows(operand, rows)?;
        let mut has_failed = vec![false; rows.num_rows()];
        failed.iter().for_each(|(index, _)| has_failed[*index] = true);

        let has_failed: ArrayRef = Arc::new(BooleanArray::from(has_failed));
        Ok(self.codec.encode(&[has_failed, values])?)
    }

    /// The limits and the encoded columns of a stored scalar.
    fn split<'a>(&self, mut scalar: &'a [u8]) -> Result<(Vec<&'a [u8]>, &'a [u8]), DataflowError> {
        let limits: Option<Vec<_>> = self.limits.iter().map(|_| varint::take_bytes(&mut scalar)).collect();
        Ok((limits.ok_or(DataflowError::Malformed)?, scalar))
    }

    fn outcome<'a>(&self, value: &[u8], scalar: &'a [u8]) -> Result<Outcome<'a>, DataflowError> {
        let (limits, columns) = self.split(scalar)?;
        if value == self.failed || limits.contains(&&self.failed[..]) {
            return Ok(Outcome::Undecided(columns));
        }

        let results = self.limits.iter().zip(limits).map(|((comparison, _), limit)| match comparison {
            Comparison::IsDistinctFrom => Some(value != limit),
            Comparison::IsNotDistinctFrom => Some(value == limit),
            _ if value == self.null || limit == self.null => None,
            Comparison::Eq => Some(value == limit),
            Comparison::NotEq => Some(value != limit),
            Comparison::Lt => Some(value < limit),
            Comparison::LtEq => Some(value <= limit),
            Comparison::Gt => Some(value > limit),
            Comparison::GtEq => Some(value >= limit),
            other => unreachable!("{other} is not a comparison"),
        });
        Ok(Outcome::Decided(results.collect()))
    }

    /// Divides all values at the limits of `scalars`. Each limit is a range, and so are the values between two limits.
    ///
    /// No encoded operand is a prefix of another. So a stored row compares with any other operand as its value does.
    fn ranges(&self, scalars: &[(&[u8], i64)]) -> Result<Vec<ValueRange>, DataflowError> {
        let mut points = BTreeSet::from([&self.null[..], &self.failed[..]]);
        for (scalar, _) in scalars {
            points.extend(self.split(scalar)?.0);
        }

        let equal = points.iter().map(|point| ValueRange {
            from: point.to_vec(),
            end: after_prefix(point),
            example: point.to_vec(),
        });
        let between = points.iter().zip(points.iter().skip(1)).map(|(point, next)| ValueRange {
            from: after_prefix(point),
            end: next.to_vec(),
            example: [*point, &[0][..]].concat(),
        });
        Ok(equal.chain(between).collect())
    }
}

impl Pairs {
    fn push(
        &mut self,
        row: &[u8],
        outcome: &Outcome<'_>,
        weight: i64,
        comparisons: &Comparisons,
    ) -> Result<(), DataflowError> {
        let scalar = match outcome {
            Outcome::Decided(results) => {
                self.results.extend_from_slice(results);
                &comparisons.null_columns[..]
            }
            Outcome::Undecided(columns) => {
                self.results.extend(comparisons.limits.iter().map(|_| None));
                *columns
            }
        };
        self.rows.push(row);
        self.scalars.push(scalar);
        self.is_decided.push(matches!(outcome, Outcome::Decided(_)));
        self.weights.push(weight);

        self.bytes += row.len() + scalar.len() + ROW_BYTES;
        if self.bytes - self.reserved_bytes >= BATCH_BYTES {
            reserve_batch(self.bytes - self.reserved_bytes)?;
            self.reserved_bytes = self.bytes;
        }
        Ok(())
    }
}

/// The lowest bytes that sort after all that begin with an encoded `operand`.
fn after_prefix(operand: &[u8]) -> Vec<u8> {
    let last = operand.iter().rposition(|byte| *byte < u8::MAX).expect("an operand begins with an encoded boolean");
    [&operand[..last], &[operand[last] + 1][..]].concat()
}
