//! Reads the structure that a JSON Schema describes: types, properties and items.
//!
//! A table takes its columns from it. When SQL writes a row, it also decides how the names are spelled and which nulls
//! must be omitted. Other constraints, such as patterns, are not checked. The compatibility rules of the registry are
//! in `schema/json.rs`.

use daybook_types::SchemaSource;
use daybook_types::codec::write_json_string;

use crate::input::{Input, find, in_field, missing_field, unknown_field};
use crate::json::Kind;
use crate::shape::{FIELDS_MAX, RECORD_DEPTH_MAX, Shape};
use crate::{JsonPath, Mismatch, PathStep, SchemaError, value};

/// References can be recursive. A part beyond these limits accepts any value.
const DEPTH_MAX: usize = 12;
const SCANNED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The structure of one subschema. The default accepts any value.
#[derive(Debug, Default)]
pub(crate) struct JsonSchema {
    /// Empty if all are allowed.
    types: Vec<String>,
    /// The keyword `format`, or else `$comment`, in which the schemas that Daybook generates have the SQL type.
    format: String,
    properties: Vec<(String, JsonSchema)>,
    required: Vec<String>,
    /// Whether an object may have only the listed properties.
    is_closed: bool,
    items: Option<Box<JsonSchema>>,
}

impl JsonSchema {
    pub fn new(source: &SchemaSource) -> Result<Self, SchemaError> {
        let root = Input::parse(&source.schema.text).map_err(|_| SchemaError::Json)?;
        Ok(Parser { source, scanned_bytes: 0 }.schema(root, root, 0).unwrap_or_default())
    }

    /// The type of the values in a form that is common to all formats, from which a table derives its columns.
    pub fn shape(&self) -> Shape {
        self.shape_at(0)
    }

    /// Writes `input` with the schema's spelling of names, and without the nulls that the schema does not allow.
    pub fn write(&self, input: Input<'_>, out: &mut Vec<u8>) -> Result<(), Mismatch> {
        let mut text = String::with_capacity(input.json().len());
        self.value(input, &mut text)?;

        out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    /// The path and the value `new` of one part, as [`Self::write`] would write them. `None` is a missing field.
    pub fn adapted(&self, path: &JsonPath, new: Option<&str>) -> Result<(JsonPath, Option<String>), Mismatch> {
        let any = Self::default();
        let mut schema = self;
        let mut spelled = path.clone();
        for step in &mut spelled.steps {
            schema = match step {
                PathStep::Element(_) => schema.items.as_deref().unwrap_or(&any),
                PathStep::Field(name) => match find(&schema.properties, |(name, _)| name, name, 0) {
                    Some(at) => {
                        name.clone_from(&schema.properties[at].0);
                        &schema.properties[at].1
                    }
                    None => &any,
                },
            };
        }

        let input = new.map(Input::parse).transpose()?.filter(|input| !input.is_null() || schema.allows(*input));
        let Some(input) = input else { return Ok((spelled, None)) };
        let mut text = String::new();
        schema.value(input, &mut text).map_err(|cause| format!("{path}: {cause}"))?;
        Ok((spelled, Some(text)))
    }

    fn shape_at(&self, depth: usize) -> Shape {
        let types: Vec<_> = self.types.iter().map(String::as_str).filter(|name| *name != "null").collect();
        match (&types[..], self.format.as_str()) {
            (["boolean"], _) => Shape::Boolean,
            (["integer"], _) => Shape::Long,
            (_, format) if format.starts_with("NUMERIC") => Shape::Numeric,
            (["number"], _) | (_, "REAL" | "DOUBLE PRECISION") => Shape::Double,
            (["string"], "date" | "DATE") => Shape::Date,
            (["string"], "date-time" | "TIMESTAMPTZ") => Shape::TimestampTz,
            (["string"], "TIMESTAMP") => Shape::Timestamp,
            (["string"], "uuid" | "UUID") => Shape::Uuid,
            (["string"], _) => Shape::Text,
            (["array"], _) => {
                Shape::List(Box::new(self.items.as_ref().map_or(Shape::Json, |items| items.shape_at(depth))))
            }
            ([] | ["object"], _) if !self.properties.is_empty() && depth < RECORD_DEPTH_MAX => {
                let properties = self.properties.iter().take(FIELDS_MAX);
                Shape::Record(properties.map(|(name, schema)| (name.clone(), schema.shape_at(depth + 1))).collect())
            }
            _ => Shape::Json,
        }
    }

    fn allows(&self, input: Input<'_>) -> bool {
        let is_type = |name: &String| match input.kind() {
            Kind::Null => name == "null",
            Kind::True | Kind::False => name == "boolean",
            Kind::Number => name == "number" || name == "integer" && !value::needs_rounding(input.json(), 0),
            Kind::Object => name == "object",
            Kind::Array => name == "array",
            _ => name == "string",
        };
        self.types.is_empty() || self.types.iter().any(is_type)
    }

    fn value(&self, input: Input<'_>, out: &mut String) -> Result<(), Mismatch> {
        match (input.kind(), &self.items) {
            _ if !self.allows(input) => return Err(input.is_not(&format!("of type {}", self.types.join(" or ")))),
            (Kind::Object, _) if !self.properties.is_empty() => self.object(input, out)?,
            (Kind::Array, Some(items)) => {
                out.push('[');
                for (at, item) in input.elements()?.into_iter().enumerate() {
                    out.extend((at > 0).then_some(','));
                    items.value(item, out)?;
                }
                out.push(']');
            }
            _ => out.push_str(input.json()),
        }
        Ok(())
    }

    fn object(&self, input: Input<'_>, out: &mut String) -> Result<(), Mismatch> {
        let entries = input.entries()?;
        let any = Self::default();
        let mut written = Vec::new();

        out.push('{');
        for (at, (name, item)) in entries.iter().enumerate() {
            let (name, schema) = match find(&self.properties, |(name, _)| name, name, at) {
                Some(index) => (&self.properties[index].0, &self.properties[index].1),
                None if !self.is_closed => (name, &any),
                None if item.is_null() => continue,
                None => return Err(unknown_field(name)),
            };
            if item.is_null() && !schema.allows(*item) {
                continue;
            }

            out.extend((!written.is_empty()).then_some(','));
            write_json_string(out, name);
            out.push(':');
            schema.value(*item, out).map_err(in_field(name))?;
            written.push(name);
        }
        out.push('}');

        self.required.iter().find(|name| !written.contains(name)).map_or(Ok(()), |name| Err(missing_field(name)))
    }
}

struct Parser<'s> {
    source: &'s SchemaSource,
    scanned_bytes: usize,
}

impl<'s> Parser<'s> {
    /// `None` if nothing is known about the values.
    fn schema(&mut self, node: Input<'s>, root: Input<'s>, depth: usize) -> Option<JsonSchema> {
        self.scanned_bytes += node.json().len();
        // The first levels become the columns of a table. They get twice the budget, so that they are still read after
        // the deep parts of an earlier property have used it up.
        if depth > DEPTH_MAX || self.scanned_bytes > SCANNED_BYTES_MAX * if depth <= 3 { 2 } else { 1 } {
            return None;
        }

        let keywords = node.entries().ok()?;
        let get = |name: &str| keywords.iter().find_map(|(keyword, value)| (keyword == name).then_some(*value));
        let list =
            |name: &str| get(name).map_or_else(Vec::new, |value| value.elements().unwrap_or_else(|_| vec![value]));
        let texts =
            |name: &str| Vec::from_iter(list(name).iter().filter_map(|item| Some(item.text().ok()?.into_owned())));
        if let Some(reference) = get("$ref") {
            let (node, root) = self.follow(&reference.text().ok()?, root)?;
            return self.schema(node, root, depth + 1);
        }

        let mut below = |node| self.schema(node, root, depth + 1).unwrap_or_default();
        let properties = get("properties").and_then(|all| all.entries().ok()).unwrap_or_default();
        let mut schema = JsonSchema {
            types: texts("type"),
            format: texts("format").pop().or_else(|| texts("$comment").pop()).unwrap_or_default(),
            properties: properties.into_iter().map(|(name, node)| (name, below(node))).collect(),
            required: texts("required"),
            is_closed: get("additionalProperties").is_some_and(|value| value.kind() == Kind::False)
                && get("patternProperties").is_none(),
            items: get("items").filter(|_| get("prefixItems").is_none()).map(|items| Box::new(below(items))),
        };

        for part in list("allOf").into_iter().map(&mut below) {
            schema.add(part);
        }
        if schema.types.is_empty() && get("enum").is_some() && list("enum").iter().all(|item| item.is_string()) {
            schema.types.push("string".to_owned());
        }

        // The usual notation of an optional value.
        let choices = list("oneOf").into_iter().chain(list("anyOf")).map(&mut below);
        let (nulls, others): (Vec<_>, Vec<_>) = choices.partition(|choice| choice.types == ["null"]);
        if let Ok([mut only]) = <[JsonSchema; 1]>::try_from(others) {
            if !nulls.is_empty() && !only.types.is_empty() {
                only.types.push("null".to_owned());
            }
            schema.add(only);
        }
        Some(schema)
    }

    /// The target of a reference, and its document.
    fn follow(&mut self, reference: &str, mut root: Input<'s>) -> Option<(Input<'s>, Input<'s>)> {
        let (document, pointer) = reference.split_once('#').unwrap_or((reference, ""));
        if !document.is_empty() {
            let (_, schema) = self.source.dependencies.iter().find(|(name, _)| name == document)?;
            root = Input::parse(&schema.text).ok()?;
        }
        self.scanned_bytes += root.json().len();

        // A fragment that does not begin with a slash names an anchor.
        let mut steps = pointer.split('/').map(|step| step.replace("~1", "/").replace("~0", "~"));
        steps.next().filter(String::is_empty)?;
        Some((steps.try_fold(root, |node, step| node.get(&step))?, root))
    }
}

impl JsonSchema {
    /// Adds the constraints of a schema that values must also match.
    fn add(&mut self, mut other: Self) {
        if self.types.is_empty() {
            self.types = other.types;
            self.format = other.format;
            self.items = other.items;
        }

        other.properties.retain(|(name, _)| self.properties.iter().all(|(known, _)| known != name));
        self.properties.extend(other.properties);
        self.required.extend(other.required);
        self.is_closed |= other.is_closed;
    }
}
