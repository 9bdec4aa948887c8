//! A fast path for arithmetic and casts on a column of `numeric` values, if the digits of all of them fit in 128 bits.
//! The general type, `Numeric`, allocates memory for each value.
//!
//! Arithmetic and casts try this form first. If one value or one result does not fit, or is an error, they compute the
//! whole batch again with `Numeric`.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, LargeBinaryArray, PrimitiveArray};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Int64Type};
use daybook_value::{NUMERIC, SmallNumeric};

/// The size of an encoded price.
const USUAL_BYTES: usize = 14;

pub(crate) struct SmallNumerics {
    /// A NULL has any value here. A constant has one value for all rows.
    values: Vec<SmallNumeric>,
    nulls: Option<NullBuffer>,
}

impl SmallNumerics {
    /// Reads integers or exact numbers. Returns `None` for another type, and if a number is not small.
    pub fn of(column: &ArrayRef) -> Option<Self> {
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
        Some(Self { values, nulls: column.nulls().filter(|nulls| nulls.null_count() > 0).cloned() })
    }

    /// Computes a `numeric` from each value.
    pub fn map(&self, rows: usize, compute: impl Fn(SmallNumeric) -> Option<SmallNumeric>) -> Option<ArrayRef> {
        encoded(rows, self.nulls(rows), |row| compute(self.value(row)))
    }

    /// Computes a `numeric` from the values of two columns.
    pub fn zip(
        &self,
        other: &Self,
        rows: usize,
        compute: impl Fn(SmallNumeric, SmallNumeric) -> Option<SmallNumeric>,
    ) -> Option<ArrayRef> {
        let nulls = NullBuffer::union(self.nulls(rows).as_ref(), other.nulls(rows).as_ref());
        encoded(rows, nulls, |row| compute(self.value(row), other.value(row)))
    }

    /// Converts each value to a type of a fixed size.
    pub fn convert<T: ArrowPrimitiveType>(
        &self,
        convert: impl Fn(SmallNumeric) -> Option<T::Native>,
    ) -> Option<PrimitiveArray<T>> {
        let mut results = Vec::with_capacity(self.values.len());
        for (row, value) in self.values.iter().enumerate() {
            results.push(if is_valid(self.nulls.as_ref(), row) { convert(*value)? } else { T::Native::default() });
        }
        Some(PrimitiveArray::new(results.into(), self.nulls.clone()))
    }

    fn value(&self, row: usize) -> SmallNumeric {
        self.values[if self.values.len() == 1 { 0 } else { row }]
    }

    fn nulls(&self, rows: usize) -> Option<NullBuffer> {
        self.nulls.clone().map(|nulls| if nulls.len() == rows { nulls } else { NullBuffer::new_null(rows) })
    }
}

fn is_valid(nulls: Option<&NullBuffer>, row: usize) -> bool {
    nulls.is_none_or(|nulls| nulls.is_valid(row))
}

fn encoded(
    rows: usize,
    nulls: Option<NullBuffer>,
    compute: impl Fn(usize) -> Option<SmallNumeric>,
) -> Option<ArrayRef> {
    let mut bytes = Vec::with_capacity(rows * USUAL_BYTES);
    let mut offsets = Vec::with_capacity(rows + 1);
    offsets.push(0);
    for row in 0..rows {
        if is_valid(nulls.as_ref(), row) {
            compute(row)?.encode(&mut bytes);
        }
        offsets.push(bytes.len() as i64);
    }
    Some(Arc::new(LargeBinaryArray::new(OffsetBuffer::new(offsets.into()), bytes.into(), nulls)))
}
