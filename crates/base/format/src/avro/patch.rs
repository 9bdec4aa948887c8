//! Replaces one field of an Avro value, for a SQL `UPDATE`.
//!
//! Decoding and encoding the whole value could change the fields that the statement does not set. An Avro record is
//! only its fields one after the other, without lengths or offsets. So this file finds the bytes of the one field, and
//! puts the new bytes in their place.

use super::read;
use super::schema::{Schema, Type, TypeId};
use super::write::AvroWriter;
use crate::extract::{Extractor, Target};
use crate::input::{Input, find, in_field, unknown_field};
use crate::patch::{self, NOT_EXACT};
use crate::path::PathStep;

/// `bytes` begins with a value of the type `id`. Returns them with `new` at the path within that value. `new` is JSON,
/// and `steps` is the path.
pub(super) fn value(
    schema: &Schema,
    id: TypeId,
    bytes: &[u8],
    steps: &[PathStep],
    new: &str,
) -> Result<Vec<u8>, String> {
    match (schema.get(id), steps) {
        (Type::Record(record), [PathStep::Field(name), rest @ ..]) => {
            let at = find(&record.fields, |field| &field.name, name, 0).ok_or_else(|| unknown_field(name))?;
            let mut start = 0;
            for earlier in &record.fields[..at] {
                start += read::length(schema, earlier.id, &bytes[start..])?;
            }

            let patched = value(schema, record.fields[at].id, &bytes[start..], rest, new).map_err(in_field(name))?;
            return Ok([&bytes[..start], &patched].concat());
        }
        (Type::Union(branches), [_, ..]) => {
            let (branch, rest) = read::branch(schema, branches, bytes)?;
            if let Type::Record(_) = schema.get(branch) {
                return Ok([&bytes[..bytes.len() - rest.len()], &value(schema, branch, rest, steps, new)?].concat());
            }
        }
        _ => {}
    }

    let (old, after) = bytes.split_at(read::length(schema, id, bytes)?);
    if steps.is_empty() {
        return Ok([&encoded(schema, id, new)?, after].concat());
    }

    // An array or a map is changed through its JSON, provided that this loses nothing.
    let mut json = Extractor::new(&mut [], old.len());
    read::value(schema, id, old, Target::Json, &mut json)?;
    if encoded(schema, id, &json.text)? != old {
        return Err(NOT_EXACT.to_owned());
    }
    Ok([&encoded(schema, id, &patch::json(&json.text, steps, Some(new))?)?, after].concat())
}

fn encoded(schema: &Schema, id: TypeId, json: &str) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    AvroWriter::new(schema, json.len(), &mut out).value(id, Input::parse(json)?)?;
    Ok(out)
}
