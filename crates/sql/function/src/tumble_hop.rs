//! Windows of event time: `tumble`, `tumble_end`, `hop`.
//!
//! Windows are aligned to 1970-01-01 00:00 UTC, or to a multiple of the size from there plus an offset; an interval's months have
//! no fixed length, so a window is made of days and parts of days.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, ListArray, PrimitiveArray, TimestampMicrosecondArray,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, Int64Type, IntervalMonthDayNanoType, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::{Result, exec_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};

use crate::Function;

const DAY_MICROS: i64 = 86_400_000_000;

/// Maximum number of windows per row.
const HOPS_MAX: i64 = 10_000;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let signature = || {
        Signature::one_of(
            vec![datafusion::logical_expr::TypeSignature::Any(2), datafusion::logical_expr::TypeSignature::Any(3)],
            Volatility::Immutable,
        )
    };
    vec![
        Function::new("tumble", signature(), |args, _| time_field(args), |args, _| tumble(&args, 0))
            .aliased(&["tumble_start"])
            .build(),
        Function::new("tumble_end", signature(), |args, _| time_field(args), |args, _| tumble(&args, 1)).build(),
        Function::new(
            "hop",
            signature(),
            |args, _| {
                let item = Field::new_list_field(time_field(args)?.data_type().clone(), true);
                Ok(Arc::new(Field::new_list("hop", item, true)))
            },
            |args, _| hop(&args),
        )
        .build(),
    ]
}

/// The type of a window's bound: the time's, in microseconds.
fn time_field(args: &ReturnFieldArgs<'_>) -> Result<FieldRef> {
    let zone = match args.arg_fields[0].data_type() {
        DataType::Timestamp(_, zone) => zone.clone(),
        DataType::Date32 => None,
        other => return plan_err!("a time window requires a timestamp, not {other}"),
    };
    Ok(Arc::new(Field::new("window", DataType::Timestamp(TimeUnit::Microsecond, zone), true)))
}

fn micros(value: &ColumnarValue, rows: usize) -> Result<(TimestampMicrosecondArray, Option<Arc<str>>)> {
    let array = value.to_array(rows)?;
    let zone = match array.data_type() {
        DataType::Timestamp(_, zone) => zone.clone(),
        _ => None,
    };
    let array = cast(&array, &DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))?;
    Ok((array.as_primitive::<TimestampMicrosecondType>().clone(), zone))
}

/// Interval arguments as microseconds.
fn length(value: &ColumnarValue, rows: usize) -> Result<PrimitiveArray<Int64Type>> {
    let array = value.to_array(rows)?;
    let intervals = cast(&array, &DataType::Interval(datafusion::arrow::datatypes::IntervalUnit::MonthDayNano))?;
    let intervals: &IntervalMonthDayNanoArray = intervals.as_primitive::<IntervalMonthDayNanoType>();
    if intervals.iter().flatten().any(|interval| interval.months != 0) {
        return exec_err!(
            "a window cannot be measured in months, which differ in length; use days, or date_trunc('month', …)"
        );
    }
    let micros = |interval: datafusion::arrow::datatypes::IntervalMonthDayNano| {
        i64::from(interval.days) * DAY_MICROS + interval.nanoseconds / 1000
    };
    Ok(intervals.unary(micros))
}

fn tumble(args: &ScalarFunctionArgs, ends: i64) -> Result<ColumnarValue> {
    let rows = args.number_rows;
    let (times, zone) = micros(&args.args[0], rows)?;
    let sizes = length(&args.args[1], rows)?;
    let offsets = args.args.get(2).map(|offset| length(offset, rows)).transpose()?;
    let windows = (0..rows).map(|row| {
        if times.is_null(row) || sizes.is_null(row) {
            return Ok(None);
        }
        let size = positive(sizes.value(row))?;
        let offset = offsets.as_ref().map_or(0, |offsets| offsets.value(row));
        Ok(Some(start(times.value(row), size, offset) + ends * size))
    });
    let windows: TimestampMicrosecondArray = windows.collect::<Result<Vec<_>>>()?.into();
    Ok(ColumnarValue::Array(Arc::new(windows.with_timezone_opt(zone))))
}

fn start(time: i64, size: i64, offset: i64) -> i64 {
    time - (time - offset).rem_euclid(size)
}

fn positive(size: i64) -> Result<i64> {
    if size > 0 { Ok(size) } else { exec_err!("the window length must be greater than zero") }
}

/// `hop(time, slide, size)`: the starts of all windows that the time is in, earliest first.
fn hop(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let rows = args.number_rows;
    let (times, zone) = micros(&args.args[0], rows)?;
    let slides = length(&args.args[1], rows)?;
    let Some(size) = args.args.get(2) else { return exec_err!("hop takes a time, a slide and a size") };
    let sizes = length(size, rows)?;
    let mut starts: Vec<i64> = Vec::with_capacity(rows);
    let mut lengths = Vec::with_capacity(rows);
    for row in 0..rows {
        let before = starts.len();
        if !(times.is_null(row) || slides.is_null(row) || sizes.is_null(row)) {
            let (slide, size) = (positive(slides.value(row))?, positive(sizes.value(row))?);
            if size / slide > HOPS_MAX {
                return exec_err!(
                    "a row would be in more than {HOPS_MAX} windows: make the slide longer or the window shorter"
                );
            }
            let time = times.value(row);
            let last = start(time, slide, 0);
            let count = (last - (time - size) + slide - 1) / slide;
            starts.extend((0..count).rev().map(|back| last - back * slide));
        }
        lengths.push(starts.len() - before);
    }
    let starts = TimestampMicrosecondArray::from(starts).with_timezone_opt(zone);
    let item = Arc::new(Field::new_list_field(starts.data_type().clone(), true));
    let list: ArrayRef = Arc::new(ListArray::new(item, OffsetBuffer::from_lengths(lengths), Arc::new(starts), None));
    Ok(ColumnarValue::Array(list))
}
