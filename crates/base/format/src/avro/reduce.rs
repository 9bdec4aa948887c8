//! Reduces the JSON of a schema to what decoding needs, before apache-avro parses it.
//!
//! The library evaluates defaults recursively without a limit, and copies a type for each of its aliases. So it receives
//! those of fields and records under other names. Some forms that writers use are also replaced by equivalent forms that
//! the library understands.

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::JSON_ATTRIBUTE;
use crate::NAME_BYTES_MAX;

/// Deeper schemas are refused.
pub(super) const DEPTH_MAX: usize = 64;
/// An attribute that marks a `fixed` as a UUID. The library drops that logical type unless the size is 16.
pub(super) const UUID_ATTRIBUTE: &str = "uuid";
pub(super) const DEFAULT_ATTRIBUTE: &str = "daybook.default";
pub(super) const ALIASES_ATTRIBUTE: &str = "daybook.aliases";

pub(super) fn reduce(json: &mut Value) -> Result<(), String> {
    Reducer::default().any(json, "", 0)
}

#[derive(Default)]
struct Reducer {
    /// The types so far, as `namespace.name`. The namespace can be empty.
    defined: HashSet<String>,
}

impl Reducer {
    fn any(&mut self, json: &mut Value, space: &str, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(format!("types are nested more than {DEPTH_MAX} levels deep"));
        }

        match json {
            Value::Array(branches) => branches.iter_mut().try_for_each(|branch| self.any(branch, space, depth + 1))?,
            Value::Object(object) => self.object(object, space, depth)?,
            // A reference can also mean a type without a namespace. The library needs a leading dot for that.
            Value::String(name) if self.is_defined("", name) && !self.is_defined(space, name) => name.insert(0, '.'),
            _ => {}
        }
        Ok(())
    }

    fn object(&mut self, object: &mut Map<String, Value>, space: &str, depth: usize) -> Result<(), String> {
        let (attributes, inner): (&[&str], _) = match text(object, "type") {
            Some("record" | "error") => (&["name", "namespace", "fields", "aliases"], None),
            Some("enum") => (&["name", "namespace", "symbols"], None),
            Some("fixed") => (&["name", "namespace", "size", "logicalType", "precision", "scale"], None),
            Some("int" | "long" | "bytes") => (&["logicalType", "precision", "scale"], None),
            Some("string") if text(object, "logicalType") == Some("uuid") => (&["logicalType"], None),
            Some("array") => (&["items"], Some("items")),
            Some("map") => (&["values"], Some("values")),
            _ => (&[], Some("type")),
        };
        use_logical_type(object);
        object.retain(|key, _| key == "type" || attributes.contains(&key.as_str()));
        use_standard_form(object);
        if let Some(aliases) = object.remove("aliases") {
            object.insert(ALIASES_ATTRIBUTE.to_owned(), aliases);
        }

        if let Some(inner) = inner.and_then(|key| object.get_mut(key)) {
            let depth = depth + usize::from(!inner.is_string());
            return self.any(inner, space, depth);
        }

        let Some(name) = text(object, "name") else { return Ok(()) };
        let (space, name) = name.rsplit_once('.').unwrap_or((text(object, "namespace").unwrap_or(space), name));
        if space.len() + name.len() > NAME_BYTES_MAX {
            return Err(format!("a full name is longer than {NAME_BYTES_MAX} bytes"));
        }
        self.defined.insert(format!("{space}.{name}"));

        let space = space.to_owned();
        let fields = object.get_mut("fields").and_then(Value::as_array_mut);
        for field in fields.into_iter().flatten().filter_map(Value::as_object_mut) {
            let renamed = [(DEFAULT_ATTRIBUTE, field.remove("default")), (ALIASES_ATTRIBUTE, field.remove("aliases"))];
            field.retain(|key, _| ["name", "type", JSON_ATTRIBUTE].contains(&key.as_str()));
            field.extend(renamed.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));

            self.any(field.get_mut("type").ok_or("a field has no \"type\"")?, &space, depth + 1)?;
        }
        Ok(())
    }

    fn is_defined(&self, space: &str, name: &str) -> bool {
        self.defined.contains(&format!("{space}.{name}"))
    }
}

/// Debezium has its own names for times.
fn use_logical_type(object: &mut Map<String, Value>) {
    let logical = match text(object, "connect.name").and_then(|name| name.strip_prefix("io.debezium.time.")) {
        Some("Date") => "date",
        Some("Time") => "time-millis",
        Some("MicroTime") => "time-micros",
        Some("Timestamp") => "local-timestamp-millis",
        Some("MicroTimestamp") => "local-timestamp-micros",
        Some("NanoTimestamp") => "local-timestamp-nanos",
        _ => return,
    };
    object.entry("logicalType").or_insert(logical.into());
}

/// The library ignores a logical type with the wrong precision or integer width, although the encoding is the same.
fn use_standard_form(object: &mut Map<String, Value>) {
    let is_long = |logical: &str| {
        let parts = logical.rsplit_once('-');
        matches!(parts, Some(("time", "micros") | ("timestamp" | "local-timestamp", "millis" | "micros" | "nanos")))
    };

    match (text(object, "type"), text(object, "logicalType")) {
        (Some("error"), _) => object.insert("type".into(), "record".into()),
        (Some("long"), Some("date" | "time-millis")) => object.insert("type".into(), "int".into()),
        (Some("int"), Some(logical)) if is_long(logical) => object.insert("type".into(), "long".into()),
        (Some("fixed"), Some("uuid")) => object.insert(UUID_ATTRIBUTE.into(), true.into()),
        (_, Some("decimal")) => {
            let scale = object.get("scale").and_then(Value::as_i64).unwrap_or(0).max(0);
            object.insert("scale".into(), scale.into());
            let precision = object.get("precision").and_then(Value::as_i64).unwrap_or(0);
            object.insert("precision".into(), precision.max(scale).max(1).into())
        }
        (_, None) => object.remove("logicalType"),
        _ => None,
    };
}

fn text<'j>(object: &'j Map<String, Value>, key: &str) -> Option<&'j str> {
    object.get(key).and_then(Value::as_str)
}
