//! Converts a JSON value that a decoder has found in a record to the text that a `jsonb` column stores. That text is
//! normalized as in PostgreSQL, so `{"b":1,"a":2}` becomes `{"a": 2, "b": 1}`.

use daybook_format::json::{Kind, Slot, unescaped};
use daybook_value::Json;

/// The jsonb text of a scanned value of `text`.
pub(crate) fn normalised(text: &str, slot: Slot) -> String {
    let raw = slot.of(text);
    let value = match slot.kind {
        Kind::Missing => Some(Json::Null),
        Kind::Plain => Some(Json::String(raw.into())),
        Kind::Escaped => Some(Json::String(unescaped(raw).into())),
        _ => Json::parse_with(raw, |quoted| Some(unescaped(&quoted[1..quoted.len() - 1]))),
    };
    // The parser accepts everything that the scanner accepts. If it did not, the original text would still be valid JSON.
    let Some(value) = value else { return raw.to_owned() };
    let mut out = String::with_capacity(raw.len() + 16);
    value.write(&mut out);
    out
}

#[cfg(test)]
mod tests;
