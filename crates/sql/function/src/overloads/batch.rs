//! Computes a function for all rows of a batch in one loop.
//!
//! A function's *body* is a closure that computes one row. That of `date_trunc('day', at)` reads the name of its unit
//! again for each row, and returns each result as a `Datum`. That costs more than the computation. So a frequent
//! function also has a *kernel*, which reads its constants once and writes an Arrow array. Both call the same function
//! for each value.
//!
//! A kernel handles only the usual case. It returns `None` if an argument is not the constant that it expects, or if a row
//! is unusual or an error. The body then computes the batch, and reports the error.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, Int64Array, IntervalMonthDayNanoArray, PrimitiveArray, StringArray,
};
use datafusion::arrow::compute::try_binary;
use datafusion::arrow::datatypes::{DataType, Date32Type, Int32Type, Int64Type, TimestampMicrosecondType};
use datafusion::arrow::error::ArrowError;
use daybook_value::Cells;

use super::row::{Row, days_of_stored, stored_days};

pub(crate) type Kernel = fn(&Batch<'_>) -> Option<ArrayRef>;
/// Signatures with their kernels. Each is written exactly as in the table of bodies.
pub(crate) type Kernels = &'static [(&'static str, Kernel)];

/// The arguments of a function in all rows.
pub(crate) struct Batch<'a> {
    pub first: Row<'a>,
    pub result: &'a DataType,
    pub(super) rows: usize,
}

impl<'a> Batch<'a> {
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// A row from which the argument can be read, if that is the same in all rows and is not NULL.
    pub fn constant(&self, at: usize) -> Option<&Row<'a>> {
        let column = &self.first.columns[at];
        (column.is_constant && !column.has_nulls).then_some(&self.first)
    }

    /// The values that [`Row::int`] returns.
    pub fn ints(&self, at: usize) -> Option<Int64Array> {
        if let Some(row) = self.constant(at) {
            return Some(Int64Array::from_value(row.int(at), self.rows));
        }
        let values: Int64Array = match self.first.cell(at).0 {
            Cells::Int4(values) => values.unary(i64::from),
            Cells::Date(values) => values.unary(days_of_stored),
            Cells::Timestamp(values) | Cells::TimestampTz(values) => values.reinterpret_cast(),
            _ => return None,
        };
        (values.len() == self.rows).then_some(values)
    }

    pub fn intervals(&self, at: usize) -> Option<&'a IntervalMonthDayNanoArray> {
        let Cells::Interval(values) = self.first.cell(at).0 else { return None };
        (values.len() == self.rows).then_some(values)
    }

    pub fn texts(&self, at: usize) -> Option<&'a StringArray> {
        let Cells::Text(values) = self.first.cell(at).0 else { return None };
        (values.len() == self.rows).then_some(values)
    }

    /// Computes a result that is an integer, a date or a timestamp from one argument of such a type.
    pub fn map_ints(&self, at: usize, compute: impl Fn(i64) -> Option<i64>) -> Option<ArrayRef> {
        self.of_ints(map_values(&self.ints(at)?, compute)?)
    }

    /// Computes a result from the first two arguments, which are integers, dates or timestamps.
    pub fn zip_ints<T: ArrowPrimitiveType>(
        &self,
        compute: impl Fn(i64, i64) -> Option<T::Native>,
    ) -> Option<PrimitiveArray<T>> {
        let each = |left, right| compute(left, right).ok_or_else(|| ArrowError::ComputeError(String::new()));
        try_binary(&self.ints(0)?, &self.ints(1)?, each).ok()
    }

    /// Gives integers the type of the result.
    pub fn of_ints(&self, results: PrimitiveArray<Int64Type>) -> Option<ArrayRef> {
        Some(match self.result {
            DataType::Int64 => Arc::new(results),
            DataType::Int32 => Arc::new(map_values::<_, Int32Type>(&results, |value| value.try_into().ok())?),
            DataType::Date32 => Arc::new(results.unary::<_, Date32Type>(stored_days)),
            DataType::Timestamp(_, zone) => {
                Arc::new(results.reinterpret_cast::<TimestampMicrosecondType>().with_timezone_opt(zone.clone()))
            }
            _ => return None,
        })
    }
}

/// Applies `compute` to each value that is not NULL. Returns `None` as soon as that does.
pub(crate) fn map_values<T: ArrowPrimitiveType, R: ArrowPrimitiveType>(
    values: &PrimitiveArray<T>,
    compute: impl Fn(T::Native) -> Option<R::Native>,
) -> Option<PrimitiveArray<R>> {
    values.try_unary(|value| compute(value).ok_or(())).ok()
}
