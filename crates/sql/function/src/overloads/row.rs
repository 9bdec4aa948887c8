//! What the body of a function in a [`FunctionTable`] works with (see `overloads.rs`). A body is a closure that
//! computes one row. It reads its arguments from a [`Row`], as in `row.int(0)` or `row.text(1)`, and returns a
//! [`Datum`]. This file also collects these results into an Arrow array.
//!
//! Dates are days, and times and timestamps are microseconds. The infinities of both are `i64::MIN` and `i64::MAX`.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, BinaryArray, BooleanArray, Date32Array, Decimal128Array, Float64Array, Int64Array,
    IntervalMonthDayNanoArray, ListArray, StringArray, TimestampMicrosecondArray,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, IntervalMonthDayNano};
use datafusion::common::{Result, exec_datafusion_err};
use daybook_text::SqlError;
use daybook_value::{Cells, Subtype, Zone};

use super::Type;

pub(crate) type Answer<T = Datum> = std::result::Result<T, SqlError>;
pub(crate) type Body = fn(&Row<'_>) -> Answer;
/// A list of functions, each as its signature and the closure that computes one row. Several signatures of one closure
/// are separated by `;`.
pub(crate) type FunctionTable = &'static [(&'static str, Body)];

pub(super) struct Column {
    cells: Cells,
    pub is_constant: bool,
    pub has_nulls: bool,
}

impl Column {
    pub fn of(values: &ArrayRef) -> Result<Self> {
        Ok(Self { cells: cells(values)?, is_constant: values.len() == 1, has_nulls: values.logical_null_count() > 0 })
    }
}

pub(super) fn cells(values: &ArrayRef) -> Result<Cells> {
    Cells::of(&Field::new("", values.data_type().clone(), true), values)
        .map_err(|error| exec_datafusion_err!("{error}"))
}

/// The accessors take the position of an argument, and panic if the signature gives it another type.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    /// The name of the function.
    pub name: &'a str,
    /// The types of the arguments before they were converted to those of the signature.
    pub given: &'a [Type],
    /// The zone of the session.
    pub zone: Zone,
    /// The type of the elements of the ranges in the signature.
    pub subtype: Option<Subtype>,
    pub(super) columns: &'a [Column],
    pub(super) index: usize,
}

macro_rules! accessors {
    ($($name:ident: $variant:ident -> $type:ty,)*) => {
        $(pub fn $name(&self, at: usize) -> $type {
            let (Cells::$variant(values), row) = self.cell(at) else { self.mismatch(at) };
            values.value(row)
        })*
    };
}

impl<'a> Row<'a> {
    accessors! {
        flag: Bool -> bool,
        float: Float8 -> f64,
        text: Text -> &'a str,
        bytes: Bytea -> &'a [u8],
        interval: Interval -> IntervalMonthDayNano,
    }

    /// An integer, a date, a time or a timestamp.
    pub fn int(&self, at: usize) -> i64 {
        match self.cell(at) {
            (Cells::Int4(values), row) => values.value(row).into(),
            (Cells::Int8(values), row) => values.value(row),
            (Cells::Time(values), row) => values.value(row),
            (Cells::Timestamp(values) | Cells::TimestampTz(values), row) => values.value(row),
            (Cells::Date(values), row) => days_of_stored(values.value(row)),
            _ => self.mismatch(at),
        }
    }

    /// The elements of an array, or else all arguments from this one on.
    pub fn texts(&self, at: usize) -> Vec<Option<&'a str>> {
        if at < self.columns.len()
            && let (Cells::Array(lists, items, _), row) = self.cell(at)
            && let Cells::Text(items) | Cells::Json(items) | Cells::Jsonb(items) = &**items
        {
            let range = lists.value_offsets()[row] as usize..lists.value_offsets()[row + 1] as usize;
            return range
                .filter(|_| lists.is_valid(row))
                .map(|at| items.is_valid(at).then(|| items.value(at)))
                .collect();
        }
        (at..self.columns.len()).map(|at| (!self.is_null(at)).then(|| self.text(at))).collect()
    }

    /// The session's zone for a `timestamptz`, and UTC for other types, whose values are local times.
    pub fn zone_of(&self, at: usize) -> Zone {
        if let Cells::TimestampTz(_) = self.cell(at).0 { self.zone } else { Zone::UTC }
    }

    pub fn is_null(&self, at: usize) -> bool {
        let (cells, row) = self.cell(at);
        cells.is_null(row)
    }

    pub fn cell(&self, at: usize) -> (&'a Cells, usize) {
        let column = &self.columns[at];
        (&column.cells, if column.is_constant { 0 } else { self.index })
    }

    fn mismatch(&self, at: usize) -> ! {
        unreachable!("{} reads argument {at} as a type that its signature does not declare", self.name)
    }
}

pub(super) fn days_of_stored(days: i32) -> i64 {
    match days {
        i32::MIN => i64::MIN,
        i32::MAX => i64::MAX,
        days => days.into(),
    }
}

pub(super) fn stored_days(days: i64) -> i32 {
    days.clamp(i32::MIN.into(), i32::MAX.into()) as i32
}

macro_rules! datum {
    ($($variant:ident($type:ty),)*) => {
        /// The result in one row.
        pub(crate) enum Datum {
            Null,
            $($variant($type),)*
        }

        $(impl From<$type> for Datum {
            fn from(value: $type) -> Self {
                Self::$variant(value)
            }
        })*
    };
}

datum! {
    Bool(bool),
    Int(i64),
    Float(f64),
    Decimal(i128),
    Text(String),
    Bytes(Vec<u8>),
    Interval(IntervalMonthDayNano),
    Array(Vec<Datum>),
}

impl Datum {
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Text(text) => text.len(),
                Self::Bytes(bytes) => bytes.len(),
                Self::Array(items) => items.iter().map(Self::bytes).sum(),
                _ => 0,
            }
    }
}

impl From<&str> for Datum {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl<T: Into<Datum>> From<Option<T>> for Datum {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Datum>> FromIterator<T> for Datum {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::Array(items.into_iter().map(Into::into).collect())
    }
}

pub(super) fn array(results: Vec<Datum>, data_type: &DataType) -> Result<ArrayRef> {
    macro_rules! each {
        ($variant:ident) => {
            results.into_iter().map(|result| match result {
                Datum::$variant(value) => Some(value),
                Datum::Null => None,
                _ => unreachable!("a function returned another type than {data_type}"),
            })
        };
    }
    Ok(match data_type {
        DataType::Boolean => Arc::new(each!(Bool).collect::<BooleanArray>()),
        DataType::Float32 => cast(&each!(Float).collect::<Float64Array>(), data_type)?,
        DataType::Float64 => Arc::new(each!(Float).collect::<Float64Array>()),
        DataType::Decimal128(..) => {
            Arc::new(each!(Decimal).collect::<Decimal128Array>().with_data_type(data_type.clone()))
        }
        DataType::Utf8 => Arc::new(each!(Text).collect::<StringArray>()),
        DataType::Binary => Arc::new(each!(Bytes).collect::<BinaryArray>()),
        DataType::Interval(_) => Arc::new(each!(Interval).collect::<IntervalMonthDayNanoArray>()),
        DataType::Timestamp(_, zone) => {
            Arc::new(each!(Int).collect::<TimestampMicrosecondArray>().with_timezone_opt(zone.clone()))
        }
        DataType::Date32 => Arc::new(each!(Int).map(|days| days.map(stored_days)).collect::<Date32Array>()),
        DataType::List(item) => {
            let lists: Vec<_> = each!(Array).collect();
            let offsets = OffsetBuffer::from_lengths(lists.iter().map(|list| list.as_ref().map_or(0, Vec::len)));
            let nulls = lists.iter().map(Option::is_some).collect();
            let items = array(lists.into_iter().flatten().flatten().collect(), item.data_type())?;
            Arc::new(ListArray::try_new(Arc::clone(item), offsets, items, Some(nulls))?)
        }
        _ => cast(&each!(Int).collect::<Int64Array>(), data_type)?,
    })
}
