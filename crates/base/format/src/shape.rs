//! A description of a value's type that does not depend on the schema language.
//!
//! `CREATE TABLE` can take its columns from an Avro, Protobuf or JSON schema, and the server can generate a schema from
//! columns. Each side converts to and from a `Shape`, so SQL knows no schema language, and this crate needs no SQL
//! types.

/// The type of a value. Every value can also be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// A decimal of any precision and scale.
    Numeric,
    Text,
    Uuid,
    Bytes,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
    /// Any value.
    Json,
    List(Box<Shape>),
    Record(Vec<NamedShape>),
}

/// A field of a record.
pub type NamedShape = (String, Shape);

/// The shape of a schema describes records to this depth, which includes the rows of change events. Schemas can be
/// recursive.
pub(crate) const RECORD_DEPTH_MAX: usize = 2;
/// The fields of a record that a shape lists. This is more than a table can have.
pub(crate) const FIELDS_MAX: usize = 2000;

impl Shape {
    /// The SQL type that holds all values.
    pub fn sql(&self) -> String {
        let name = match self {
            Self::Boolean => "BOOLEAN",
            Self::Int => "INT",
            Self::Long => "BIGINT",
            Self::Float => "REAL",
            Self::Double => "DOUBLE PRECISION",
            Self::Decimal { precision, scale } => return format!("NUMERIC({precision},{scale})"),
            Self::Numeric => "NUMERIC",
            Self::Text => "TEXT",
            Self::Uuid => "UUID",
            Self::Bytes => "BYTEA",
            Self::Date => "DATE",
            Self::Time => "TIME",
            Self::Timestamp => "TIMESTAMP",
            Self::TimestampTz => "TIMESTAMPTZ",
            Self::Interval => "INTERVAL",
            Self::List(item) if !matches!(**item, Self::Json | Self::Record(_) | Self::List(_)) => {
                return item.sql() + "[]";
            }
            Self::Json | Self::List(_) | Self::Record(_) => "JSONB",
        };
        name.to_owned()
    }
}
