//! Comparison keys for the types in which equal values can have different bytes: 1.0 and 1.00, 0 and -0, or `1 day` and
//! `24 hours`.
//!
//! DataFusion groups, joins and sorts by bytes. So the planner wraps such a value in a call from this file.
//! [`comparison_key`] gives equal values equal bytes, and [`sort_key`] also gives them PostgreSQL's order. For example,
//! `GROUP BY price` groups by the key, and returns one *representative* value of each group.
//!
//! `NUMERIC` is the binary Arrow type that holds a `numeric` without a precision, in which each value has its own
//! scale.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, IntervalMonthDayNanoArray, ListArray, StructArray,
    UInt32Array, UInt64Array, make_comparator,
};
use datafusion::arrow::compute::kernels::{numeric::add, zip::zip};
use datafusion::arrow::compute::{SortOptions, cast, is_null, nullif, take};
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, Signature, SortExpr, Volatility, expr_fn, lit,
};
use daybook_value::{NUMERIC, Numeric};
use xxhash_rust::xxh3::xxh3_64;

use crate::builder::{Call, Returns};
use crate::number_casts::map_elements;
use crate::{Function, json};

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const DAY_NANOS: i128 = 86_400_000_000_000;
/// Days per month in PostgreSQL's interval comparison.
const MONTH_DAYS: i128 = 30;

pub fn has_key(kind: &DataType) -> bool {
    key_type(kind) != *kind
}

/// An expression for the key by which `value` is compared. Keys are equal exactly if their values are. The key of an
/// array is the array of the keys of its elements.
pub fn comparison_key(value: Expr) -> Expr {
    call(
        "comparison_key",
        vec![value],
        |args, _| Ok(key_field(&args.arg_fields[0])),
        |args, _| keys(&first(&args)?).map(ColumnarValue::Array),
    )
}

/// Whether Arrow sorts the type differently: it also puts NULL first inside arrays and rows.
pub fn has_sort_key(kind: &DataType) -> bool {
    has_key(kind) || matches!(kind, DataType::List(_) | DataType::Struct(_))
}

pub fn sort_key(value: Expr) -> Expr {
    let returns: Returns = |args, _| {
        Ok(match key_field(&args.arg_fields[0]) {
            // A RANGE frame computes with the key.
            _ if args.arg_fields[0].data_type().is_floating() => Arc::clone(&args.arg_fields[0]),
            field if field.data_type().is_nested() => Arc::new(Field::new("key", DataType::Binary, true)),
            field => field,
        })
    };
    call("sort_key", vec![value], returns, |args, _| sort_keys(&first(&args)?).map(ColumnarValue::Array))
}

/// A call that chooses one of `values` by comparing their keys. `name` is `greatest`, `least` or `nullif`, and `values`
/// have one type. Of equal values, the first is chosen.
pub fn chosen_by_key(name: &str, values: Vec<Expr>) -> Expr {
    let returns: Returns = |args, _| Ok(Arc::new(Field::new("value", args.arg_fields[0].data_type().clone(), true)));
    let mut function = Function::new("", Signature::variadic_any(Volatility::Immutable), returns, |args, name| {
        let mut chosen = first(&args)?;
        for other in &args.args[1..] {
            let other = other.to_array(args.number_rows)?;
            let options = SortOptions { descending: name == "greatest", nulls_first: false };
            let compare = make_comparator(&sort_keys(&chosen)?, &sort_keys(&other)?, options)?;
            let rows = |order| (0..other.len()).map(|row| Some(compare(row, row) == order)).collect::<BooleanArray>();
            chosen = if name == "nullif" {
                nullif(&chosen, &rows(Ordering::Equal))?
            } else {
                zip(&rows(Ordering::Greater), &other, &chosen)?
            };
        }
        Ok(ColumnarValue::Array(chosen))
    });
    function.name = format!("{name}_by_key").into();
    function.with_setting(name).build().call(values)
}

/// Sorts the elements of each array, by default in ascending order.
pub fn sorted_elements(arrays: Expr, order: Option<&SortExpr>, is_jsonb: bool) -> Expr {
    let flags = [order.is_some_and(|order| !order.asc), order.is_some_and(|order| order.nulls_first), is_jsonb];
    let arguments = [arrays].into_iter().chain(flags.map(lit)).collect();
    call(
        "sorted_elements",
        arguments,
        |args, _| Ok(Arc::clone(&args.arg_fields[0])),
        |args, _| {
            let [descending, nulls_first, is_jsonb] =
                [1, 2, 3].map(|at| matches!(args.args[at], ColumnarValue::Scalar(ScalarValue::Boolean(Some(true)))));
            let (item, offsets, values, nulls) = first(&args)?.as_list::<i32>().clone().into_parts();
            let keys: ArrayRef = match values.as_string_opt::<i32>().filter(|_| is_jsonb) {
                Some(texts) => Arc::new(
                    texts.iter().map(|text| Some(json::order_key(&json::parse(text?).ok()?))).collect::<BinaryArray>(),
                ),
                None => sort_keys(&values)?,
            };
            let compare = make_comparator(&keys, &keys, SortOptions { descending, nulls_first })?;
            let mut indexes: Vec<_> = (0..values.len() as u32).collect();
            for ends in offsets.windows(2) {
                indexes[ends[0] as usize..ends[1] as usize]
                    .sort_by(|one, other| compare(*one as usize, *other as usize));
            }
            let values = take(&values, &UInt32Array::from(indexes), None)?;
            Ok(ColumnarValue::Array(Arc::new(ListArray::try_new(item, offsets, values, nulls)?)))
        },
    )
}

pub(super) fn sort_keys(values: &ArrayRef) -> Result<ArrayRef> {
    if values.data_type().is_floating() {
        return Ok(add(values, &ScalarValue::new_zero(values.data_type())?.to_scalar()?)?);
    }
    let keys = keys(values)?;
    let kind = keys.data_type().clone();
    if !kind.is_nested() {
        return Ok(keys);
    }
    let field = SortField::new_with_options(kind, SortOptions { descending: false, nulls_first: false });
    let rows = RowConverter::new(vec![field])?.convert_columns(&[keys])?;
    Ok(Arc::new((0..values.len()).map(|row| values.is_valid(row).then(|| rows.row(row))).collect::<BinaryArray>()))
}

/// A number in the range of `bigint` that depends only on the bytes of `values`, and is the same on all members.
pub fn row_hash(mut values: Vec<Expr>) -> Expr {
    // A row can have no columns.
    values.push(lit(true));
    call(
        "daybook_row_hash",
        values,
        |_, _| Ok(Arc::new(Field::new("hash", DataType::UInt64, false))),
        |args, _| {
            let columns = args.args.iter().map(|value| value.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
            let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
            let rows = RowConverter::new(fields)?.convert_columns(&columns)?;
            let hashes = rows.iter().map(|row| xxh3_64(row.as_ref()) >> 1);
            Ok(ColumnarValue::Array(Arc::new(UInt64Array::from_iter_values(hashes))))
        },
    )
}

/// Returns `value`, which is one of the values that have `key`. The compiler of materialized views recognizes by this
/// name that the result identifies a row if `key` does.
pub fn representative(key: Expr, value: Expr) -> Expr {
    call(
        "representative",
        vec![key, value],
        |args, _| Ok(Arc::clone(&args.arg_fields[1])),
        |args, _| Ok(args.args[1].clone()),
    )
}

/// Returns `value`, or NULL if `key` is NULL, as it is in a grouping set without that member.
pub fn representative_in_set(key: Expr, value: Expr) -> Expr {
    call(
        "representative_in_set",
        vec![key, value],
        |args, _| Ok(Arc::new(args.arg_fields[1].as_ref().clone().with_nullable(true))),
        |args, _| {
            Ok(ColumnarValue::Array(nullif(&args.args[1].to_array(args.number_rows)?, &is_null(&first(&args)?)?)?))
        },
    )
}

/// The key followed by the interval itself, for `min` and `max`.
pub fn sortable_interval(interval: Expr) -> Expr {
    call(
        "sortable_interval",
        vec![interval],
        |args, _| Ok(key_field(&args.arg_fields[0])),
        |args, _| {
            let encode = |own: IntervalMonthDayNano| {
                [&duration(own)[..], &own.months.to_be_bytes(), &own.days.to_be_bytes(), &own.nanoseconds.to_be_bytes()]
                    .concat()
            };
            let encoded: BinaryArray =
                first(&args)?.as_primitive::<IntervalMonthDayNanoType>().iter().map(|own| own.map(encode)).collect();
            Ok(ColumnarValue::Array(Arc::new(encoded)))
        },
    )
}

pub fn interval_of_sortable(sortable: Expr) -> Expr {
    call(
        "interval_of_sortable",
        vec![sortable],
        |_, _| Ok(Arc::new(Field::new("value", INTERVAL, true))),
        |args, _| {
            let decode = |bytes: Option<&[u8]>| {
                let bits = u128::from_be_bytes(*bytes?.last_chunk()?);
                Some(IntervalMonthDayNano::new((bits >> 96) as i32, (bits >> 64) as i32, bits as i64))
            };
            let intervals: IntervalMonthDayNanoArray = first(&args)?.as_binary::<i32>().iter().map(decode).collect();
            Ok(ColumnarValue::Array(Arc::new(intervals)))
        },
    )
}

/// An integer that sorts like a double. DataFusion's grouped `min` and `max` of floats mishandle NaN and the infinities.
pub fn sortable_float(value: Expr) -> Expr {
    call(
        "sortable_float",
        vec![value],
        |_, _| Ok(Arc::new(Field::new("key", DataType::Int64, true))),
        |args, _| {
            let keys = first(&args)?
                .as_primitive::<Float64Type>()
                .unary::<_, Int64Type>(|value| flipped(value.to_bits() as i64));
            Ok(ColumnarValue::Array(Arc::new(keys)))
        },
    )
}

pub fn float_of_sortable(key: Expr) -> Expr {
    call(
        "float_of_sortable",
        vec![key],
        |_, _| Ok(Arc::new(Field::new("value", DataType::Float64, true))),
        |args, _| {
            let values = first(&args)?
                .as_primitive::<Int64Type>()
                .unary::<_, Float64Type>(|key| f64::from_bits(flipped(key) as u64));
            Ok(ColumnarValue::Array(Arc::new(values)))
        },
    )
}

/// A key for groupings and joins from which [`value_of_exact_key`] restores `value`. They would turn a float's -0 into 0.
pub fn exact_key(value: Expr, kind: &DataType) -> Expr {
    if kind.is_floating() { sortable_float(expr_fn::cast(value, DataType::Float64)) } else { value }
}

pub fn value_of_exact_key(key: Expr, kind: &DataType) -> Expr {
    if kind.is_floating() { expr_fn::cast(float_of_sortable(key), kind.clone()) } else { key }
}

/// Converts between a sign with a magnitude and two's complement order, in both directions.
fn flipped(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

fn call(name: &'static str, arguments: Vec<Expr>, returns: Returns, call: Call) -> Expr {
    Function::new(name, Signature::any(arguments.len(), Volatility::Immutable), returns, call).build().call(arguments)
}

fn first(args: &ScalarFunctionArgs) -> Result<ArrayRef> {
    args.args[0].to_array(args.number_rows)
}

fn key_field(field: &FieldRef) -> FieldRef {
    Arc::new(field.as_ref().clone().with_data_type(key_type(field.data_type())))
}

fn key_type(kind: &DataType) -> DataType {
    match kind {
        DataType::List(item) => DataType::List(key_field(item)),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(key_field).collect()),
        _ if *kind == NUMERIC || *kind == INTERVAL => DataType::Binary,
        _ if kind.is_floating() => DataType::Int64,
        _ => kind.clone(),
    }
}

fn keys(values: &ArrayRef) -> Result<ArrayRef> {
    Ok(match key_type(values.data_type()) {
        kind if kind == *values.data_type() => Arc::clone(values),
        DataType::Int64 => {
            let key = |value: f64| if value.is_nan() { i64::MAX } else { flipped((value + 0.0).to_bits() as i64) };
            Arc::new(cast(values, &DataType::Float64)?.as_primitive::<Float64Type>().unary::<_, Int64Type>(key))
        }
        DataType::List(item) => map_elements(values, &item, &keys)?,
        DataType::Struct(fields) => {
            let columns = values.as_struct().columns().iter().map(keys).collect::<Result<_>>()?;
            Arc::new(StructArray::try_new(fields, columns, values.nulls().cloned())?)
        }
        _ => Arc::new(match values.as_binary_opt::<i64>() {
            Some(numbers) => numbers.iter().map(|bytes| bytes.map(Numeric::key)).collect::<BinaryArray>(),
            None => values.as_primitive::<IntervalMonthDayNanoType>().iter().map(|own| own.map(duration)).collect(),
        }),
    })
}

/// The nanoseconds, as bytes that sort like them.
fn duration(interval: IntervalMonthDayNano) -> [u8; 16] {
    let days = i128::from(interval.months) * MONTH_DAYS + i128::from(interval.days);
    ((days * DAY_NANOS + i128::from(interval.nanoseconds)) ^ i128::MIN).to_be_bytes()
}
