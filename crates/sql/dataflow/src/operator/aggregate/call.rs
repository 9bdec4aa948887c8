//! The aggregate calls that `operator/aggregate.rs` can update row by row, and what the rows of one step contribute to
//! each. A *step* is one update of a materialized view. Its input is a `ZBatch` of changed rows, each with a *weight*:
//! +1 inserts a copy of the row, and -1 retracts one.
//!
//! A call such as `count`, `sum` or `avg` gets one `Sum` for each changed group, in which each row counts as often as
//! its weight says. A retraction has a negative weight, and so subtracts. A call such as `min` or `count(DISTINCT …)`
//! needs the values themselves, which are stored for each group in an `Extreme`. Rows with a NULL argument, and rows
//! that the call's `FILTER` rejects, get the weight zero.
//!
//! A `Group` is a sorted multiset of encoded values, and a `Cache` keeps one for each group key, in memory over a table
//! on disk. A *fold* is a user-defined aggregate (`fold.rs`).

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use datafusion::arrow::buffer::NullBuffer;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type, UInt64Type};
use datafusion::common::exec_datafusion_err;
use datafusion::physical_expr::PhysicalExpr;
use daybook_value::Numeric;

use super::{FoldCall, Sum};
use crate::codec::{Encoded, RowCodec};
use crate::exact_sum::ExactSum;
use crate::operator::project::{evaluate, evaluate_one};
use crate::state::{Cache, Entry, Group};
use crate::{DataflowError, ZBatch};

pub(crate) struct Call {
    pub kind: Kind,
    pub arguments: Vec<Arc<dyn PhysicalExpr>>,
    pub filter: Option<Arc<dyn PhysicalExpr>>,
}

/// The function that a call computes, with its result type where that varies. Its `Debug` text is hashed into the
/// *lineage*, which identifies the stored state, so it must not change.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Kind {
    Count,
    SumInt,
    SumUnsigned,
    SumDecimal {
        precision: u8,
        scale: i8,
    },
    /// The sum of `numeric` values without a fixed scale.
    SumNumeric,
    SumFloat,
    /// The average of integers, as a float.
    AvgInt,
    AvgDecimal {
        precision: u8,
        scale: i8,
        factor: i128,
    },
    AvgFloat,
    BoolAnd,
    BoolOr,
    /// min or max; `at` is its index among the extremes.
    Extreme {
        at: usize,
        greatest: bool,
    },
    /// A user-defined aggregate; `at` is its index among the folds.
    Fold {
        at: usize,
    },
    /// `approx_percentile`, whose values are already rounded; `at` is its index among the extremes.
    Percentile {
        at: usize,
        fraction: f64,
    },
    /// The number of distinct values; `at` is its index among the extremes.
    CountDistinct {
        at: usize,
    },
}

/// The stored input values of one call, per group.
pub(crate) struct Extreme {
    pub codec: RowCodec,
    pub data_type: DataType,
    pub values: Cache<Group>,
}

impl Extreme {
    pub fn value(&mut self, key: &[u8], greatest: bool) -> Result<Option<Box<[u8]>>, DataflowError> {
        let group = self.values.get(key)?;
        Ok(group.and_then(|group| if greatest { group.last() } else { group.first() }).map(Into::into))
    }

    /// The first value whose position in the order is at least `fraction`.
    pub fn percentile(&mut self, key: &[u8], fraction: f64) -> Result<Option<Box<[u8]>>, DataflowError> {
        let Some(group) = self.values.get(key)? else { return Ok(None) };
        let mut remaining = ((fraction * group.weight() as f64).ceil() as i64).max(1);
        let found = group.iter().find(|(_, tally)| {
            remaining -= tally.weight;
            remaining <= 0
        });
        Ok(found.map(|(value, _)| value.into()))
    }

    pub fn different(&mut self, key: &[u8]) -> Result<usize, DataflowError> {
        Ok(self.values.get(key)?.map_or(0, Entry::rows))
    }
}

/// The values of a step's rows with their weights. A value with weight zero is ignored.
pub(super) struct Values {
    pub rows: Encoded,
    pub counts: Vec<i64>,
}

impl Call {
    /// The rows' contribution to each group's sum. `groups` has the group of each row, numbered below `count`. Empty
    /// for calls without sums.
    pub(super) fn sums(&self, input: &ZBatch, groups: &[u32], count: usize) -> Result<Vec<Sum>, DataflowError> {
        if matches!(
            self.kind,
            Kind::Extreme { .. } | Kind::Percentile { .. } | Kind::Fold { .. } | Kind::CountDistinct { .. }
        ) {
            return Ok(Vec::new());
        }
        let arguments = evaluate(&self.arguments, input)?;
        let counts = self.counts(&arguments, input)?;
        let counts = counts.as_deref().unwrap_or(&input.weights);
        let mut sums = vec![Sum::NONE; count];
        let pairs = groups.iter().map(|group| *group as usize).zip(counts.iter().copied());
        if self.kind == Kind::Count {
            pairs.for_each(|(group, count)| sums[group].count += count);
            return Ok(sums);
        }
        let rows = pairs.enumerate();
        // The loops can read the value of a NULL argument without a test, because its row has the weight zero.
        match self.kind {
            Kind::BoolAnd | Kind::BoolOr => {
                // For these calls, `count` counts the true values, and `integer` the false ones.
                let values = arguments[0].as_boolean();
                for (index, (group, count)) in rows {
                    if values.value(index) {
                        sums[group].count += count;
                    } else {
                        sums[group].integer += i128::from(count);
                    }
                }
            }
            Kind::SumFloat | Kind::AvgFloat => {
                let values = arguments[0].as_primitive::<Float64Type>().values();
                let mut floats = vec![ExactSum::default(); sums.len()];
                for (index, (group, count)) in rows.filter(|(_, (_, count))| *count != 0) {
                    sums[group].count += count;
                    floats[group].add(values[index], count);
                }
                for (sum, float) in sums.iter_mut().zip(floats) {
                    sum.float = Some(Box::new(float));
                }
            }
            Kind::SumNumeric => {
                let values = arguments[0].as_binary::<i64>();
                for (index, (group, count)) in rows.filter(|(_, (_, count))| *count != 0) {
                    let value =
                        Numeric::decode(values.value(index)).map_err(|error| exec_datafusion_err!("{error}"))?;
                    sums[group].numeric.get_or_insert_default().add(&value, count);
                }
            }
            Kind::SumUnsigned => {
                let values = arguments[0].as_primitive::<UInt64Type>().values();
                add(&mut sums, rows, |index| values[index].into());
            }
            Kind::SumDecimal { .. } | Kind::AvgDecimal { .. } => {
                let values = arguments[0].as_primitive::<Decimal128Type>().values();
                add(&mut sums, rows, |index| values[index]);
            }
            Kind::SumInt | Kind::AvgInt => {
                let values = as_int64(&arguments[0])?;
                let values = values.as_primitive::<Int64Type>().values();
                add(&mut sums, rows, |index| values[index].into());
            }
            Kind::Count
            | Kind::Extreme { .. }
            | Kind::Percentile { .. }
            | Kind::Fold { .. }
            | Kind::CountDistinct { .. } => {}
        }
        Ok(sums)
    }

    /// The values of the rows, for calls that keep them.
    pub(super) fn values(
        &self,
        input: &ZBatch,
        extremes: &[Extreme],
        folds: &[FoldCall],
    ) -> Result<Option<Values>, DataflowError> {
        if let Kind::Fold { at } = self.kind {
            let rows = folds[at].codec.encode(&evaluate(&self.arguments, input)?)?;
            return Ok(Some(Values { rows, counts: input.weights.clone() }));
        }

        let (Kind::Extreme { at, .. } | Kind::Percentile { at, .. } | Kind::CountDistinct { at }) = self.kind else {
            return Ok(None);
        };
        let arguments = evaluate(&self.arguments, input)?;
        let counts = self.counts(&arguments, input)?.unwrap_or_else(|| input.weights.clone());
        Ok(Some(Values { rows: extremes[at].codec.encode(&arguments)?, counts }))
    }

    /// The effective weight of each row: zero if an argument is null or the filter rejects it. `None` means that all
    /// weights are unchanged.
    fn counts(&self, arguments: &[ArrayRef], input: &ZBatch) -> Result<Option<Vec<i64>>, DataflowError> {
        let valid = arguments.iter().map(|argument| argument.logical_nulls());
        let mut valid = valid.fold(None, |valid, other| NullBuffer::union(valid.as_ref(), other.as_ref()));
        if let Some(filter) = &self.filter {
            let holds = evaluate_one(filter, input)?;
            let holds: &BooleanArray = holds.as_boolean();
            let values = NullBuffer::new(holds.values().clone());
            let holds = NullBuffer::union(Some(&values), holds.nulls());
            valid = NullBuffer::union(valid.as_ref(), holds.as_ref());
        }
        let count = |(weight, valid): (&i64, bool)| if valid { *weight } else { 0 };
        Ok(valid.map(|valid| input.weights.iter().zip(&valid).map(count).collect()))
    }
}

/// Adds each row multiplied by its count.
fn add(sums: &mut [Sum], rows: impl Iterator<Item = (usize, (usize, i64))>, value: impl Fn(usize) -> i128) {
    for (index, (group, count)) in rows {
        let sum = &mut sums[group];
        sum.count += count;
        sum.add(value(index), count);
    }
}

fn as_int64(values: &ArrayRef) -> Result<ArrayRef, DataflowError> {
    if values.data_type() == &DataType::Int64 {
        return Ok(Arc::clone(values));
    }
    Ok(datafusion::arrow::compute::cast(values, &DataType::Int64)?)
}
