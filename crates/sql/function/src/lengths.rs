//! Three small groups of string functions:
//!
//! - `length`, which counts the characters of a text or the bytes of a `bytea`.
//! - `repeat`, with a limit on the size of its result, so that one call cannot exhaust the memory.
//! - `daybook_char`, which the planner inserts to mark a padded text as `char(n)`, because Arrow has no such type.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, Int32Array, StringBuilder};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};

use crate::builder::Returns;
use crate::text::{text_field, texts_of};
use crate::work_limit::check_memory;
use crate::{Function, external};

/// The field metadata key that holds the length of a `char(n)`.
pub const PADDED_KEY: &str = "padded_length";

/// The maximum total output of one call for a batch of rows.
const REPEATED_BYTES_MAX: usize = 256 * 1024 * 1024;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let any = |count| Signature::any(count, Volatility::Immutable);
    let whole: Returns = |_, _| Ok(Arc::new(Field::new("length", DataType::Int32, true)));
    vec![
        Function::new("length", any(1), whole, |args, _| length(&args)).build(),
        Function::new("repeat", any(2), |_, _| Ok(text_field()), |args, _| repeat(&args)).build(),
        Function::new("daybook_char", any(2), padded_field, |args, _| args.args[0].cast_to(&DataType::Utf8, None))
            .build(),
    ]
}

/// Characters of a text, bytes of a `bytea`.
fn length(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let lengths: Int32Array = if args.arg_fields[0].data_type() == &DataType::Binary {
        let values = args.args[0].to_array(args.number_rows)?;
        values.as_binary::<i32>().iter().map(|value| value.map(|value| value.len() as i32)).collect()
    } else {
        let characters = |text: &str| if text.is_ascii() { text.len() } else { text.chars().count() };
        texts_of(args, 0)?.iter().map(|text| text.map(|text| characters(text) as i32)).collect()
    };
    Ok(ColumnarValue::Array(Arc::new(lengths)))
}

fn repeat(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let texts = texts_of(args, 0)?;
    let counts = cast(&args.args[1].to_array(args.number_rows)?, &DataType::Int64)?;
    let mut repeated = StringBuilder::new();
    let mut left = REPEATED_BYTES_MAX;
    for (text, count) in texts.iter().zip(counts.as_primitive::<Int64Type>()) {
        let (Some(text), Some(count)) = (text, count) else {
            repeated.append_null();
            continue;
        };
        let count = usize::try_from(count).unwrap_or(0);
        let Some(rest) = text.len().checked_mul(count).and_then(|bytes| left.checked_sub(bytes)) else {
            return exec_err!("requested length too large: repeat returns at most {REPEATED_BYTES_MAX} bytes");
        };
        left = rest;
        check_memory("repeat", REPEATED_BYTES_MAX - left).map_err(external)?;
        repeated.append_value(text.repeat(count));
    }
    Ok(ColumnarValue::Array(Arc::new(repeated.finish())))
}

/// `daybook_char(text, n)` marks a padded text as `char(n)`.
fn padded_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    let mut field = crate::fields::marked("text", DataType::Utf8, "bpchar");
    field
        .metadata_mut()
        .insert(PADDED_KEY.to_owned(), args.scalar_arguments[1].map(ToString::to_string).unwrap_or_default());
    Ok(Arc::new(field))
}
