//! Generates an Avro, Protobuf or JSON schema from a list of columns. The server needs one when it writes rows to a
//! topic whose values must have a registered schema.
//!
//! Every field is optional, so adding or removing a column is backward compatible. The same columns give the same text.
//!
//! A column is given as a `NamedShape`: its name, and its type in a form that is common to all three languages.

use std::fmt::Write as _;

use daybook_types::codec::write_json_string;
use daybook_types::{Schema, SchemaSource, SchemaType};
use prost_reflect::MessageDescriptor;

use crate::avro::JSON_ATTRIBUTE;
use crate::input::Input;
use crate::shape::{NamedShape, Shape};

/// The start of all full names in a *derived* schema, which is one that this file has generated.
pub(crate) const NAMESPACE: &str = "daybook.topics.";
/// The Protobuf message that wraps JSON text.
pub(crate) const JSON_MESSAGE: &str = "JsonText";

/// A schema for values with these `fields`. `previous` is the version that it follows.
pub fn derive_schema(
    schema_type: SchemaType,
    topic: &str,
    fields: &[NamedShape],
    previous: Option<&SchemaSource>,
) -> Schema {
    let space = format!("{NAMESPACE}{}", identifier(&topic.replace(['.', '-'], "_")));
    let previous = previous.filter(|previous| previous.schema.schema_type == schema_type);

    let text = match schema_type {
        SchemaType::Avro => avro_record(&format!("{space}.Value"), fields),
        SchemaType::Json => {
            let keywords = json_object(fields, previous.and_then(|previous| Input::parse(&previous.schema.text).ok()));
            format!(
                r#"{{"$schema":"http://json-schema.org/draft-07/schema#","title":"{space}.Value","type":"object",{keywords}}}"#
            )
        }
        SchemaType::Protobuf => {
            let previous = previous.and_then(|previous| crate::schema::protobuf_file(previous).ok()?.messages().next());
            format!(
                "syntax = \"proto3\";\npackage {space};\n\nimport \"google/protobuf/timestamp.proto\";\n\n{}\n\
                 message {JSON_MESSAGE} {{\n  string text = 1;\n}}\n",
                protobuf_message("Value", fields, previous.as_ref())
            )
        }
    };
    Schema::new(schema_type, text)
}

/// Whether [`derive_schema`] has made the schema.
pub fn is_derived(schema: &Schema) -> bool {
    schema.text.contains(NAMESPACE)
}

/// The column that a field holds. `scope` is the full name of the field or its record.
pub(crate) fn column_name(scope: &str, field: &str) -> String {
    let escape = |text: &str| {
        let (digits, _) = text.strip_prefix("_U")?.split_once('_')?;
        Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, digits.len() + 3))
    };

    let mut name = String::new();
    let mut rest = field;
    while let Some(first) = rest.chars().next() {
        let (character, bytes) =
            escape(rest).filter(|_| scope.starts_with(NAMESPACE)).unwrap_or((first, first.len_utf8()));
        name.push(character);
        rest = &rest[bytes..];
    }
    name
}

/// Replaces each character that Avro and Protobuf do not allow: a space becomes `_U20_`.
fn identifier(name: &str) -> String {
    let mut out = String::new();
    for (at, character) in name.char_indices() {
        let is_allowed = character.is_ascii_alphabetic() || character == '_' || at > 0 && character.is_ascii_digit();
        if is_allowed && !name[at..].starts_with("_U") {
            out.push(character);
        } else {
            let _ = write!(out, "_U{:X}_", u32::from(character));
        }
    }
    out
}

fn avro_record(full_name: &str, fields: &[NamedShape]) -> String {
    let field = |(name, shape): &NamedShape| {
        let name = identifier(name);
        let mut item = shape;
        while let Shape::List(inner) = item {
            item = inner;
        }

        let mark = if *item == Shape::Json { format!(r#","{JSON_ATTRIBUTE}":true"#) } else { String::new() };
        let optional = avro_type(&format!("{full_name}_{name}"), shape);
        format!(r#"{{"name":"{name}","type":{optional},"default":null{mark}}}"#)
    };

    let fields: Vec<_> = fields.iter().map(field).collect();
    format!(r#"{{"type":"record","name":"{full_name}","fields":[{}]}}"#, fields.join(","))
}

fn avro_type(full_name: &str, shape: &Shape) -> String {
    let logical = |base: &str, name: &str| format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#);
    let required = match shape {
        Shape::Boolean => quoted("boolean"),
        Shape::Int => quoted("int"),
        Shape::Long => quoted("long"),
        Shape::Float => quoted("float"),
        Shape::Double => quoted("double"),
        Shape::Bytes => quoted("bytes"),
        Shape::Numeric | Shape::Text | Shape::Interval | Shape::Json => quoted("string"),
        Shape::Decimal { precision, scale } => {
            format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
        }
        Shape::Uuid => logical("string", "uuid"),
        Shape::Date => logical("int", "date"),
        Shape::Time => logical("long", "time-micros"),
        Shape::Timestamp => logical("long", "local-timestamp-micros"),
        Shape::TimestampTz => logical("long", "timestamp-micros"),
        Shape::List(item) => format!(r#"{{"type":"array","items":{}}}"#, avro_type(full_name, item)),
        Shape::Record(fields) => avro_record(full_name, fields),
    };
    format!(r#"["null",{required}]"#)
}

/// A field keeps its number from `previous`, and no number is used again.
fn protobuf_message(name: &str, fields: &[NamedShape], previous: Option<&MessageDescriptor>) -> String {
    let used = previous.into_iter().flat_map(|message| {
        message
            .fields()
            .map(|field| field.number())
            .chain(message.reserved_ranges().map(|range| range.end.saturating_sub(1)))
    });
    let mut last = used.max().unwrap_or(0);
    let mut is_last_used = false;

    let mut lines = Vec::new();
    for (name, shape) in fields {
        let name = identifier(name);
        let known = previous.and_then(|message| message.get_field_by_name(&name));
        let number = known.as_ref().map_or(last.saturating_add(1), |field| field.number());
        is_last_used |= number >= last;
        last = last.max(number);

        let nested = format!("Record_{name}");
        let declared = match shape {
            Shape::Boolean => "optional bool",
            Shape::Int => "optional int32",
            Shape::Long => "optional int64",
            Shape::Float => "optional float",
            Shape::Double => "optional double",
            Shape::Bytes => "optional bytes",
            Shape::TimestampTz => ".google.protobuf.Timestamp",
            // A repeated field can neither be null nor contain nulls.
            Shape::Json | Shape::List(_) => JSON_MESSAGE,
            Shape::Record(fields) => {
                let known = known.and_then(|field| field.kind().as_message().cloned());
                lines.extend(protobuf_message(&nested, fields, known.as_ref()).lines().map(str::to_owned));
                &nested
            }
            _ => "optional string",
        };
        lines.push(format!("{declared} {name} = {number};"));
    }

    lines.extend((!is_last_used && last > 0).then(|| format!("reserved {last};")));
    format!("message {name} {{\n  {}\n}}\n", lines.join("\n  "))
}

/// In a compatible JSON Schema, a property can be added only to an object without additional properties, and none can
/// be removed from such an object. So the object is closed, and keeps the properties of `previous`.
fn json_object(fields: &[NamedShape], previous: Option<Input<'_>>) -> String {
    let mut known = previous.and_then(|previous| previous.get("properties")?.entries().ok()).unwrap_or_default();

    let mut properties = Vec::new();
    for (name, shape) in fields {
        let previous = known.iter().position(|(known, _)| known == name).map(|at| known.remove(at).1);
        properties.push(format!("{}:{}", quoted(name), json_type(shape, previous)));
    }

    properties.extend(known.iter().map(|(name, schema)| format!("{}:{}", quoted(name), schema.json())));
    format!(r#""properties":{{{}}},"additionalProperties":false"#, properties.join(","))
}

fn json_type(shape: &Shape, previous: Option<Input<'_>>) -> String {
    let comment = format!(r#""$comment":"{}""#, shape.sql());
    let (types, keywords) = match shape {
        Shape::Json => return "{}".to_owned(),
        Shape::Boolean => (r#""boolean""#, comment),
        Shape::Int | Shape::Long => (r#""integer""#, comment),
        Shape::Decimal { .. } => (r#""number""#, comment),
        // NaN and the infinities are strings.
        Shape::Float | Shape::Double | Shape::Numeric => (r#""number","string""#, comment),
        Shape::List(item) => (r#""array""#, format!(r#""items":{}"#, json_type(item, None))),
        Shape::Record(fields) => (r#""object""#, json_object(fields, previous)),
        _ => (r#""string""#, comment),
    };
    format!(r#"{{"type":[{types},"null"],{keywords}}}"#)
}

fn quoted(text: &str) -> String {
    let mut out = String::new();
    write_json_string(&mut out, text);
    out
}
