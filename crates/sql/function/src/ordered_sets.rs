//! The ordered-set aggregates `mode()`, `percentile_cont(p)` and `percentile_disc(p)`.
//!
//! The planner computes `percentile_cont(0.5) WITHIN GROUP (ORDER BY x)` in two steps. First, `array_agg(x ORDER BY x)`
//! collects the sorted values of each group. The scalar functions here then take the result from that array.
//!
//! If `p` is an array of fractions, the result is an array with the percentile of each.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Float64Array, IntervalMonthDayNanoArray, ListArray, UInt64Array, make_comparator,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::{CastOptions, SortOptions, cast_with_options, take};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Float64Type, IntervalMonthDayNanoType, IntervalUnit};
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};
use daybook_text::sqlstate;

use crate::time::interval_between;
use crate::{Function, external, failure};

/// One percentile to compute. `None` if it is NULL, because it has no fraction or no values.
type Request = Option<Percentile>;

struct Percentile {
    /// The positions of the sorted values. It is not empty, and has no NULL.
    known: Range<usize>,
    fraction: f64,
}

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let any = |count| Signature::any(count, Volatility::Immutable);
    vec![
        Function::new("mode_of", any(1), |args, _| item(args), |args, _| mode(&args)).build(),
        Function::new("percentile_disc_of", any(2), discrete_field, |args, _| percentiles(&args, discrete)).build(),
        Function::new("percentile_cont_of", any(2), continuous_field, |args, _| percentiles(&args, continuous)).build(),
    ]
}

fn item(args: &ReturnFieldArgs<'_>) -> Result<FieldRef> {
    match args.arg_fields[0].data_type() {
        DataType::List(item) => {
            let field = Field::new("value", item.data_type().clone(), true);
            Ok(Arc::new(field.with_metadata(item.metadata().clone())))
        }
        other => plan_err!("a list is expected, not {other}"),
    }
}

fn discrete_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    for_each_fraction(item(args)?, args)
}

fn continuous_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    let kind = match item(args)?.data_type() {
        kind if kind.is_numeric() || kind.is_null() => DataType::Float64,
        kind @ DataType::Interval(IntervalUnit::MonthDayNano) => kind.clone(),
        _ => {
            let message = "percentile_cont accepts only numbers and intervals; use percentile_disc";
            return Err(failure(sqlstate::UNDEFINED_FUNCTION, message));
        }
    };
    for_each_fraction(Arc::new(Field::new("value", kind, true)), args)
}

/// The field of the result, if one percentile has the field `value`.
fn for_each_fraction(value: FieldRef, args: &ReturnFieldArgs<'_>) -> Result<FieldRef> {
    let DataType::List(fraction) = args.arg_fields[1].data_type() else { return Ok(value) };
    if fraction.data_type().is_nested() || value.data_type().is_nested() {
        return Err(failure(sqlstate::FEATURE_NOT_SUPPORTED, "an array of percentiles can have only one dimension"));
    }
    let element = Arc::unwrap_or_clone(value).with_name(Field::LIST_FIELD_DEFAULT_NAME);
    Ok(Arc::new(Field::new_list("value", element, true)))
}

/// `compute` gets the values of all lists, and returns one result for each request.
fn percentiles(
    args: &ScalarFunctionArgs,
    compute: fn(&ArrayRef, &[Request]) -> Result<ArrayRef>,
) -> Result<ColumnarValue> {
    let lists = args.args[0].to_array(args.number_rows)?;
    let lists = lists.as_list::<i32>();
    let given = args.args[1].to_array(args.number_rows)?;

    let (Some(arrays), DataType::List(element)) = (given.as_list_opt::<i32>(), args.return_type()) else {
        let fractions = doubles(&given)?;
        let requests = fractions.iter().enumerate().map(|(row, fraction)| request(known_values(lists, row), fraction));
        return compute(lists.values(), &requests.collect::<Result<Vec<_>>>()?).map(ColumnarValue::Array);
    };

    // A group without values has NULL instead of an array.
    let mut requests = Vec::new();
    let mut lengths = Vec::new();
    for (row, fractions) in arrays.iter().enumerate() {
        let (Some(known), Some(fractions)) = (known_values(lists, row), fractions) else {
            lengths.push(None);
            continue;
        };
        lengths.push(Some(fractions.len()));
        for fraction in &doubles(&fractions)? {
            requests.push(request(Some(known.clone()), fraction)?);
        }
    }

    let offsets = OffsetBuffer::from_lengths(lengths.iter().map(|length| length.unwrap_or_default()));
    let nulls = NullBuffer::from_iter(lengths.iter().map(Option::is_some));
    let results = ListArray::try_new(Arc::clone(element), offsets, compute(lists.values(), &requests)?, Some(nulls))?;
    Ok(ColumnarValue::Array(Arc::new(results)))
}

fn request(known: Option<Range<usize>>, fraction: Option<f64>) -> Result<Request> {
    if let Some(fraction) = fraction.filter(|fraction| known.is_some() && !(0.0..=1.0).contains(fraction)) {
        let message = format!("percentile value {fraction} is not between 0 and 1");
        return Err(failure(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    Ok(known.zip(fraction).map(|(known, fraction)| Percentile { known, fraction }))
}

/// The first value whose position in the order equals or exceeds the fraction.
fn discrete(values: &ArrayRef, requests: &[Request]) -> Result<ArrayRef> {
    let indexes = requests.iter().map(|request| {
        let Percentile { known, fraction } = request.as_ref()?;
        let position = (fraction * known.len() as f64).ceil() as usize;
        Some((known.start + position.max(1) - 1) as u64)
    });
    Ok(take(values, &UInt64Array::from_iter(indexes), None)?)
}

/// The value at the fraction of the order, interpolated linearly between its neighbors.
fn continuous(values: &ArrayRef, requests: &[Request]) -> Result<ArrayRef> {
    // The indexes of both neighbors, and the part of their distance that follows the first.
    let neighbors = requests.iter().map(|request| {
        let Percentile { known, fraction } = request.as_ref()?;
        let at = fraction * (known.len() - 1) as f64;
        Some((known.start + at.floor() as usize, known.start + at.ceil() as usize, at.fract()))
    });

    if let Some(intervals) = values.as_primitive_opt::<IntervalMonthDayNanoType>() {
        let between = |(low, high, part)| interval_between(intervals.value(low), intervals.value(high), part);
        let results = neighbors.map(|found| found.map(between).transpose().map_err(external));
        return Ok(Arc::new(results.collect::<Result<IntervalMonthDayNanoArray>>()?));
    }

    let numbers = doubles(values)?;
    let results = neighbors.map(|found| {
        let (low, high, part) = found?;
        let low = numbers.value(low);
        Some(if part == 0.0 { low } else { low + part * (numbers.value(high) - low) })
    });
    Ok(Arc::new(Float64Array::from_iter(results)))
}

/// Fails for a text that is not a number.
fn doubles(values: &ArrayRef) -> Result<Float64Array> {
    let options = CastOptions { safe: false, ..CastOptions::default() };
    Ok(cast_with_options(values, &DataType::Float64, &options)?.as_primitive::<Float64Type>().clone())
}

/// The most frequent value; the first one in case of a tie.
fn mode(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let lists = args.args[0].to_array(args.number_rows)?;
    let lists = lists.as_list::<i32>();
    let values = lists.values();

    let keys = crate::keys::sort_keys(values)?;
    let compare = make_comparator(&keys, &keys, SortOptions::default())?;

    let indexes = (0..lists.len()).map(|row| {
        let known = known_values(lists, row)?;
        let mut longest = known.start..known.start;
        let mut start = known.start;
        for at in known {
            if compare(start, at).is_ne() {
                start = at;
            }
            if at + 1 - start > longest.len() {
                longest = start..at + 1;
            }
        }
        Some(longest.start as u64)
    });
    Ok(ColumnarValue::Array(take(values, &UInt64Array::from_iter(indexes), None)?))
}

/// The positions of the values of one list that are not NULL, if there are any. They are contiguous, because it is sorted.
fn known_values(lists: &ListArray, row: usize) -> Option<Range<usize>> {
    let values = lists.values();
    if lists.is_null(row) || values.data_type().is_null() {
        return None;
    }

    let mut start = lists.offsets()[row] as usize;
    let mut end = lists.offsets()[row + 1] as usize;
    while start < end && values.is_null(start) {
        start += 1;
    }
    while start < end && values.is_null(end - 1) {
        end -= 1;
    }
    (start < end).then_some(start..end)
}
