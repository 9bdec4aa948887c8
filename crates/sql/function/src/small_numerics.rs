//! A fast path for arithmetic and casts on a column of `numeric` values, if the digits of all of them fit in 128 bits.
//! The general type, `Numeric`, allocates memory for each value.
//!
//! Arithmetic and casts try this form first. If one value or one result does not fit, or is an error, they compute the
//! whole batch again with `Numeric`.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, AsArray, BinaryViewArray, LargeBinaryArray, PrimitiveArray,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer, ScalarBuffer};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Int64Type};
use daybook_value::{NUMERIC, PACKED_NUMERIC, SmallNumeric, pack_numerics};

/// The size of an encoded price.
const USUAL_BYTES: usize = 14;

pub(crate) struct SmallNumerics {
    /// A NULL has any value here. A constant has one value for all rows.
    values: Values,
    nulls: Option<NullBuffer>,
}

enum Values {
    Decoded(Vec<SmallNumeric>),
    Views(ScalarBuffer<u128>),
}

/// The number and the type of the results, which is `NUMERIC` or `PACKED_NUMERIC`.
#[derive(Clone, Copy)]
pub(crate) struct Results<'a> {
    pub rows: usize,
    pub data_type: &'a DataType,
}

impl SmallNumerics {
    /// Reads integers or exact numbers. Returns `None` for another type, and if a number is not small.
    pub fn of(column: &ArrayRef) -> Option<Self> {
        let nulls = column.nulls().filter(|nulls| nulls.null_count() > 0).cloned();
        if let Some(packed) = column.as_binary_view_opt() {
            return Some(Self { values: Values::Views(packed.views().clone()), nulls });
        }

        let mut values = Vec::with_capacity(column.len());
        match column.data_type() {
            kind if *kind == NUMERIC => {
                for bytes in column.as_binary::<i64>() {
                    values.push(bytes.map_or(Some(SmallNumeric::default()), SmallNumeric::decode)?);
                }
            }
            DataType::Decimal128(_, scale) => {
                for digits in column.as_primitive::<Decimal128Type>().values() {
                    values.push(SmallNumeric::new(*digits, (*scale).into())?);
                }
            }
            kind if kind.is_signed_integer() => {
                for integer in cast(column, &DataType::Int64).ok()?.as_primitive::<Int64Type>().values() {
                    values.push(SmallNumeric::new((*integer).into(), 0)?);
                }
            }
            _ => return None,
        }
        Some(Self { values: Values::Decoded(values), nulls })
    }

    /// Computes a `numeric` from each value.
    pub fn map(
        &self,
        results: Results<'_>,
        compute: impl Fn(SmallNumeric) -> Option<SmallNumeric>,
    ) -> Option<ArrayRef> {
        self.zip(self, results, |value, _| compute(value))
    }

    /// Computes a `numeric` from the values of two columns.
    pub fn zip(
        &self,
        other: &Self,
        results: Results<'_>,
        compute: impl Fn(SmallNumeric, SmallNumeric) -> Option<SmallNumeric>,
    ) -> Option<ArrayRef> {
        let nulls = NullBuffer::union(self.nulls(results.rows).as_ref(), other.nulls(results.rows).as_ref());
        if *results.data_type == PACKED_NUMERIC
            && let Some([left, right]) = self.views(results.rows).zip(other.views(results.rows)).map(<[_; 2]>::from)
            && let Some(views) = zip_views(&left, &right, nulls.as_ref(), &compute)
        {
            return Some(Arc::new(BinaryViewArray::new(views.into(), Vec::new(), nulls)));
        }
        results.collect(nulls, |row| compute(self.value(row)?, other.value(row)?))
    }

    /// Converts each value to a type of a fixed size.
    pub fn convert<T: ArrowPrimitiveType>(
        &self,
        convert: impl Fn(SmallNumeric) -> Option<T::Native>,
    ) -> Option<PrimitiveArray<T>> {
        let rows = match &self.values {
            Values::Decoded(values) => values.len(),
            Values::Views(views) => views.len(),
        };
        let results = each_valid(rows, self.nulls.as_ref(), |row| convert(self.value(row)?))?;
        Some(PrimitiveArray::new(results.into(), self.nulls.clone()))
    }

    #[inline(always)]
    fn value(&self, row: usize) -> Option<SmallNumeric> {
        match &self.values {
            Values::Decoded(values) => Some(values[row.min(values.len() - 1)]),
            Values::Views(views) => SmallNumeric::of_view(views[row.min(views.len() - 1)]),
        }
    }

    /// One view for each row. `None` if a number has too many digits for that.
    fn views(&self, rows: usize) -> Option<ScalarBuffer<u128>> {
        let views = match &self.values {
            Values::Views(views) => views.clone(),
            Values::Decoded(values) => each_valid(values.len(), None, |row| values[row].view())?.into(),
        };
        Some(if views.len() == rows { views } else { vec![views[0]; rows].into() })
    }

    fn nulls(&self, rows: usize) -> Option<NullBuffer> {
        self.nulls.clone().map(|nulls| if nulls.len() == rows { nulls } else { NullBuffer::new_null(rows) })
    }
}

impl Results<'_> {
    fn collect(self, nulls: Option<NullBuffer>, compute: impl Fn(usize) -> Option<SmallNumeric>) -> Option<ArrayRef> {
        let mut bytes = Vec::with_capacity(self.rows * USUAL_BYTES);
        let mut offsets = Vec::with_capacity(self.rows + 1);
        offsets.push(0);
        for row in 0..self.rows {
            if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) {
                compute(row)?.encode(&mut bytes);
            }
            offsets.push(bytes.len() as i64);
        }
        let encoded = LargeBinaryArray::new(OffsetBuffer::new(offsets.into()), bytes.into(), nulls);
        Some(if *self.data_type == PACKED_NUMERIC { pack_numerics(&encoded) } else { Arc::new(encoded) })
    }
}

/// The results in the packed form. `None` if an operand or a result of a row that is not NULL lacks that form.
fn zip_views(
    left: &[u128],
    right: &[u128],
    nulls: Option<&NullBuffer>,
    compute: impl Fn(SmallNumeric, SmallNumeric) -> Option<SmallNumeric>,
) -> Option<Vec<u128>> {
    let mut results = Vec::with_capacity(left.len());
    for (left, right) in left.iter().zip(right) {
        let operands = SmallNumeric::of_view(*left).zip(SmallNumeric::of_view(*right));
        if let Some((left, right)) = operands
            && let Some(view) = compute(left, right).and_then(SmallNumeric::view)
        {
            results.push(view);
        } else if nulls?.is_null(results.len()) {
            results.push(0);
        } else {
            return None;
        }
    }
    Some(results)
}

/// The result for each row, and the default for a NULL.
#[inline(always)]
fn each_valid<T: Default + Clone>(
    rows: usize,
    nulls: Option<&NullBuffer>,
    compute: impl Fn(usize) -> Option<T>,
) -> Option<Vec<T>> {
    let mut results = vec![T::default(); rows];
    for (row, result) in results.iter_mut().enumerate() {
        if nulls.is_none_or(|nulls| nulls.is_valid(row)) {
            *result = compute(row)?;
        }
    }
    Some(results)
}
