//! An Avro schema in the form that decoding and encoding use.
//!
//! `crate::schema` parses the text with all its attributes, which the registry needs. This file reduces that to a list
//! of the types in use. It also evaluates the logical types once, so that a reader knows directly that a `long` is a
//! timestamp, for example.

use std::collections::HashMap;

use serde_json::Value;

use super::JSON_ATTRIBUTE;
use crate::schema::avro::{self as parsed, Attributes, Shape as Declared};
use crate::schema_for_rows::column_name;
use crate::shape::{FIELDS_MAX, RECORD_DEPTH_MAX, Shape};

/// Deeper schemas are refused.
pub(super) const DEPTH_MAX: usize = 64;

/// All types of a schema. Types refer to each other by number, since records may contain themselves.
#[derive(Debug)]
pub(super) struct Schema {
    pub types: Vec<Type>,
    pub root: TypeId,
}

pub(super) type TypeId = usize;

#[derive(Debug)]
pub(super) enum Type {
    Null,
    Boolean,
    /// `int` and `long`: the same bytes.
    Integer(Integer),
    Float,
    Double,
    Bytes(Raw),
    String,
    /// A string that contains a UUID.
    Uuid,
    /// A string that contains JSON.
    Json,
    Fixed {
        size: usize,
        raw: Raw,
    },
    Enum(Vec<String>),
    Record(Record),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
}

#[derive(Debug)]
pub(super) struct Record {
    /// With its namespace.
    pub name: String,
    pub aliases: Vec<String>,
    pub fields: Vec<Field>,
    /// The fields that only the reader's schema has, with their values as JSON.
    pub defaults: Vec<(String, String)>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub name: String,
    pub id: TypeId,
    pub aliases: Vec<String>,
    /// JSON, as the schema has it.
    pub default: Option<String>,
}

/// The logical type of an integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Integer {
    Int,
    Long,
    Date,
    /// A time of day, with this many units per second.
    Time {
        per_second: i64,
    },
    /// A time since 1970, with this many units per second.
    Timestamp {
        per_second: i64,
        is_utc: bool,
    },
}

/// The logical type of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Raw {
    Bytes,
    Decimal { precision: usize, scale: i64 },
    Uuid,
    Duration,
}

impl Schema {
    pub fn of(parsed: &parsed::Types) -> Result<Self, String> {
        let mut converter = Converter { parsed, types: Vec::new(), names: HashMap::new(), is_json: false };
        let root = converter.add(parsed.root, 0)?;
        Ok(Self { types: converter.types, root })
    }

    pub fn get(&self, id: TypeId) -> &Type {
        &self.types[id]
    }

    /// Converts an Avro type to its format-independent shape. `depth` counts the records around the type. A *shape* is
    /// the type from which `CREATE TABLE` derives a column. From `RECORD_DEPTH_MAX` on, a record is described only as
    /// JSON.
    pub fn shape(&self, id: TypeId, depth: usize) -> Shape {
        match self.get(id) {
            Type::Boolean => Shape::Boolean,
            Type::Integer(Integer::Int) => Shape::Int,
            Type::Integer(Integer::Long) => Shape::Long,
            Type::Integer(Integer::Date) => Shape::Date,
            Type::Integer(Integer::Time { .. }) => Shape::Time,
            Type::Integer(Integer::Timestamp { is_utc: true, .. }) => Shape::TimestampTz,
            Type::Integer(Integer::Timestamp { .. }) => Shape::Timestamp,
            Type::Float => Shape::Float,
            Type::Double => Shape::Double,
            Type::Null | Type::String | Type::Enum(_) => Shape::Text,
            Type::Uuid => Shape::Uuid,
            Type::Bytes(raw) | Type::Fixed { raw, .. } => match *raw {
                Raw::Bytes => Shape::Bytes,
                Raw::Decimal { precision: precision @ ..=76, scale } => {
                    Shape::Decimal { precision: precision as u8, scale: scale as u8 }
                }
                Raw::Decimal { .. } => Shape::Numeric,
                Raw::Uuid => Shape::Uuid,
                Raw::Duration => Shape::Interval,
            },
            Type::Array(items) => Shape::List(Box::new(self.shape(*items, RECORD_DEPTH_MAX))),
            Type::Union(branches) => {
                let mut others = branches.iter().filter(|branch| !matches!(self.get(**branch), Type::Null));
                match (others.next(), others.next()) {
                    (Some(only), None) => self.shape(*only, depth),
                    _ => Shape::Json,
                }
            }
            Type::Record(record) if depth < RECORD_DEPTH_MAX => {
                let fields = record.fields.iter().take(FIELDS_MAX);
                Shape::Record(fields.map(|field| (field.name.clone(), self.shape(field.id, depth + 1))).collect())
            }
            Type::Json | Type::Map(_) | Type::Record(_) => Shape::Json,
        }
    }
}

struct Converter<'p> {
    parsed: &'p parsed::Types,
    types: Vec<Type>,
    names: HashMap<&'p str, TypeId>,
    /// Whether the strings of the current field contain JSON. The schemas that Daybook generates mark such fields.
    is_json: bool,
}

impl Converter<'_> {
    fn add(&mut self, parsed_id: parsed::TypeId, depth: usize) -> Result<TypeId, String> {
        let declared = &self.parsed.all[parsed_id];
        let name = declared.is_named().then_some(declared.name.as_str());
        if let Some(known) = name.and_then(|name| self.names.get(name)) {
            return Ok(*known);
        }
        if depth > DEPTH_MAX {
            return Err(format!("types are nested more than {DEPTH_MAX} levels deep"));
        }

        // Register the type first, so that its fields can refer to it.
        let id = self.types.len();
        self.types.push(Type::Null);
        self.names.extend(name.map(|name| (name, id)));

        self.types[id] = self.convert(declared, depth + 1)?;
        Ok(id)
    }

    /// `depth` is that of the types inside it.
    fn convert(&mut self, declared: &parsed::Type, depth: usize) -> Result<Type, String> {
        let parsed::Type { name, shape, attributes } = declared;
        Ok(match shape {
            Declared::Primitive => self.primitive(name, attributes),
            Declared::Fixed(size) => Type::Fixed { size: *size as usize, raw: raw(attributes, Some(*size)) },
            Declared::Enum(symbols) => Type::Enum(symbols.clone()),
            Declared::Array(items) => Type::Array(self.add(*items, depth)?),
            Declared::Map(values) => Type::Map(self.add(*values, depth)?),
            Declared::Union(branches) => {
                Type::Union(branches.iter().map(|branch| self.add(*branch, depth)).collect::<Result<_, _>>()?)
            }
            Declared::Record { fields, .. } => {
                let fields = fields.iter().map(|field| self.field(name, field, depth)).collect::<Result<_, _>>()?;
                Type::Record(Record { name: name.clone(), aliases: aliases(attributes), fields, defaults: Vec::new() })
            }
        })
    }

    fn field(&mut self, record: &str, field: &parsed::Field, depth: usize) -> Result<Field, String> {
        self.is_json = field.attributes.contains_key(JSON_ATTRIBUTE);
        let id = self.add(field.of, depth)?;
        self.is_json = false;

        Ok(Field {
            // A schema that Daybook has generated escapes the characters that Avro forbids. This restores them.
            name: column_name(record, &field.name),
            id,
            aliases: aliases(&field.attributes),
            default: field.attributes.get("default").map(Value::to_string),
        })
    }

    fn primitive(&self, keyword: &str, attributes: &Attributes) -> Type {
        match keyword {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Integer(logical_integer(attributes).unwrap_or(Integer::Int)),
            "long" => Type::Integer(logical_integer(attributes).unwrap_or(Integer::Long)),
            "float" => Type::Float,
            "double" => Type::Double,
            "bytes" => Type::Bytes(raw(attributes, None)),
            "string" if logical_type(attributes) == Some("uuid") => Type::Uuid,
            "string" if self.is_json => Type::Json,
            _ => Type::String,
        }
    }
}

/// `int` and `long` have the same encoding, so each logical type is accepted on both.
fn logical_integer(attributes: &Attributes) -> Option<Integer> {
    let timestamp = |per_second, is_utc| Integer::Timestamp { per_second, is_utc };
    Some(match logical_type(attributes)? {
        "date" => Integer::Date,
        "time-millis" => Integer::Time { per_second: 1_000 },
        "time-micros" => Integer::Time { per_second: 1_000_000 },
        "timestamp-millis" => timestamp(1_000, true),
        "timestamp-micros" => timestamp(1_000_000, true),
        "timestamp-nanos" => timestamp(1_000_000_000, true),
        "local-timestamp-millis" => timestamp(1_000, false),
        "local-timestamp-micros" => timestamp(1_000_000, false),
        "local-timestamp-nanos" => timestamp(1_000_000_000, false),
        _ => return None,
    })
}

/// `size` is that of a `fixed`. The precision of a decimal does not affect its encoding, so a wrong one is corrected.
fn raw(attributes: &Attributes, size: Option<u64>) -> Raw {
    let number = |key: &str| attributes.get(key).and_then(Value::as_i64).unwrap_or(0);
    match logical_type(attributes) {
        Some("decimal") => {
            let scale = number("scale").max(0);
            Raw::Decimal { precision: number("precision").max(scale).max(1) as usize, scale }
        }
        Some("uuid") => Raw::Uuid,
        Some("duration") if size == Some(12) => Raw::Duration,
        _ => Raw::Bytes,
    }
}

fn logical_type(attributes: &Attributes) -> Option<&str> {
    if let Some(standard) = attributes.get("logicalType") {
        return standard.as_str();
    }

    // Debezium has its own names for times.
    Some(match attributes.get("connect.name")?.as_str()?.strip_prefix("io.debezium.time.")? {
        "Date" => "date",
        "Time" => "time-millis",
        "MicroTime" => "time-micros",
        "Timestamp" => "local-timestamp-millis",
        "MicroTimestamp" => "local-timestamp-micros",
        "NanoTimestamp" => "local-timestamp-nanos",
        _ => return None,
    })
}

fn aliases(attributes: &Attributes) -> Vec<String> {
    parsed::aliases(attributes).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}
