//! Replaces one field of an encoded Protobuf message, for a SQL `UPDATE`.
//!
//! The producer may use a newer schema than the table, and decoding and encoding the whole message would drop its new
//! fields. So all other fields keep their bytes, including those that the schema does not have.

use super::schema::{Field, Kind, MessageId, Schema};
use super::wire::{Raw, Wire, put_field};
use super::{read, write};
use crate::extract::{Extractor, Target};
use crate::input::{Input, find, in_field, unknown_field};
use crate::patch::{self, NOT_EXACT};
use crate::path::PathStep;

/// Returns the message `bytes` with `new` at the path.
pub(super) fn message(
    schema: &Schema,
    id: MessageId,
    bytes: &[u8],
    steps: &[PathStep],
    new: &str,
) -> Result<Vec<u8>, String> {
    let (name, rest) = match steps {
        [] => {
            let mut out = Vec::new();
            return write::message(schema, id, Input::parse(new)?, 0, &mut out).map(|()| out);
        }
        [PathStep::Field(name), rest @ ..] => (name, rest),
        [PathStep::Element(index), ..] => return Err(format!("the value has no element {index}")),
    };

    let fields = &schema.messages[id].fields;
    let found = find(fields, |field| &field.name, name, 0).map(|at| &fields[at]);
    // A field that `is_only_in_reader` comes from the table's schema. The record's own schema lacks it, so other
    // readers would not find it.
    let field = found.filter(|field| !field.is_only_in_reader).ok_or_else(|| unknown_field(name))?;
    // A *rival* is another member of the same `oneof`. At most one member may have a value.
    let is_rival = |number| {
        field.oneof.is_some() && fields.iter().any(|other| other.number == number && other.oneof == field.oneof)
    };

    let mut occurrences = Vec::new();
    let mut wire = Wire::new(bytes);
    let mut unread = bytes;
    while let Some((number, _)) = wire.field()? {
        occurrences.push((number, &unread[..unread.len() - wire.rest().len()]));
        unread = wire.rest();
    }
    // Otherwise, setting a member of a `oneof` to null would bring back the member that it had replaced.
    schema.messages[id].remove_replaced(&mut occurrences);

    // The new field takes the place of the old one, or else its place in the order of the numbers.
    let mut others = Vec::with_capacity(bytes.len());
    let mut old = Vec::new();
    let mut insert_at = None;
    let mut has_rival = false;
    for (number, encoded) in occurrences {
        if number == field.number {
            insert_at = Some(others.len());
            old.extend_from_slice(encoded);
        } else {
            insert_at = insert_at.or((number > field.number).then_some(others.len()));
            has_rival |= is_rival(number);
            others.extend_from_slice(encoded);
        }
    }

    let replacement = replacement(schema, id, field, &old, rest, new).map_err(in_field(name))?;
    if has_rival && !replacement.is_empty() {
        return Err(write::oneof_conflict(field));
    }
    let (before, after) = others.split_at(insert_at.unwrap_or(others.len()));
    Ok([before, &replacement, after].concat())
}

/// The bytes that replace `old`, which has all occurrences of `field` in a message of the type `id`.
fn replacement(
    schema: &Schema,
    id: MessageId,
    field: &Field,
    old: &[u8],
    steps: &[PathStep],
    new: &str,
) -> Result<Vec<u8>, String> {
    let encoded = |json: &str| write::field(schema, field, Input::parse(json)?);
    match field.kind {
        _ if steps.is_empty() => encoded(new),
        Kind::Message(inner) if !field.is_repeated => {
            // Concatenating the encoded parts of a message is equivalent to merging them.
            let mut merged = Vec::new();
            let mut wire = Wire::new(old);
            while let Some((_, raw)) = wire.field()? {
                merged.extend_from_slice(read::bytes_of(&raw).ok_or("the value is not a message")?);
            }

            let mut out = Vec::new();
            put_field(&mut out, field.number, Raw::Bytes(&message(schema, inner, &merged, steps, new)?));
            Ok(out)
        }
        // A repeated field or a map is changed through its JSON, provided that this loses nothing.
        _ => {
            let mut all = Extractor::new(&mut [], old.len());
            read::message(schema, id, old, Target::Json, &mut all)?;
            let json = Input::parse(&all.text)?.get(&field.name).ok_or_else(|| unknown_field(&field.name))?.json();
            if encoded(json)? != old {
                return Err(NOT_EXACT.to_owned());
            }
            encoded(&patch::json(json, steps, Some(new))?)
        }
    }
}
