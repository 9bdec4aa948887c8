//! The functions that work with the subscripts and bounds of arrays, such as `generate_subscripts`, and the one that
//! expands an array into pairs of an element and its subscript. PostgreSQL's drivers use the latter in their catalog
//! queries, to list the columns of a key.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Int32Array, Int64Array, ListArray, StructArray, new_empty_array,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::kernels::{cmp::distinct, zip::zip};
use datafusion::arrow::compute::{cast, is_null, nullif};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, Signature, Volatility, lit};
use daybook_text::sqlstate;

use crate::Function;
use crate::builder::{Call, Returns};

const NUMBERS: Returns =
    |_, _| Ok(Arc::new(Field::new_list("value", Field::new_list_field(DataType::Int32, true), true)));

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let any = Signature::any(1, Volatility::Immutable);
    let returns: Returns = |_, _| Ok(Arc::new(Field::new("value", DataType::List(item()), true)));
    let number: Returns = |_, _| Ok(Arc::new(Field::new("value", DataType::Int32, true)));
    let any_two = Signature::any(2, Volatility::Immutable);
    vec![
        Function::new(
            "daybook_or_empty",
            any.clone(),
            |args, _| Ok(Arc::clone(&args.arg_fields[0])),
            |args, _| or_empty(&args),
        )
        .build(),
        Function::new("_pg_expandarray", any, returns, |args, _| expand(&args)).build(),
        Function::new("generate_subscripts", any_two.clone(), NUMBERS, |args, _| subscripts(&args)).build(),
        Function::new("array_upper", any_two.clone(), number, |args, _| bounds(&args, |length| length)).build(),
        Function::new("array_lower", any_two, number, |args, _| bounds(&args, |_| 1)).build(),
    ]
}

/// The positions of the elements of `list`, from 1. Unlike `generate_subscripts`, this accepts a list of arrays.
pub fn positions(list: Expr) -> Expr {
    let any_two = Signature::any(2, Volatility::Immutable);
    Function::new("daybook_positions", any_two, NUMBERS, |args, _| subscripts(&args)).build().call(vec![list, lit(1)])
}

/// Returns an array of arrays unchanged, or fails if those are NULL, empty or of different lengths.
pub fn rectangular(arrays: Expr) -> Expr {
    let check: Call = |args, _| {
        for rows in args.args[0].to_array(1)?.as_list_opt::<i32>().into_iter().flat_map(ListArray::iter).flatten() {
            let mut lengths: Vec<_> = rows
                .as_list_opt::<i32>()
                .into_iter()
                .flat_map(ListArray::iter)
                .map(|row| row.map_or(0, |row| row.len()))
                .collect();
            lengths.dedup();
            if lengths.len() > 1 || lengths.contains(&0) {
                return Err(crate::failure(
                    sqlstate::ARRAY_SUBSCRIPT_ERROR,
                    "the arrays inside an array must have one length, and must not be NULL or empty; use jsonb",
                ));
            }
        }
        Ok(args.args[0].clone())
    };
    Function::new(
        "rectangular",
        Signature::any(1, Volatility::Immutable),
        |args, _| Ok(Arc::clone(&args.arg_fields[0])),
        check,
    )
    .build()
    .call(vec![arrays])
}

/// An element and its subscript, starting at 1.
fn parts() -> Fields {
    ["x", "n"].into_iter().map(|name| Field::new(name, DataType::Int32, true)).collect()
}

fn item() -> FieldRef {
    Arc::new(Field::new_list_field(DataType::Struct(parts()), true))
}

/// Replaces NULL by an empty array.
fn or_empty(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    // The cast restores the annotation of the elements, such as `uuid`.
    let arrays = cast(&args.args[0].to_array(args.number_rows)?, args.return_type())?;
    let DataType::List(item) = arrays.data_type() else { return Ok(ColumnarValue::Array(arrays)) };
    let empty = ListArray::try_new(
        Arc::clone(item),
        OffsetBuffer::new_zeroed(arrays.len()),
        new_empty_array(item.data_type()),
        None,
    )?;
    Ok(ColumnarValue::Array(zip(&is_null(&arrays)?, &empty, &arrays)?))
}

/// The array of each row, or NULL if a second argument names another dimension than the first.
fn lists(args: &ScalarFunctionArgs) -> Result<ListArray> {
    let mut lists = args.args[0].to_array(args.number_rows)?;
    if args.args.len() == 1 || !matches!(lists.data_type(), DataType::List(_)) {
        lists = cast(&lists, &DataType::new_list(DataType::Int32, true))?;
    }
    if let Some(dimensions) = args.args.get(1) {
        let dimensions = cast(&dimensions.to_array(args.number_rows)?, &DataType::Int64)?;
        lists = nullif(&lists, &distinct(&dimensions, &Int64Array::new_scalar(1))?)?;
    }
    Ok(lists.as_list::<i32>().clone())
}

/// Applies `bound` to the length of each non-empty array.
fn bounds(args: &ScalarFunctionArgs, bound: fn(i32) -> i32) -> Result<ColumnarValue> {
    let of_list = |list: Option<ArrayRef>| i32::try_from(list?.len()).ok().filter(|length| *length > 0).map(bound);
    Ok(ColumnarValue::Array(Arc::new(lists(args)?.iter().map(of_list).collect::<Int32Array>())))
}

/// The subscripts of each array, from 1 to its length.
fn all_subscripts(lists: &ListArray) -> Int32Array {
    lists.offsets().windows(2).flat_map(|ends| 1..=ends[1] - ends[0]).collect()
}

fn subscripts(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let lists = lists(args)?;
    let item = Arc::new(Field::new_list_field(DataType::Int32, true));
    let lengths = OffsetBuffer::from_lengths(lists.offsets().lengths());
    let numbers = ListArray::try_new(item, lengths, Arc::new(all_subscripts(&lists)), lists.nulls().cloned())?;
    Ok(ColumnarValue::Array(Arc::new(numbers)))
}

fn expand(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let lists = lists(args)?;
    let offsets = lists.offsets();
    let first = offsets[0] as usize;
    let last = offsets[lists.len()] as usize;
    let elements = lists.values().slice(first, last - first);
    let pairs = StructArray::try_new(parts(), vec![elements, Arc::new(all_subscripts(&lists))], None)?;
    let lengths = OffsetBuffer::from_lengths(offsets.lengths());
    let expanded = ListArray::try_new(item(), lengths, Arc::new(pairs), lists.nulls().cloned())?;
    Ok(ColumnarValue::Array(Arc::new(expanded)))
}
