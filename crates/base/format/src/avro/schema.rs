//! Avro schemas, parsed by apache-avro and converted to the form that the value reader uses.

use std::collections::HashMap;

use apache_avro::Schema as Declared;
use apache_avro::schema::{DecimalSchema, FixedSchema, InnerDecimalSchema, Name, UuidSchema};
use serde_json::Value;

use super::reduce::{UUID_ATTRIBUTE, reduce};

/// All types of a schema. Types refer to each other by number, since records may contain themselves.
#[derive(Debug)]
pub(super) struct Schema {
    types: Vec<Type>,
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
    Fixed {
        size: usize,
        raw: Raw,
    },
    Enum(Vec<String>),
    Record(Vec<(String, TypeId)>),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
}

/// The logical type of an integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Integer {
    Number,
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
    Decimal { scale: i64 },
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
}

#[derive(Default)]
struct Converter {
    types: Vec<Type>,
    names: HashMap<Name, TypeId>,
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

    fn convert(&mut self, declared: &Declared) -> Result<Type, String> {
        let timestamp = |per_second, is_utc| Type::Integer(Integer::Timestamp { per_second, is_utc });
        let fixed = |inner: &FixedSchema, raw| Type::Fixed { size: inner.size, raw };

        Ok(match declared {
            Declared::Null => Type::Null,
            Declared::Boolean => Type::Boolean,
            Declared::Int | Declared::Long => Type::Integer(Integer::Number),
            Declared::Float => Type::Float,
            Declared::Double => Type::Double,
            Declared::String | Declared::Uuid(UuidSchema::String) => Type::String,
            Declared::Bytes | Declared::BigDecimal => Type::Bytes(Raw::Bytes),
            Declared::Fixed(inner) if inner.attributes.contains_key(UUID_ATTRIBUTE) => fixed(inner, Raw::Uuid),
            Declared::Fixed(inner) => fixed(inner, Raw::Bytes),
            Declared::Duration(inner) => fixed(inner, Raw::Duration),
            Declared::Uuid(UuidSchema::Fixed(inner)) => fixed(inner, Raw::Uuid),
            Declared::Uuid(UuidSchema::Bytes) => Type::Bytes(Raw::Uuid),
            Declared::Decimal(DecimalSchema { scale, inner, .. }) => {
                let raw = Raw::Decimal { scale: *scale as i64 };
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
                let fields = record.fields.iter().map(|field| Ok((field.name.clone(), self.add(&field.schema)?)));
                Type::Record(fields.collect::<Result<_, String>>()?)
            }
            Declared::Ref { .. } => unreachable!("`add` resolves references"),
        })
    }
}
