//! Avro schemas, parsed by apache-avro and converted to the form that the reader and the writer use.

use std::collections::HashMap;

use apache_avro::Schema as Declared;
use apache_avro::schema::{DecimalSchema, FixedSchema, InnerDecimalSchema, Name, RecordField, UuidSchema};
use serde_json::Value;

use super::JSON_ATTRIBUTE;
use super::reduce::{ALIASES_ATTRIBUTE, DEFAULT_ATTRIBUTE, UUID_ATTRIBUTE, reduce};
use crate::derive::column_name;
use crate::shape::{FIELDS_MAX, RECORD_DEPTH_MAX, Shape};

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
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut json: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        reduce(&mut json)?;
        let declared = Declared::parse_str(&json.to_string()).map_err(|error| error.to_string())?;

        let mut converter = Converter::default();
        let root = converter.add(&declared)?;
        Ok(Self { types: converter.types, root })
    }

    pub fn get(&self, id: TypeId) -> &Type {
        &self.types[id]
    }

    /// `depth` counts the records around the type.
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

#[derive(Default)]
struct Converter {
    types: Vec<Type>,
    names: HashMap<Name, TypeId>,
    /// Whether the strings of the current field contain JSON.
    is_json: bool,
}

impl Converter {
    fn add(&mut self, declared: &Declared) -> Result<TypeId, String> {
        if let Declared::Ref { name } = declared {
            return self.names.get(name).copied().ok_or_else(|| format!("the type \"{name}\" is not defined"));
        }

        // Register the type first, so that its fields can refer to it.
        let id = self.types.len();
        self.types.push(Type::Null);
        self.names.extend(declared.name().map(|name| (name.clone(), id)));

        self.types[id] = self.convert(declared)?;
        Ok(id)
    }

    fn field(&mut self, record: &str, field: &RecordField) -> Result<Field, String> {
        let attribute = |name: &str| field.custom_attributes.get(name);

        self.is_json = attribute(JSON_ATTRIBUTE).is_some();
        let id = self.add(&field.schema)?;
        self.is_json = false;

        Ok(Field {
            name: column_name(record, &field.name),
            id,
            aliases: strings(attribute(ALIASES_ATTRIBUTE)),
            default: attribute(DEFAULT_ATTRIBUTE).map(Value::to_string),
        })
    }

    fn convert(&mut self, declared: &Declared) -> Result<Type, String> {
        let timestamp = |per_second, is_utc| Type::Integer(Integer::Timestamp { per_second, is_utc });
        let fixed = |inner: &FixedSchema, raw| Type::Fixed { size: inner.size, raw };

        Ok(match declared {
            Declared::Null => Type::Null,
            Declared::Boolean => Type::Boolean,
            Declared::Int => Type::Integer(Integer::Int),
            Declared::Long => Type::Integer(Integer::Long),
            Declared::Float => Type::Float,
            Declared::Double => Type::Double,
            Declared::String if self.is_json => Type::Json,
            Declared::String => Type::String,
            Declared::Uuid(UuidSchema::String) => Type::Uuid,
            Declared::Bytes | Declared::BigDecimal => Type::Bytes(Raw::Bytes),
            Declared::Fixed(inner) if inner.attributes.contains_key(UUID_ATTRIBUTE) => fixed(inner, Raw::Uuid),
            Declared::Fixed(inner) => fixed(inner, Raw::Bytes),
            Declared::Duration(inner) => fixed(inner, Raw::Duration),
            Declared::Uuid(UuidSchema::Fixed(inner)) => fixed(inner, Raw::Uuid),
            Declared::Uuid(UuidSchema::Bytes) => Type::Bytes(Raw::Uuid),
            Declared::Decimal(DecimalSchema { precision, scale, inner }) => {
                let raw = Raw::Decimal { precision: precision.get(), scale: *scale as i64 };
                match inner {
                    InnerDecimalSchema::Bytes => Type::Bytes(raw),
                    InnerDecimalSchema::Fixed(inner) => fixed(inner, raw),
                }
            }
            Declared::Date => Type::Integer(Integer::Date),
            Declared::TimeMillis => Type::Integer(Integer::Time { per_second: 1_000 }),
            Declared::TimeMicros => Type::Integer(Integer::Time { per_second: 1_000_000 }),
            Declared::TimestampMillis => timestamp(1_000, true),
            Declared::TimestampMicros => timestamp(1_000_000, true),
            Declared::TimestampNanos => timestamp(1_000_000_000, true),
            Declared::LocalTimestampMillis => timestamp(1_000, false),
            Declared::LocalTimestampMicros => timestamp(1_000_000, false),
            Declared::LocalTimestampNanos => timestamp(1_000_000_000, false),
            Declared::Enum(inner) => Type::Enum(inner.symbols.clone()),
            Declared::Array(array) => Type::Array(self.add(&array.items)?),
            Declared::Map(map) => Type::Map(self.add(&map.types)?),
            Declared::Union(union) => {
                Type::Union(union.variants().iter().map(|branch| self.add(branch)).collect::<Result<_, _>>()?)
            }
            Declared::Record(record) => {
                let name = record.name.to_string();
                let fields = record.fields.iter().map(|field| self.field(&name, field)).collect::<Result<_, _>>()?;
                let aliases = strings(record.attributes.get(ALIASES_ATTRIBUTE));
                Type::Record(Record { name, aliases, fields, defaults: Vec::new() })
            }
            Declared::Ref { .. } => unreachable!("`add` resolves references"),
        })
    }
}

fn strings(list: Option<&Value>) -> Vec<String> {
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}
