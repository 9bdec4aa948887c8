//! Derives the OpenSearch mapping for JSON columns that a query builds, so that their parts can be searched.
//!
//! For `jsonb_build_object('city', city)`, the planner knows the *shape* of the value: an object with a text field
//! `city`.
//!
//! An index refuses a document whose value does not fit its field, such as an object in a field for text. So only the parts
//! with a known shape get fields, and the index adds none by itself.
//!
//! Invariant: these fields accept every value of their shape. A value that a field cannot search, such as NaN, is only stored.

use std::collections::BTreeMap;

use daybook_value::JsonShape;
use serde_json::{Map, Value, json};

/// The fields for those columns of which any part is searchable.
pub(super) fn searchable(shapes: &BTreeMap<String, JsonShape>) -> Map<String, Value> {
    let fields = shapes.iter().map(|(name, shape)| (name.clone(), mapping(shape)));
    fields.filter(|(_, field)| *field != only_stored()).collect()
}

/// The `wanted` fields that `mappings` lacks, also inside the objects to which the index adds no fields by itself.
pub(super) fn missing(wanted: Map<String, Value>, mappings: &Value) -> Map<String, Value> {
    let mut lacking = Map::new();
    for (name, field) in wanted {
        let existing = name.split('.').fold(mappings, |parent, part| &parent["properties"][part]);
        let is_fixed_object = existing["dynamic"] == "false" && existing["type"].is_null();
        if existing.is_null() {
            lacking.insert(name, field);
        } else if let Some(inner) = field["properties"].as_object().filter(|_| is_fixed_object) {
            let inner = missing(inner.clone(), existing);
            lacking.extend((!inner.is_empty()).then(|| (name, json!({"properties": inner}))));
        }
    }
    lacking
}

/// The field for values without a known shape. `dynamic` has no effect in it, but distinguishes it from a field that a user
/// has disabled, and from [`over_limit`]. Only this one is refused when its values get a shape.
pub(super) fn only_stored() -> Value {
    json!({"type": "object", "enabled": false, "dynamic": "false"})
}

/// The field for a column with a known shape, if the index cannot have a field for each of its parts.
pub(super) fn over_limit() -> Value {
    json!({"type": "object", "enabled": false})
}

pub(super) fn text() -> Value {
    json!({"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}})
}

/// Whether an object with these keys gets a field for each of them.
pub(super) fn has_field_names(fields: &BTreeMap<String, JsonShape>) -> bool {
    !fields.is_empty() && fields.keys().all(|key| is_field_name(key))
}

fn mapping(shape: &JsonShape) -> Value {
    match shape {
        JsonShape::Bool => json!({"type": "boolean"}),
        // If a later query has fractions, the index must not truncate them.
        JsonShape::Integer => json!({"type": "long", "coerce": false, "ignore_malformed": true}),
        JsonShape::Number => json!({"type": "double", "ignore_malformed": true}),
        JsonShape::Time => json!({"type": "date", "format": "strict_date_optional_time", "ignore_malformed": true}),
        JsonShape::Text => text(),
        JsonShape::Object(fields) if has_field_names(fields) => {
            let properties = Map::from_iter(fields.iter().map(|(key, shape)| (key.clone(), mapping(shape))));
            json!({"dynamic": "false", "properties": properties})
        }
        JsonShape::Object(_) | JsonShape::Empty | JsonShape::Unknown => only_stored(),
    }
}

/// The index reads a dot as a path, which can collide with another key.
fn is_field_name(key: &str) -> bool {
    key.chars().any(|character| !character.is_whitespace() && !character.is_control()) && !key.contains('.')
}
