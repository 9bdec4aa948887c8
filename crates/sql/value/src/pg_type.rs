//! Maps between Arrow's types and PostgreSQL's. The wire protocol and the system catalogs describe each column by a
//! PostgreSQL type, and a client declares its parameters with such types.
//!
//! The Arrow type alone does not always decide. For example, `text`, `uuid` and `jsonb` are all strings. The metadata
//! of the field then has the name of the type under [`PG_TYPE_KEY`].

use std::sync::{Arc, LazyLock};

use arrow::datatypes::{DataType, Field, IntervalUnit, TimeUnit};
use postgres_types::{Kind, Type};

use crate::{COMPARISON_KEY, CapturedType};

/// The field metadata key that refines the Arrow type.
pub const PG_TYPE_KEY: &str = "pg_type";
/// The field metadata key that marks a `varchar`. It differs from `text` only when it is compared with a `char(n)`.
pub const VARCHAR_KEY: &str = "varchar";

/// pgvector's type has another OID in each database. Clients take one below 10,000 for a built-in type, and definitions
/// have those from 16,384.
pub const VECTOR_OID: u32 = 16_000;
static VECTOR: LazyLock<Type> = LazyLock::new(|| Type::new("vector".into(), VECTOR_OID, Kind::Simple, "public".into()));

/// Whether the column has the type `vector`, and is not an array of it.
pub fn is_vector(field: &Field) -> bool {
    *field.data_type() == DataType::Utf8
        && field.metadata().get(COMPARISON_KEY).is_some_and(|name| name == CapturedType::Vector.name())
}

/// The type that the wire protocol names. It differs from [`type_of_field`] only for a `vector`, which is otherwise text.
pub fn type_for_clients(field: &Field) -> Type {
    if is_vector(field) { VECTOR.clone() } else { type_of_field(field) }
}

pub fn type_of_oid(oid: u32) -> Option<Type> {
    if oid == VECTOR_OID { Some(VECTOR.clone()) } else { Type::from_oid(oid) }
}

/// Looks up a type with no Arrow equivalent by its name in the field metadata.
fn marked_type(name: &str) -> Option<Type> {
    Some(match name {
        "uuid" => Type::UUID,
        "json" => Type::JSON,
        "jsonb" => Type::JSONB,
        "oid" => Type::OID,
        "name" => Type::NAME,
        "char" | "\"char\"" => Type::CHAR,
        "bpchar" => Type::BPCHAR,
        "varchar" => Type::VARCHAR,
        "regclass" => Type::REGCLASS,
        "regtype" => Type::REGTYPE,
        "regproc" => Type::REGPROC,
        "xid" => Type::XID,
        "int2vector" => Type::INT2_VECTOR,
        "oidvector" => Type::OID_VECTOR,
        "pg_node_tree" => Type::PG_NODE_TREE,
        _ => return None,
    })
}

/// The PostgreSQL type of a column.
pub fn type_of_field(field: &Field) -> Type {
    let marked = field.metadata().get(PG_TYPE_KEY).and_then(|name| marked_type(name));
    match (marked, field.data_type()) {
        (Some(marked), data_type) if fits(&marked, data_type) => marked,
        (_, DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _))
        | (_, DataType::ListView(item) | DataType::LargeListView(item)) => array_of(&type_of_field(item)),
        (_, data_type) => type_of_data_type(data_type),
    }
}

/// Whether a column of that Arrow type can be written as the type its metadata claims.
fn fits(marked: &Type, data_type: &DataType) -> bool {
    let is_number = data_type.is_integer();
    match *marked {
        Type::OID | Type::XID => is_number,
        Type::REGCLASS | Type::REGTYPE | Type::REGPROC => is_number,
        Type::UUID => is_text(data_type) || matches!(data_type, DataType::FixedSizeBinary(16)),
        _ => is_text(data_type),
    }
}

fn is_text(data_type: &DataType) -> bool {
    match data_type {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => true,
        DataType::Dictionary(_, value) => is_text(value),
        _ => false,
    }
}

/// The type of a column without such metadata. `LargeBinary` is no `bytea`: it has our encoding of a `numeric` without
/// a precision.
fn type_of_data_type(data_type: &DataType) -> Type {
    match data_type {
        DataType::Boolean => Type::BOOL,
        DataType::Int8 | DataType::UInt8 | DataType::Int16 => Type::INT2,
        DataType::UInt16 | DataType::Int32 => Type::INT4,
        DataType::UInt32 | DataType::Int64 => Type::INT8,
        DataType::Float16 | DataType::Float32 => Type::FLOAT4,
        DataType::Float64 => Type::FLOAT8,
        DataType::UInt64
        | DataType::LargeBinary
        | DataType::Decimal32(..)
        | DataType::Decimal64(..)
        | DataType::Decimal128(..)
        | DataType::Decimal256(..) => Type::NUMERIC,
        DataType::Binary | DataType::BinaryView | DataType::FixedSizeBinary(_) => Type::BYTEA,
        DataType::Date32 | DataType::Date64 => Type::DATE,
        DataType::Time32(_) | DataType::Time64(_) => Type::TIME,
        DataType::Timestamp(_, None) => Type::TIMESTAMP,
        DataType::Timestamp(_, Some(_)) => Type::TIMESTAMPTZ,
        DataType::Interval(_) | DataType::Duration(_) => Type::INTERVAL,
        DataType::Dictionary(_, value) => type_of_data_type(value),
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            array_of(&type_of_field(item))
        }
        DataType::ListView(item) | DataType::LargeListView(item) => array_of(&type_of_field(item)),
        _ if is_record(data_type) => Type::TEXT,
        DataType::Struct(_) | DataType::Map(..) | DataType::Union(..) => Type::JSON,
        _ => Type::TEXT,
    }
}

/// Whether this is the type of `ROW(…)`, whose fields the planner names by their positions.
pub(crate) fn is_record(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Struct(fields) if fields.iter().enumerate().all(|(at, field)| *field.name() == format!("c{at}")))
}

/// PostgreSQL has no arrays of arrays: every dimension is of the same type.
fn array_of(element: &Type) -> Type {
    match *element {
        Type::BOOL => Type::BOOL_ARRAY,
        Type::INT2 => Type::INT2_ARRAY,
        Type::INT4 => Type::INT4_ARRAY,
        Type::INT8 => Type::INT8_ARRAY,
        Type::FLOAT4 => Type::FLOAT4_ARRAY,
        Type::FLOAT8 => Type::FLOAT8_ARRAY,
        Type::NUMERIC => Type::NUMERIC_ARRAY,
        Type::BYTEA => Type::BYTEA_ARRAY,
        Type::DATE => Type::DATE_ARRAY,
        Type::TIME => Type::TIME_ARRAY,
        Type::TIMESTAMP => Type::TIMESTAMP_ARRAY,
        Type::TIMESTAMPTZ => Type::TIMESTAMPTZ_ARRAY,
        Type::INTERVAL => Type::INTERVAL_ARRAY,
        Type::UUID => Type::UUID_ARRAY,
        Type::JSON => Type::JSON_ARRAY,
        Type::JSONB => Type::JSONB_ARRAY,
        Type::OID => Type::OID_ARRAY,
        Type::NAME => Type::NAME_ARRAY,
        Type::CHAR => Type::CHAR_ARRAY,
        Type::VARCHAR => Type::VARCHAR_ARRAY,
        ref already if matches!(already.kind(), Kind::Array(_)) => already.clone(),
        _ => Type::TEXT_ARRAY,
    }
}

/// The Arrow type for a parameter of this PostgreSQL type. `None` lets the engine infer it.
pub fn data_type_of(pg_type: &Type, time_zone: &str) -> Option<DataType> {
    Some(match *pg_type {
        Type::BOOL => DataType::Boolean,
        Type::INT2 => DataType::Int16,
        Type::INT4 => DataType::Int32,
        Type::INT8 | Type::OID | Type::XID => DataType::Int64,
        Type::FLOAT4 => DataType::Float32,
        Type::FLOAT8 => DataType::Float64,
        Type::NUMERIC => DataType::Decimal128(38, 10),
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::CHAR => DataType::Utf8,
        Type::UUID | Type::JSON | Type::JSONB => DataType::Utf8,
        Type::BYTEA => DataType::Binary,
        Type::DATE => DataType::Date32,
        Type::TIME => DataType::Time64(TimeUnit::Microsecond),
        Type::TIMESTAMP => DataType::Timestamp(TimeUnit::Microsecond, None),
        Type::TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, Some(time_zone.into())),
        Type::INTERVAL => DataType::Interval(IntervalUnit::MonthDayNano),
        _ => match pg_type.kind() {
            Kind::Array(element) => {
                let item = data_type_of(element, time_zone)?;
                DataType::List(Arc::new(Field::new_list_field(item, true)))
            }
            _ => return None,
        },
    })
}

/// The size in bytes, or -1 if variable, as in `pg_type.typlen`.
pub fn type_size(pg_type: &Type) -> i16 {
    match *pg_type {
        Type::BOOL | Type::CHAR => 1,
        Type::INT2 => 2,
        Type::INT4 | Type::FLOAT4 | Type::DATE | Type::OID | Type::XID => 4,
        Type::REGCLASS | Type::REGTYPE | Type::REGPROC => 4,
        Type::INT8 | Type::FLOAT8 | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ => 8,
        Type::INTERVAL | Type::UUID => 16,
        Type::NAME => 64,
        _ => -1,
    }
}

/// Precision and scale of a decimal as PostgreSQL packs them into one number; -1 for all else.
pub fn type_modifier(data_type: &DataType) -> i32 {
    match data_type {
        DataType::Decimal32(precision, scale)
        | DataType::Decimal64(precision, scale)
        | DataType::Decimal128(precision, scale)
        | DataType::Decimal256(precision, scale)
            if *scale >= 0 =>
        {
            ((i32::from(*precision) << 16) | i32::from(*scale)) + 4
        }
        _ => -1,
    }
}
