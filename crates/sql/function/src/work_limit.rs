//! Bounds the time and the memory of one call of a SQL function. A statement is *interrupted* by a cancel request, a
//! timeout or a memory limit. If it does not stop soon afterwards, the process that runs all queries and views is
//! ended.
//!
//! Our own loops call [`check_interruption`]. The loops of libraries cannot. If their work grows with the product of two
//! lengths, that product is limited for each row, and a large batch is computed row by row.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringArray};
use datafusion::arrow::compute::kernels::comparison::{ilike, like};
use datafusion::arrow::compute::{cast, concat};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::Result;
use datafusion::logical_expr::expr::Like;
use datafusion::logical_expr::{ColumnarValue, Expr, ScalarFunctionArgs, Signature, Volatility};
use datafusion::physical_expr_common::datum::apply;
use daybook_text::{SqlError, sqlstate};

use crate::{Function, external};

/// The product of two lengths. The slowest functions need about ten seconds for it.
pub(crate) const PRODUCT_MAX: usize = 1 << 30;
/// How much larger than their input the results of one call may be, for a batch of rows.
const GROWTH_BYTES_MAX: usize = 256 << 20;
/// LIKE with a constant pattern up to this length takes linear time, and remains an operator that the optimizer knows.
const SHORT_PATTERN_BYTES_MAX: usize = 128;
/// A pattern can be compiled to a regular expression, which takes hundreds of bytes of memory for each of its bytes.
const PATTERN_BYTES_MAX: usize = 32 << 10;

/// The values of an argument. A constant is not copied for each row.
pub(crate) struct Argument(ArrayRef);

/// Fails with SQLSTATE 57014 if the statement or the view must stop. A session reports the exact reason.
pub(crate) fn check_interruption() -> Result<(), SqlError> {
    match daybook_account::current_interruption() {
        Some(_) => Err(SqlError::new(sqlstate::QUERY_CANCELED, "the computation was canceled")),
        None => Ok(()),
    }
}

/// Fails with SQLSTATE 54000 if `what` must not compare values with these lengths.
pub(crate) fn check_product(what: &str, left: usize, right: usize) -> Result<()> {
    if left.saturating_mul(right) <= PRODUCT_MAX {
        return Ok(());
    }
    let message = format!("the arguments of {what} are too long: {left} times {right} exceeds {PRODUCT_MAX}");
    Err(external(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("shorten one of them")))
}

/// Fails with SQLSTATE 54000 if `name` would add too much to its input. `bytes` has the addition in each row.
pub(crate) fn check_growth(name: &str, bytes: impl IntoIterator<Item = usize>) -> Result<(), SqlError> {
    let bytes = bytes.into_iter().fold(0, usize::saturating_add);
    if bytes <= GROWTH_BYTES_MAX {
        return check_memory(name, bytes);
    }
    let message = format!("requested length too large: {name} adds at most {GROWTH_BYTES_MAX} bytes");
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message))
}

/// Fails with SQLSTATE 53200 if the materialized view or the user that calls `name` lacks the memory for a result of
/// this size.
pub(crate) fn check_memory(name: &str, bytes: usize) -> Result<(), SqlError> {
    // A buffer grows by doubling, and its values are usually copied once.
    if daybook_account::reserve_for_step(bytes.saturating_mul(3)) {
        return Ok(());
    }
    Err(SqlError::new(sqlstate::OUT_OF_MEMORY, format!("the result of {name} needs more memory than is available")))
}

/// Fails with SQLSTATE 54000 if a pattern of this length must not be compiled.
pub(crate) fn check_pattern(bytes: usize) -> Result<()> {
    if bytes <= PATTERN_BYTES_MAX {
        return Ok(());
    }
    let message = format!("the pattern has {bytes} bytes, but the limit is {PATTERN_BYTES_MAX}");
    Err(external(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("to find a long text, use strpos")))
}

/// Runs `call`, whose work in each row is at most the product of the lengths of the first two arguments.
pub(crate) fn in_pieces(
    name: &str,
    args: ScalarFunctionArgs,
    call: &dyn Fn(ScalarFunctionArgs) -> Result<ArrayRef>,
) -> Result<ArrayRef> {
    if total_product(&args)? <= PRODUCT_MAX {
        return call(args);
    }
    row_by_row(name, &args, call)
}

fn row_by_row(
    name: &str,
    args: &ScalarFunctionArgs,
    call: &dyn Fn(ScalarFunctionArgs) -> Result<ArrayRef>,
) -> Result<ArrayRef> {
    let left = Argument::texts(args, 0)?;
    let right = Argument::texts(args, 1)?;
    let mut results = Vec::new();
    for row in 0..args.number_rows {
        check_product(name, left.text(row).map_or(0, str::len), right.text(row).map_or(0, str::len))?;
        check_interruption().map_err(external)?;

        let of_row = |value: &ColumnarValue| match value {
            ColumnarValue::Array(values) => ColumnarValue::Array(values.slice(row, 1)),
            constant => constant.clone(),
        };
        let values = args.args.iter().map(of_row).collect();
        results.push(call(ScalarFunctionArgs { args: values, number_rows: 1, ..args.clone() })?);
    }
    Ok(concat(&Vec::from_iter(results.iter().map(|result| &**result)))?)
}

/// The sum over all rows of the product of the lengths of the first two arguments. 0 if there is only one.
pub(crate) fn total_product(args: &ScalarFunctionArgs) -> Result<usize> {
    if args.args.len() < 2 {
        return Ok(0);
    }
    let left = Argument::texts(args, 0)?;
    let right = Argument::texts(args, 1)?;
    let product = |row| Some(left.text(row)?.len() * right.text(row)?.len());
    Ok((0..args.number_rows).filter_map(product).fold(0, usize::saturating_add))
}

/// A call that replaces the `LIKE` or `ILIKE` in `test` if its pattern can be long.
pub(crate) fn bounded_like(test: &Like) -> Option<Expr> {
    let constant = test.pattern.as_literal().map(|pattern| pattern.try_as_str().flatten().map_or(0, str::len));
    if constant.is_some_and(|bytes| bytes <= SHORT_PATTERN_BYTES_MAX) {
        return None;
    }

    let name = if test.case_insensitive { "daybook_ilike" } else { "daybook_like" };
    let function = Function::new(
        name,
        Signature::any(2, Volatility::Immutable),
        |args, _| {
            let is_nullable = args.arg_fields.iter().any(|field| field.is_nullable());
            Ok(Arc::new(Field::new("value", DataType::Boolean, is_nullable)))
        },
        |args, name| like_in_pieces(args, name).map(ColumnarValue::Array),
    );
    let call = function.with_setting(name).build().call(vec![(*test.expr).clone(), (*test.pattern).clone()]);
    Some(if test.negated { !call } else { call })
}

fn like_in_pieces(args: ScalarFunctionArgs, name: &str) -> Result<ArrayRef> {
    let patterns = Argument::texts(&args, 1)?;
    let longest = (0..args.number_rows).filter_map(|row| patterns.text(row)).map(str::len).max().unwrap_or(0);
    check_pattern(longest)?;

    // Compiling another long pattern for each row is slow, even if the texts are short.
    let call = |args: ScalarFunctionArgs| matches_pattern(&args, name);
    if longest > SHORT_PATTERN_BYTES_MAX && matches!(args.args[1], ColumnarValue::Array(_)) {
        return row_by_row("LIKE", &args, &call);
    }
    in_pieces("LIKE", args, &call)
}

fn matches_pattern(args: &ScalarFunctionArgs, name: &str) -> Result<ArrayRef> {
    let text = |at: usize| args.args[at].cast_to(&DataType::Utf8, None);
    let mut both = [text(0)?, text(1)?];
    let mut ignores_case = name != "daybook_like";
    // For most patterns, `ilike` compiles a regular expression, which takes longer than testing a thousand rows.
    if ignores_case
        && let Some(patterns) = ascii_lowercase(&both[1])
        && let Some(texts) = ascii_lowercase(&both[0])
    {
        both = [texts, patterns];
        ignores_case = false;
    }

    let kernel = if ignores_case { ilike } else { like };
    apply(&both[0], &both[1], |texts, patterns| Ok(Arc::new(kernel(texts, patterns)?)))?.into_array(args.number_rows)
}

/// `None` unless `texts` has only ASCII.
fn ascii_lowercase(texts: &ColumnarValue) -> Option<ColumnarValue> {
    match texts {
        ColumnarValue::Scalar(text) => {
            let text = text.try_as_str()?.filter(|text| text.is_ascii())?;
            Some(ColumnarValue::Scalar(text.to_ascii_lowercase().into()))
        }
        ColumnarValue::Array(texts) => {
            let texts = texts.as_string_opt::<i32>().filter(|texts| texts.is_ascii())?;
            let lower = StringArray::from_iter(texts.iter().map(|text| text.map(str::to_ascii_lowercase)));
            Some(ColumnarValue::Array(Arc::new(lower)))
        }
    }
}

impl Argument {
    pub fn texts(args: &ScalarFunctionArgs, at: usize) -> Result<Self> {
        Ok(Self(cast(&args.args[at].to_array(1)?, &DataType::Utf8)?))
    }

    pub fn counts(args: &ScalarFunctionArgs, at: usize) -> Result<Self> {
        Ok(Self(cast(&args.args[at].to_array(1)?, &DataType::Int64)?))
    }

    pub fn any(args: &ScalarFunctionArgs, at: usize) -> Result<Self> {
        args.args[at].to_array(1).map(Self)
    }

    /// The text in `row`. Returns `None` for NULL, and if these are not [`Self::texts`].
    pub fn text(&self, row: usize) -> Option<&str> {
        Some(self.0.as_string_opt::<i32>()?.value(self.index(row)?))
    }

    /// The number in `row`. Returns 0 for NULL, for a negative number, and if these are not [`Self::counts`].
    pub fn count(&self, row: usize) -> usize {
        let count = self.0.as_primitive_opt::<Int64Type>().zip(self.index(row));
        count.map_or(0, |(counts, at)| usize::try_from(counts.value(at)).unwrap_or(0))
    }

    /// The number of elements. 0 for NULL and for a value that is not an array.
    pub fn elements(&self, row: usize) -> usize {
        self.0.as_list_opt::<i32>().zip(self.index(row)).map_or(0, |(lists, at)| lists.value_length(at) as usize)
    }

    /// The average size of a value.
    pub fn value_bytes(&self) -> usize {
        let bytes = self.0.to_data().get_slice_memory_size().unwrap_or(0);
        bytes.div_ceil(self.0.len().max(1)).max(1)
    }

    fn index(&self, row: usize) -> Option<usize> {
        Some(if self.0.len() == 1 { 0 } else { row }).filter(|at| self.0.is_valid(*at))
    }
}
