//! Turns `LIMIT` and `OFFSET` into bounds for the number of a row. The planner needs that where it computes a limit
//! with a window function, as for `FETCH FIRST … WITH TIES`. For example, `OFFSET 10 LIMIT 5` keeps the rows whose
//! number is above 10 and at most 15.
//!
//! The values can be parameters, so the planner cannot compute the bounds. The optimizer does when it knows the values.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray, UInt64Array};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Int64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility, lit,
};
use daybook_text::sqlstate;

use crate::{Function, failure};

/// `LIMIT daybook_with_ties(n)` stands for `FETCH FIRST n ROWS WITH TIES` until the plan exists. It is never computed.
pub const WITH_TIES_MARK: &str = "daybook_with_ties";

/// No result has more rows. A view can compute its first rows only if their number fits a `bigint`.
const ROWS_MAX: u64 = i64::MAX.unsigned_abs();

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let mark = Function::new(WITH_TIES_MARK, Signature::any(1, Volatility::Immutable), row_number_field, |_, _| {
        Err(failure(sqlstate::FEATURE_NOT_SUPPORTED, "WITH TIES is not supported in this place"))
    });
    vec![mark.build()]
}

/// The number of rows that `OFFSET offset` skips.
pub fn skipped_rows(offset: Expr) -> Expr {
    let signature = Signature::any(1, Volatility::Immutable);
    let function = Function::new("skipped_rows", signature, row_number_field, |args, _| {
        let skipped = offsets(&args)?.into_iter().map(Option::unwrap_or_default);
        Ok(ColumnarValue::Array(Arc::new(UInt64Array::from_iter_values(skipped))))
    });
    function.build().call(vec![row_count(Some(offset))])
}

/// The number of the last row that `OFFSET offset LIMIT limit` returns, counted from 1. It is 0 if the limit is 0.
pub fn last_row(offset: Option<Expr>, limit: Expr) -> Expr {
    let signature = Signature::any(2, Volatility::Immutable);
    let function = Function::new("last_row", signature, row_number_field, |args, _| {
        let offsets = offsets(&args)?;
        let limits = counts(&args, 1, "LIMIT", sqlstate::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE)?;
        let last = offsets.into_iter().zip(limits).map(|(offset, limit)| match limit {
            None => ROWS_MAX,
            Some(0) => 0,
            Some(limit) => (offset.unwrap_or_default() + limit).min(ROWS_MAX),
        });
        Ok(ColumnarValue::Array(Arc::new(UInt64Array::from_iter_values(last))))
    });
    function.build().call(vec![row_count(offset), row_count(Some(limit))])
}

/// An absent clause is the same as NULL. A parameter without a type is a `bigint`.
fn row_count(value: Option<Expr>) -> Expr {
    match value {
        Some(Expr::Placeholder(mut parameter)) => {
            parameter.field.get_or_insert_with(|| Arc::new(Field::new("", DataType::Int64, true)));
            Expr::Placeholder(parameter)
        }
        Some(value) => value,
        None => lit(ScalarValue::Int64(None)),
    }
}

fn row_number_field(_: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    Ok(Arc::new(Field::new("rows", DataType::UInt64, false)))
}

fn offsets(args: &ScalarFunctionArgs) -> Result<Vec<Option<u64>>> {
    counts(args, 0, "OFFSET", sqlstate::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE)
}

/// The values of the argument at `at`. Fails with `code` if one is negative.
fn counts(args: &ScalarFunctionArgs, at: usize, clause: &str, code: &'static str) -> Result<Vec<Option<u64>>> {
    let values = args.args[at].to_array(args.number_rows)?;
    if !(values.data_type().is_integer() || values.data_type().is_string() || values.data_type().is_null()) {
        return Err(failure(sqlstate::DATATYPE_MISMATCH, format!("the argument of {clause} must be an integer")));
    }

    let values = cast_with_options(&values, &DataType::Int64, &CastOptions { safe: false, ..CastOptions::default() })?;
    let checked =
        |count: i64| u64::try_from(count).map_err(|_| failure(code, format!("{clause} must not be negative")));
    values.as_primitive::<Int64Type>().iter().map(|count| count.map(checked).transpose()).collect()
}
