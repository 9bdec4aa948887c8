//! Replaces one part of a JSON text, for a SQL `UPDATE`.
//!
//! A record can have fields that the table does not know, and they must survive. So the text is not parsed and printed
//! again: all other bytes stay as they are. For example, setting `$.b` to 3 turns `{"a": 1.50, "b": 2}` into
//! `{"a": 1.50, "b": 3}`.
//!
//! A `Slot` has the kind of a JSON value and its byte range in the text, for a string without the quotes. `Kind::Plain`
//! and `Kind::Escaped` are strings without and with escapes.

use daybook_types::codec::write_json_string;

use crate::error::Mismatch;
use crate::input::Input;
use crate::json::{self, Kind, Slot};
use crate::path::PathStep;

/// No decoder reads a deeper value.
pub(crate) const STEPS_MAX: usize = 128;
/// The error with which Avro and Protobuf refuse to change a list or a map, if its conversion to JSON loses something.
pub(crate) const NOT_EXACT: &str = "the part around the field cannot be encoded again with the same bytes";

/// Returns `text` with `new` at the path, and creates the objects that the path needs. `None` removes a field.
pub(crate) fn json(text: &str, steps: &[PathStep], new: Option<&str>) -> Result<String, Mismatch> {
    let value = json::whole(text).ok_or("the value is not valid JSON")?;
    let Some((step, rest)) = steps.split_first() else { return Ok(spliced(text, value, new.unwrap_or("null"))) };

    let found = match (step, value.kind) {
        (PathStep::Field(name), Kind::Object) => {
            let fields = Vec::from_iter(json::fields(text, value));
            // As for a reader, the exact name is preferred, and the last of several fields counts.
            let exact = fields.iter().rposition(|(field, _)| field == name);
            match exact.or_else(|| fields.iter().rposition(|(field, _)| json::eq_ignore_case(name, field.as_bytes()))) {
                Some(at) if rest.is_empty() && new.is_none() => return Ok(without_field(text, value, &fields, at)),
                found => found.map(|at| fields[at].1),
            }
        }
        (PathStep::Element(index), Kind::Array) => element(text, value, *index),
        _ => None,
    };
    if let Some(slot) = found {
        return Ok(spliced(text, slot, &json(&text[with_quotes(slot)], rest, new)?));
    }

    match (step, value.kind) {
        _ if new.is_none() => Ok(text.to_owned()),
        (PathStep::Field(_), Kind::Null) => Ok(spliced(text, value, &json("{}", steps, new)?)),
        (PathStep::Field(name), Kind::Object) => Ok(with_field(text, value, name, &json("null", rest, new)?)),
        (PathStep::Field(_), _) => Err(Input::parse(text)?.is_not("an object")),
        (PathStep::Element(index), _) => Err(format!("the value has no element {index}")),
    }
}

fn element(text: &str, array: Slot, index: usize) -> Option<Slot> {
    let mut indexes = 0..;
    let is_other = |slot| if indexes.next() == Some(index) { Err(slot) } else { Ok(()) };
    let found = json::for_each_element(array.of(text), is_other).err()?;
    Some(Slot { start: array.start + found.start, end: array.start + found.end, ..found })
}

fn with_field(text: &str, object: Slot, name: &str, value: &str) -> String {
    let last_end = json::fields(text, object).last().map(|(_, slot)| with_quotes(slot).end);
    let (before, after) = text.split_at(last_end.unwrap_or(object.start + 1));

    let mut out = before.to_owned();
    out.extend(last_end.map(|_| ','));
    write_json_string(&mut out, name);
    out + ":" + value + after
}

fn without_field(text: &str, object: Slot, fields: &[(String, Slot)], at: usize) -> String {
    let after = &text[with_quotes(fields[at].1).end..];
    match at.checked_sub(1) {
        Some(previous) => [&text[..with_quotes(fields[previous].1).end], after].concat(),
        None => [&text[..=object.start], after.trim_ascii_start().strip_prefix(',').unwrap_or(after)].concat(),
    }
}

fn spliced(text: &str, slot: Slot, new: &str) -> String {
    let old = with_quotes(slot);
    [&text[..old.start], new, &text[old.end..]].concat()
}

fn with_quotes(slot: Slot) -> std::ops::Range<usize> {
    let quote = usize::from(matches!(slot.kind, Kind::Plain | Kind::Escaped));
    slot.start - quote..slot.end + quote
}

#[cfg(test)]
mod tests;
