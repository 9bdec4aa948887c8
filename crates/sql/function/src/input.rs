//! The casts from text to `uuid` and to `bytea`, which Arrow cannot do as PostgreSQL does.
//!
//! A `uuid` is stored as text, so its cast checks the value and normalizes it to lower case with four hyphens. Equal
//! values then have equal bytes. A `bytea` is read from `\x` and hexadecimal digits, or from the older form with
//! backslashes.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, BinaryBuilder, ListArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, exec_datafusion_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility};
use daybook_types::uuid_of_text;

use crate::text::texts_of;
use crate::{Function, uuid_field};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        uuid_input(),
        Function::new(
            "bytea_in",
            Signature::any(1, Volatility::Immutable),
            |_, _| Ok(Arc::new(Field::new("bytea", DataType::Binary, true))),
            |args, _| bytea_in(&args),
        )
        .build(),
    ]
}

/// The function that converts a text, or each text of an array, to a UUID.
pub fn uuid_input() -> Arc<ScalarUDF> {
    Function::new(
        "uuid_in",
        Signature::any(1, Volatility::Immutable),
        |args, _| Ok(Arc::new(uuids_like("uuid", args.arg_fields[0].data_type()))),
        |args, _| uuid_in(&args.args[0].to_array(args.number_rows)?).map(ColumnarValue::Array),
    )
    .build()
}

/// A field of UUIDs with the dimensions of `kind`.
fn uuids_like(name: &str, kind: &DataType) -> Field {
    match kind {
        DataType::List(item) => Field::new_list(name, uuids_like("item", item.data_type()), true),
        _ => uuid_field(name),
    }
}

fn uuid_in(values: &ArrayRef) -> Result<ArrayRef> {
    if let Some(lists) = values.as_list_opt::<i32>() {
        let (item, offsets, items, nulls) = lists.clone().into_parts();
        let item = Arc::new(uuids_like("item", item.data_type()));
        return Ok(Arc::new(ListArray::try_new(item, offsets, uuid_in(&items)?, nulls)?));
    }
    let read = |text: &str| {
        let read = uuid_of_text(text).map(|uuid| uuid.to_string());
        read.ok_or_else(|| exec_datafusion_err!("invalid input syntax for type uuid: {}", shortened(text)))
    };
    let texts = cast(values, &DataType::Utf8)?;
    if texts.as_string::<i32>().iter().flatten().all(is_stored_uuid) {
        return Ok(texts);
    }
    let read = texts.as_string::<i32>().iter().map(|text| text.map(read).transpose());
    Ok(Arc::new(read.collect::<Result<StringArray>>()?))
}

/// Whether the text already has the form in which a UUID is stored: lower case, with the usual four hyphens.
pub(crate) fn is_stored_uuid(text: &str) -> bool {
    const FORM: &[u8; 36] = b"00000000-0000-0000-0000-000000000000";
    let fits = |byte: u8, form: u8| if form == b'-' { byte == b'-' } else { matches!(byte, b'0'..=b'9' | b'a'..=b'f') };
    // Without an early return, the compiler compares many bytes at once.
    text.len() == FORM.len() && text.bytes().zip(FORM).fold(true, |all, (byte, form)| all & fits(byte, *form))
}

fn bytea_in(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    if args.arg_fields[0].data_type() == &DataType::Binary {
        return Ok(args.args[0].clone());
    }
    let mut read = BinaryBuilder::new();
    for text in texts_of(args, 0)?.iter() {
        match text {
            Some(text) => {
                let bytes = bytea_of_text(text);
                let invalid = || exec_datafusion_err!("invalid input syntax for type bytea: {}", shortened(text));
                read.append_value(bytes.ok_or_else(invalid)?);
            }
            None => read.append_null(),
        }
    }
    Ok(ColumnarValue::Array(Arc::new(read.finish())))
}

fn shortened(text: &str) -> String {
    text.chars().take(80).collect()
}

/// Parses a `bytea`: `\x` and hexadecimal digits, or PostgreSQL's older form with backslashes. Returns `None` if the
/// text is invalid.
pub fn bytea_of_text(text: &str) -> Option<Vec<u8>> {
    if let Some(hex) = text.strip_prefix("\\x") {
        let digits = hex.bytes().filter(|byte| !byte.is_ascii_whitespace());
        let digits =
            digits.map(|byte| char::from(byte).to_digit(16).map(|digit| digit as u8)).collect::<Option<Vec<_>>>()?;
        return (digits.len() % 2 == 0).then(|| digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect());
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        (bytes, rest) = match (first, after) {
            (b'\\', [b'\\', after @ ..]) => (push(bytes, b'\\'), after),
            (b'\\', [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', after @ ..]) => {
                (push(bytes, (a - b'0') << 6 | (b - b'0') << 3 | (c - b'0')), after)
            }
            (b'\\', _) => return None,
            (byte, after) => (push(bytes, *byte), after),
        };
    }
    Some(bytes)
}

fn push(mut bytes: Vec<u8>, byte: u8) -> Vec<u8> {
    bytes.push(byte);
    bytes
}
