//! Describes the change records of a captured table as schemas, in two forms.
//!
//! With the option `schemas`, each JSON key and value is wrapped as `{"schema":…,"payload":…}`, as Kafka Connect's JSON
//! converter does. [`key`] and [`value`] return the beginning of that wrapper. [`event_fields`] describes the same
//! value for the schema registry.
//!
//! The `Shape` of this crate is the form of a column's values in JSON. `Registered` is the type from which an Avro,
//! Protobuf or JSON schema is generated. The `Dialect` has what differs between PostgreSQL and MySQL.

use daybook_format::{NamedShape, Shape as Registered};
use serde_json::{Value, json};

use crate::{Dialect, Shape};

const TRANSACTION: [(&str, &str); 3] = [("string", "id"), ("int64", "total_order"), ("int64", "data_collection_order")];

pub(crate) struct Field {
    pub name: String,
    pub shape: Shape,
}

/// The bytes that precede the JSON of a key. The caller appends the key and a closing brace.
pub(crate) fn key(topic: &str, fields: impl Iterator<Item = Field>) -> Vec<u8> {
    let fields: Vec<_> = fields.map(|field| described(&field.shape, Some(&field.name), false)).collect();
    opened(&json!({ "type": "struct", "fields": fields, "optional": false, "name": format!("{topic}.Key") }))
}

/// The bytes that precede the JSON of a change. The caller appends the change and a closing brace.
pub(crate) fn value(dialect: &Dialect, topic: &str, fields: Vec<Field>) -> Vec<u8> {
    let fields: Vec<_> = fields.iter().map(|field| described(&field.shape, Some(&field.name), true)).collect();
    let row = |field: &str| json!({ "type": "struct", "fields": fields, "optional": true, "name": format!("{topic}.Value"), "field": field });
    let plain = |kind: &str, field: &str, optional: bool| json!({ "type": kind, "optional": optional, "field": field });
    let source: Vec<_> =
        dialect.source_fields.iter().map(|(kind, field, optional)| plain(kind, field, *optional)).collect();
    let transaction: Vec<_> = TRANSACTION.iter().map(|(kind, field)| plain(kind, field, false)).collect();
    opened(&json!({
        "type": "struct",
        "fields": [
            row("before"),
            row("after"),
            {
                "type": "struct", "fields": source, "optional": false,
                "name": format!("io.debezium.connector.{}.Source", dialect.connector), "field": "source",
            },
            {
                "type": "struct", "fields": transaction, "optional": true,
                "name": "event.block", "version": 1, "field": "transaction",
            },
            plain("string", "op", false),
            plain("int64", "ts_ms", true),
            plain("int64", "ts_us", true),
            plain("int64", "ts_ns", true),
        ],
        "optional": false,
        "name": format!("{topic}.Envelope"),
        "version": 2,
    }))
}

/// The fields of a change event, with types that hold every value of the database.
pub(crate) fn event_fields(dialect: &Dialect, columns: impl Iterator<Item = Field>) -> Vec<NamedShape> {
    let registered = |shape| match shape {
        Shape::Boolean => Registered::Boolean,
        Shape::Integer(..=32) => Registered::Int,
        Shape::Integer(_) => Registered::Long,
        Shape::Float(32) => Registered::Float,
        Shape::Float(_) => Registered::Double,
        Shape::Bytes => Registered::Bytes,
        Shape::Timestamp | Shape::TimestampTz | Shape::Text => Registered::Text,
        // The values of one column can differ in their dimensions and bounds.
        Shape::Array { .. } => Registered::Json,
    };
    let row = Registered::Record(columns.map(|column| (column.name, registered(column.shape))).collect());

    let plain = |kind: &str, name: &str| {
        (name.to_owned(), if kind.starts_with("int") { Registered::Long } else { Registered::Text })
    };
    vec![
        ("before".to_owned(), row.clone()),
        ("after".to_owned(), row),
        (
            "source".to_owned(),
            Registered::Record(dialect.source_fields.iter().map(|&(kind, name, _)| plain(kind, name)).collect()),
        ),
        ("transaction".to_owned(), Registered::Record(TRANSACTION.map(|(kind, name)| plain(kind, name)).into())),
        plain("string", "op"),
        plain("int64", "ts_ms"),
        plain("int64", "ts_us"),
        plain("int64", "ts_ns"),
    ]
}

fn opened(schema: &Value) -> Vec<u8> {
    format!("{{\"schema\":{schema},\"payload\":").into_bytes()
}

fn described(shape: &Shape, field: Option<&str>, optional: bool) -> Value {
    let (kind, name) = match shape {
        Shape::Boolean => ("boolean", None),
        Shape::Integer(16) => ("int16", None),
        Shape::Integer(32) => ("int32", None),
        Shape::Integer(_) => ("int64", None),
        Shape::Float(32) => ("float", None),
        Shape::Float(_) => ("double", None),
        Shape::Timestamp => ("string", Some("io.debezium.time.IsoTimestamp")),
        Shape::TimestampTz => ("string", Some("io.debezium.time.ZonedTimestamp")),
        Shape::Bytes => ("bytes", None),
        Shape::Text => ("string", None),
        Shape::Array { .. } => ("array", None),
    };
    let mut schema = json!({ "type": kind, "optional": optional });
    if let Shape::Array { element, .. } = shape {
        schema["items"] = described(element, None, true);
    }
    if let Some(name) = name {
        schema["name"] = name.into();
        schema["version"] = 1.into();
    }
    if let Some(field) = field {
        schema["field"] = field.into();
    }
    schema
}
