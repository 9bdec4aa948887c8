//! `length` of text and bytes, `repeat` with a size limit, and `SIMILAR TO` patterns.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, Int32Array, StringArray, StringBuilder};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};

use super::Function;
use super::json_operators::texts_of;
use super::text::text_field;

/// The maximum total output of one call for a batch of rows.
const REPEATED_BYTES_MAX: usize = 256 * 1024 * 1024;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let any = |count| Signature::any(count, Volatility::Immutable);
    let whole: super::Returns = |_, _| Ok(Arc::new(Field::new("length", DataType::Int32, true)));
    vec![
        Function::new("length", any(1), whole, |args, _| length(&args)).build(),
        Function::new("repeat", any(2), |_, _| Ok(text_field()), |args, _| repeat(&args)).build(),
        Function::new("similar_to_escape", any(2), |_, _| Ok(text_field()), |args, _| similar_to_escape(&args)).build(),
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
        repeated.append_value(text.repeat(count));
    }
    Ok(ColumnarValue::Array(Arc::new(repeated.finish())))
}

/// Converts a `SIMILAR TO` pattern to a regular expression.
fn similar_to_escape(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let (patterns, escapes) = (texts_of(args, 0)?, texts_of(args, 1)?);
    let rewrite = |(pattern, escape): (Option<&str>, Option<&str>)| Some(similar(pattern?, escape?.chars().next()));
    let rewritten: StringArray = patterns.iter().zip(escapes.iter()).map(rewrite).collect();
    Ok(ColumnarValue::Array(Arc::new(rewritten)))
}

fn similar(pattern: &str, escape: Option<char>) -> String {
    let mut out = "^(?s:".to_owned();
    let mut is_in_set = false;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => {
                out.extend(characters.next().map(|escaped| regex::escape(&escaped.to_string())));
            }
            '[' | ']' => {
                is_in_set = character == '[';
                out.push(character);
            }
            '\\' => out.push_str("\\\\"),
            _ if is_in_set => out.push(character),
            '%' => out.push_str(".*"),
            '_' => out.push('.'),
            '(' => out.push_str("(?:"),
            '.' | '^' | '$' => out.extend(['\\', character]),
            other => out.push(other),
        }
    }
    out + ")$"
}
