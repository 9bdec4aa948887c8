//! `mode()`, `percentile_cont(p)` and `percentile_disc(p)`, computed from a sorted list of the WITHIN GROUP values.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, Float64Array, ListArray, UInt64Array};
use datafusion::arrow::compute::{cast, partition, take};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Float64Type};
use datafusion::common::{Result, exec_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};

use crate::Function;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let any = |count| Signature::any(count, Volatility::Immutable);
    vec![
        Function::new("mode_of", any(1), item, |args, _| mode(&args)).build(),
        Function::new("percentile_disc_of", any(2), item, |args, _| percentile(&args)).build(),
        Function::new("percentile_cont_of", any(2), double, |args, _| interpolated(&args)).build(),
    ]
}

fn item(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    match args.arg_fields[0].data_type() {
        DataType::List(item) => {
            let field = Field::new("value", item.data_type().clone(), true);
            Ok(Arc::new(field.with_metadata(item.metadata().clone())))
        }
        other => plan_err!("a list is expected, not {other}"),
    }
}

fn double(args: &ReturnFieldArgs<'_>, setting: &str) -> Result<FieldRef> {
    match item(args, setting)?.data_type() {
        kind if kind.is_numeric() || kind.is_null() => Ok(Arc::new(Field::new("value", DataType::Float64, true))),
        other => plan_err!("percentile_cont is supported only for numbers, not for {other}"),
    }
}

/// The value at the given fraction of the order, interpolated linearly between its neighbors.
fn interpolated(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let lists = args.args[0].to_array(args.number_rows)?;
    let parts = cast(&args.args[1].to_array(args.number_rows)?, &DataType::Float64)?;
    let results = lists.as_list::<i32>().iter().zip(parts.as_primitive::<Float64Type>()).map(|row| {
        let (Some(list), Some(part)) = row else { return Ok(None) };
        if !(0.0..=1.0).contains(&part) {
            return exec_err!("percentile value {part} is not between 0 and 1");
        }
        let values: Vec<_> = cast(&list, &DataType::Float64)?.as_primitive::<Float64Type>().iter().flatten().collect();
        let Some(last) = values.len().checked_sub(1) else { return Ok(None) };
        let at = part * last as f64;
        let low = values[at.floor() as usize];
        let high = values[at.ceil() as usize];
        Ok(Some(if at.fract() == 0.0 { low } else { low + at.fract() * (high - low) }))
    });
    Ok(ColumnarValue::Array(Arc::new(Float64Array::from(results.collect::<Result<Vec<_>>>()?))))
}

/// The most frequent value; the first one in case of a tie.
fn mode(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let lists = args.args[0].to_array(args.number_rows)?;
    pick(lists.as_list::<i32>(), |_, values, known| {
        let groups = partition(&[crate::keys::sort_keys(&values.slice(known.start, known.len()))?])?.ranges();
        // `max_by_key` returns the last maximum, so iterate in reverse.
        let largest = groups.into_iter().rev().max_by_key(ExactSizeIterator::len);
        Ok(largest.map(|group| known.start + group.start))
    })
}

/// The first value whose position in the order equals or exceeds the given fraction.
fn percentile(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let lists = args.args[0].to_array(args.number_rows)?;
    let parts = cast(&args.args[1].to_array(args.number_rows)?, &DataType::Float64)?;
    let parts = parts.as_primitive::<Float64Type>();
    pick(lists.as_list::<i32>(), |row, _, known| {
        if parts.is_null(row) {
            return Ok(None);
        }
        let part = parts.value(row);
        if !(0.0..=1.0).contains(&part) {
            return exec_err!("percentile value {part} is not between 0 and 1");
        }
        let at = (part * known.len() as f64).ceil() as usize;
        Ok((!known.is_empty()).then(|| known.start + at.max(1) - 1))
    })
}

/// Picks from each list the value that `find` selects among the non-null values, which are contiguous.
fn pick(
    lists: &ListArray,
    find: impl Fn(usize, &ArrayRef, Range<usize>) -> Result<Option<usize>>,
) -> Result<ColumnarValue> {
    let values = lists.values();
    let indexes = (0..lists.len()).map(|row| {
        let ends = &lists.offsets()[row..=row + 1];
        let mut start = ends[0] as usize;
        let mut end = ends[1] as usize;
        while start < end && values.is_null(start) {
            start += 1;
        }
        while start < end && values.is_null(end - 1) {
            end -= 1;
        }
        if lists.is_null(row) || start == end { Ok(None) } else { find(row, values, start..end) }
    });
    let indexes = indexes.map(|index| Ok(index?.map(|at| at as u64))).collect::<Result<Vec<_>>>()?;
    Ok(ColumnarValue::Array(take(values, &UInt64Array::from(indexes), None)?))
}
