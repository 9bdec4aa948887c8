//! The functions that assign a time to windows of a fixed size: `tumble`, `tumble_end`, `hop`, `hop_end` and
//! `cumulate`.
//!
//! Tumbling windows follow each other, so with a size of 5 minutes, 12:07 is in the window from 12:05. Hopping windows
//! overlap, so a time is in several. Cumulating windows share their start, and grow in steps up to the size.
//!
//! Windows are aligned to 1970-01-01 00:00 UTC, or to a multiple of the size from there plus an offset. Only a tumbling window can
//! have months, and then follows the calendar of the time zone. An infinite time is in no window.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray, TimestampMicrosecondArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, TimeUnit, TimestampMicrosecondType};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, TypeSignature, Volatility,
};
use daybook_text::sqlstate;
use daybook_value::calendar::{DAY_MICROS, TIMESTAMPS};
use daybook_value::{Zone, interval_of_text};

use crate::{CalendarLength, CalendarPeriods, Function, external, failure, time_input_error};

/// Maximum number of windows per row.
const WINDOWS_MAX: i64 = 10_000;
/// About 10,000 years, so that the sum of a few lengths cannot overflow.
const LENGTH_MAX_US: i64 = 3_650_000 * DAY_MICROS;
const MONTHS_MAX: i32 = 120_000;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let exactly = |count| Signature::any(count, Volatility::Immutable);
    let functions = [
        Function::new("tumble", with_offset(), tumble_field, |args, _| tumble(args, |(start, _)| start))
            .aliased(&["tumble_start"]),
        Function::new("hop", exactly(3), list_field, |args, _| several_each(&args, hop)),
        Function::new("hop_end", exactly(2), time_field, |args, _| {
            one_each(&args, |start, size, _| start.saturating_add(size))
        }),
        Function::new("cumulate", exactly(3), list_field, |args, _| several_each(&args, cumulate)),
    ];
    functions.into_iter().map(Function::build).chain([tumble_end()]).collect()
}

/// The function `tumble_end(time, size [, offset])`.
pub fn tumble_end() -> Arc<ScalarUDF> {
    Function::new("tumble_end", with_offset(), tumble_field, |args, _| tumble(args, |(_, end)| end)).build()
}

fn with_offset() -> Signature {
    Signature::one_of(vec![TypeSignature::Any(2), TypeSignature::Any(3)], Volatility::Immutable)
}

/// The microseconds of an interval without months, or of its text. `None` for NULL.
pub fn fixed_length_us(value: &ScalarValue) -> Result<Option<i64>> {
    let interval = match (value, value.try_as_str().flatten()) {
        _ if value.is_null() => return Ok(None),
        (ScalarValue::IntervalMonthDayNano(Some(interval)), _) => *interval,
        (_, Some(text)) => {
            interval_of_text(text, "second").map_err(|error| external(time_input_error(error, "interval", text)))?
        }
        _ => return invalid(format!("the length of a window must be an interval, not {value}")),
    };
    if interval.months != 0 {
        return invalid(
            "months differ in length, so only the size of TUMBLE can have them, as a constant without days or hours",
        );
    }

    let length = i64::from(interval.days).saturating_mul(DAY_MICROS).saturating_add(interval.nanoseconds / 1000);
    if length.saturating_abs() > LENGTH_MAX_US {
        invalid("a window can be at most 10,000 years long")
    } else {
        Ok(Some(length))
    }
}

/// The months of an interval or of its text, if it has a positive number of them and nothing else.
pub fn whole_months(value: &ScalarValue) -> Option<i64> {
    let interval = match value {
        ScalarValue::IntervalMonthDayNano(interval) => (*interval)?,
        text => interval_of_text(text.try_as_str()??, "second").ok()?,
    };
    let is_whole = interval.days == 0 && interval.nanoseconds == 0 && (1..=MONTHS_MAX).contains(&interval.months);
    is_whole.then_some(interval.months.into())
}

/// Like [`time_field`], but the size can have months.
fn tumble_field(args: &ReturnFieldArgs<'_>, name: &str) -> Result<FieldRef> {
    let mut lengths = args.scalar_arguments.to_vec();
    lengths.iter_mut().skip(1).take(1).for_each(|size| *size = size.filter(|size| whole_months(size).is_none()));
    time_field(&ReturnFieldArgs { arg_fields: args.arg_fields, scalar_arguments: &lengths }, name)
}

/// The type of a window's bound: the time's, in microseconds. Refuses a constant that is not a length.
fn time_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    for length in args.scalar_arguments.iter().skip(1).flatten() {
        fixed_length_us(length)?;
    }

    Ok(Arc::new(Field::new("window", bound_type(args.arg_fields[0].data_type())?, true)))
}

fn list_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    let item = Field::new_list_field(time_field(args, "")?.data_type().clone(), true);
    Ok(Arc::new(Field::new_list("hop", item, true)))
}

fn bound_type(time: &DataType) -> Result<DataType> {
    match time {
        DataType::Timestamp(_, zone) => Ok(DataType::Timestamp(TimeUnit::Microsecond, zone.clone())),
        DataType::Date32 => Ok(DataType::Timestamp(TimeUnit::Microsecond, None)),
        other => plan_err!("a time window requires a timestamp, not {other}"),
    }
}

/// Computes one `bound` from the start and the end of each time's tumbling window.
fn tumble(mut args: ScalarFunctionArgs, bound: fn((i64, i64)) -> i64) -> Result<ColumnarValue> {
    let months = if let ColumnarValue::Scalar(size) = &args.args[1] { whole_months(size) } else { None };
    let Some(months) = months else {
        return one_each(&args, |time, size, offset| {
            let start = start(time, size, offset);
            bound((start, start.saturating_add(size)))
        });
    };

    let zone = match args.args[0].data_type() {
        DataType::Timestamp(_, Some(zone)) => Zone::named(&zone),
        _ => Zone::named("UTC"),
    };
    // `one_each` needs a fixed size, which is not used.
    args.args[1] = ColumnarValue::Scalar(ScalarValue::new_interval_mdn(0, 1, 0));
    one_each(&args, |time, _, offset_us| {
        bound(CalendarPeriods { length: CalendarLength::Months(months), offset_us, zone }.around(time))
    })
}

/// Computes one bound from each time, size and offset.
fn one_each(args: &ScalarFunctionArgs, bound: impl Fn(i64, i64, i64) -> i64) -> Result<ColumnarValue> {
    let mut bounds = TimestampMicrosecondArray::builder(args.number_rows);
    let data_type = for_each_row(args, |row| {
        match row {
            Some((time, size, offset)) => bounds.append_value(bound(time, positive(size)?, offset)),
            None => bounds.append_null(),
        }
        Ok(())
    })?;
    Ok(ColumnarValue::Array(Arc::new(bounds.finish().with_data_type(data_type))))
}

/// Computes a list of bounds from each time, step and size.
fn several_each(
    args: &ScalarFunctionArgs,
    add: impl Fn(i64, i64, i64, &mut Vec<i64>) -> Result<()>,
) -> Result<ColumnarValue> {
    let mut bounds = Vec::new();
    let mut counts = Vec::with_capacity(args.number_rows);
    let data_type = for_each_row(args, |row| {
        let before = bounds.len();
        if let Some((time, step, size)) = row {
            if positive(size)? / positive(step)? > WINDOWS_MAX {
                return invalid(format!(
                    "a row would be in more than {WINDOWS_MAX} windows: make the step longer or the window shorter"
                ));
            }
            add(time, step, size, &mut bounds)?;
        }
        counts.push(bounds.len() - before);
        Ok(())
    })?;

    let bounds: ArrayRef = Arc::new(TimestampMicrosecondArray::from(bounds).with_data_type(data_type.clone()));
    let item = Arc::new(Field::new_list_field(data_type, true));
    Ok(ColumnarValue::Array(Arc::new(ListArray::new(item, OffsetBuffer::from_lengths(counts), bounds, None))))
}

/// Visits the three arguments of each row, or `None` if it is in no window. Returns the type of the bounds.
fn for_each_row(
    args: &ScalarFunctionArgs,
    mut visit: impl FnMut(Option<(i64, i64, i64)>) -> Result<()>,
) -> Result<DataType> {
    let rows = args.number_rows;
    let lengths = |at: usize| -> Result<Vec<Option<i64>>> {
        match args.args.get(at) {
            None => Ok(vec![Some(0); rows]),
            Some(ColumnarValue::Scalar(value)) => Ok(vec![fixed_length_us(value)?; rows]),
            Some(ColumnarValue::Array(values)) => {
                (0..rows).map(|row| fixed_length_us(&ScalarValue::try_from_array(values, row)?)).collect()
            }
        }
    };
    let times = cast(&args.args[0].to_array(rows)?, &bound_type(&args.args[0].data_type())?)?;

    for ((time, first), second) in
        times.as_primitive::<TimestampMicrosecondType>().iter().zip(lengths(1)?).zip(lengths(2)?)
    {
        visit(time.filter(|time| TIMESTAMPS.contains(time)).and_then(|time| Some((time, first?, second?))))?;
    }
    Ok(times.data_type().clone())
}

fn start(time: i64, size: i64, offset: i64) -> i64 {
    time - time.saturating_sub(offset).rem_euclid(size)
}

/// The starts of all windows that the time is in, earliest first.
fn hop(time: i64, slide: i64, size: i64, starts: &mut Vec<i64>) -> Result<()> {
    let last = start(time, slide, 0);
    let count = (last - (time - size) + slide - 1) / slide;
    starts.extend((0..count).rev().map(|back| last - back * slide));
    Ok(())
}

/// The ends of all windows that the time is in, earliest first.
fn cumulate(time: i64, step: i64, size: i64, ends: &mut Vec<i64>) -> Result<()> {
    if size % step != 0 {
        return invalid("the size of a cumulating window must be a multiple of its step");
    }

    let first = start(time, size, 0);
    ends.extend(((time - first) / step + 1..=size / step).map(|steps| first.saturating_add(steps * step)));
    Ok(())
}

pub(super) fn positive(size: i64) -> Result<i64> {
    if size > 0 { Ok(size) } else { invalid("the window length must be greater than zero") }
}

fn invalid<T>(message: impl Into<String>) -> Result<T> {
    Err(failure(sqlstate::INVALID_PARAMETER_VALUE, message.into()))
}
