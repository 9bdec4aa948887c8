//! The types that can occur in the signature of a function, such as `date(timestamptz) date` (see `overloads.rs`).
//!
//! A name can have several signatures. [`Type::cost`] ranks the implicit conversions from the type of an argument to
//! that of a parameter, so that the closest signature is chosen. [`Type::convert`] then converts the values. The *body*
//! of the function is the closure that computes one row from them.

use std::fmt;
use std::sync::Arc;

use bytes::BytesMut;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray, StringBuilder, new_null_array};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, IntervalUnit, TimeUnit};
use datafusion::common::{DFSchema, Result, exec_datafusion_err};
use datafusion::logical_expr::{Expr, ExprSchemable};
use daybook_value::{COMPARISON_KEY, CapturedType, Comparison, PG_TYPE_KEY, Subtype, Zone, write_json};

use super::evaluate;
use super::row::cells;
use crate::conversions;
use crate::fields::marked;
use crate::text::outputs;

/// The type of an argument or a result in the signature of a function. A later type among `Date`, `Timestamp` and
/// `Timestamptz` can represent an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Type {
    Null,
    Text,
    Bool,
    /// As an argument, an integer of any width.
    Int,
    BigInt,
    Real,
    Float,
    /// A number, which the body reads as text.
    Numeric,
    /// A result with this scale.
    Decimal(i8),
    /// A result of the type `real`.
    Float4,
    Bytea,
    Json,
    Jsonb,
    Date,
    Timestamp,
    Timestamptz,
    Time,
    Interval,
    Record,
    /// Any value, which the body reads in its output format.
    Any,
    /// Any value, which the body reads as JSON.
    AnyAsJson,
    Array(Box<Type>),
    /// A range, `hstore`, a network address or a vector, which a source has copied from PostgreSQL. The body reads it
    /// as text.
    Captured(CapturedType),
}

const NAMES: [(&str, Type); 23] = [
    ("unknown", Type::Null),
    ("text", Type::Text),
    ("bool", Type::Bool),
    ("int", Type::Int),
    ("bigint", Type::BigInt),
    ("real", Type::Real),
    ("float4", Type::Float4),
    ("float8", Type::Float),
    ("numeric", Type::Numeric),
    ("decimal0", Type::Decimal(0)),
    ("decimal3", Type::Decimal(3)),
    ("decimal6", Type::Decimal(6)),
    ("bytea", Type::Bytea),
    ("json", Type::Json),
    ("jsonb", Type::Jsonb),
    ("date", Type::Date),
    ("timestamp", Type::Timestamp),
    ("timestamptz", Type::Timestamptz),
    ("time", Type::Time),
    ("interval", Type::Interval),
    ("record", Type::Record),
    ("any", Type::Any),
    ("asjson", Type::AnyAsJson),
];
/// The digits before the point in the seconds of the longest interval.
const WHOLE_DIGITS: u8 = 16;

impl Type {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name.strip_suffix("[]") {
            Some(item) => Some(Self::Array(Self::named(item)?.into())),
            None => {
                let plain = NAMES.into_iter().find(|(known, _)| *known == name).map(|(_, kind)| kind);
                plain.or_else(|| CapturedType::named(name).map(Self::Captured))
            }
        }
    }

    /// The name of the type in SQL. For a date or time type, this is also the name of the function that casts to it.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Captured(kind) => kind.name(),
            _ => NAMES.iter().find(|(_, kind)| kind == self).map_or("array", |(name, _)| name),
        }
    }

    pub(crate) fn of_subtype(subtype: Subtype) -> Self {
        Self::named(subtype.name()).expect("the elements of each range have a type")
    }

    pub fn of_expr(expr: &Expr, schema: &DFSchema) -> Self {
        expr.to_field(schema).map_or(Self::Null, |(_, field)| Self::of_field(&field))
    }

    pub fn of_field(field: &Field) -> Self {
        match (Self::of(field.data_type()), field.metadata().get(PG_TYPE_KEY).map(String::as_str)) {
            (Self::Text, Some("json")) => Self::Json,
            (Self::Text, Some("jsonb")) => Self::Jsonb,
            (kind @ (Self::Text | Self::Array(_)), _) => match CapturedType::of_field(field) {
                Some(captured) => kind.with_captured_texts(captured),
                None => kind,
            },
            (kind, _) => kind,
        }
    }

    /// The annotation of an array describes its elements.
    fn with_captured_texts(self, captured: CapturedType) -> Self {
        match self {
            Self::Text => Self::Captured(captured),
            Self::Array(item) => Self::Array(Box::new(item.with_captured_texts(captured))),
            other => other,
        }
    }

    pub fn of(data_type: &DataType) -> Self {
        match data_type {
            DataType::Null => Self::Null,
            DataType::Boolean => Self::Bool,
            DataType::Float32 => Self::Real,
            DataType::Float64 => Self::Float,
            DataType::Binary | DataType::BinaryView => Self::Bytea,
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Timestamp(_, None) => Self::Timestamp,
            DataType::Timestamp(..) => Self::Timestamptz,
            DataType::Time32(_) | DataType::Time64(_) => Self::Time,
            DataType::Interval(_) | DataType::Duration(_) => Self::Interval,
            DataType::List(item) => Self::Array(Self::of_field(item).into()),
            DataType::Dictionary(_, value) => Self::of(value),
            kind if kind.is_string() => Self::Text,
            kind if kind.is_integer() => Self::Int,
            kind if kind.is_decimal() || *kind == DataType::LargeBinary => Self::Numeric,
            _ => Self::Record,
        }
    }

    pub fn is_json(&self) -> bool {
        matches!(self, Self::Json | Self::Jsonb)
    }

    pub fn is_temporal(&self) -> bool {
        (Self::Date..=Self::Interval).contains(self)
    }

    pub fn data_type(&self, zone: &str) -> DataType {
        match self {
            Self::Bool => DataType::Boolean,
            Self::Int => DataType::Int32,
            Self::BigInt => DataType::Int64,
            Self::Float4 => DataType::Float32,
            Self::Real | Self::Float => DataType::Float64,
            Self::Decimal(scale) => DataType::Decimal128(WHOLE_DIGITS + scale.unsigned_abs(), *scale),
            Self::Bytea => DataType::Binary,
            Self::Date => DataType::Date32,
            Self::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::Timestamptz => DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into())),
            Self::Time => DataType::Time64(TimeUnit::Microsecond),
            Self::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
            Self::Array(item) => DataType::List(item.field("item", zone)),
            _ => DataType::Utf8,
        }
    }

    pub(crate) fn field(&self, name: &str, zone: &str) -> FieldRef {
        let data_type = self.data_type(zone);
        Arc::new(match self {
            Self::Json | Self::Jsonb => marked(name, data_type, self.name()),
            Self::Captured(kind) => {
                let comparison = Comparison::Typed(*kind).encode();
                Field::new(name, data_type, true).with_metadata([(COMPARISON_KEY, comparison.as_str())])
            }
            _ => Field::new(name, data_type, true),
        })
    }

    /// The rank of the implicit conversion to `wanted`, if there is one. Text converts like a string constant.
    pub fn cost(&self, wanted: &Self) -> Option<u32> {
        Some(match (self, wanted) {
            _ if self == wanted => 0,
            (Self::Array(given), _) if matches!(**given, Self::Array(_)) && matches!(wanted, Self::Array(_)) => {
                return None;
            }
            (Self::Array(given), Self::Array(wanted)) => return given.cost(wanted),
            (Self::Null | Self::Text, _)
            | (Self::Int, Self::Numeric | Self::BigInt)
            | (_, Self::Any | Self::AnyAsJson) => 1,
            (Self::Captured(CapturedType::NewerTsvector), Self::Captured(CapturedType::Tsvector)) => 0,
            (Self::Captured(CapturedType::Cidr), Self::Captured(CapturedType::Inet)) => 1,
            (Self::Int | Self::Real | Self::Numeric, Self::Float)
            | (Self::Date | Self::Timestamp, Self::Timestamptz)
            | (Self::Time, Self::Interval) => 2,
            (Self::Date, Self::Timestamp) | (Self::Json, Self::Jsonb) | (Self::Jsonb, Self::Json) => 3,
            (Self::Json | Self::Jsonb, Self::Text) => 4,
            _ => return None,
        })
    }

    /// Converts values of this type.
    pub fn convert(&self, values: &ArrayRef, wanted: &Self, zone: &str) -> Result<ArrayRef> {
        let actual = Self::of(values.data_type());
        let target = wanted.data_type(zone);
        match (self, wanted) {
            _ if actual == Self::Null => Ok(new_null_array(&target, values.len())),
            (Self::Array(given), Self::Array(wanted)) => {
                with_items(values, |items| given.convert(items, wanted, zone), wanted)
            }
            (_, Self::Array(_)) => conversions::convert(values, &target, zone),
            (_, Self::AnyAsJson) if !self.is_json() => json_texts(values, zone),
            (_, Self::Any | Self::Numeric) => Ok(Arc::new(outputs(values)?)),
            _ if actual != *wanted && (wanted.is_temporal() || *wanted == Self::Bytea) => {
                evaluate(wanted.name(), &[actual], &[Arc::clone(values)], values.len(), zone)
            }
            _ => Ok(cast_with_options(values, &target, &CastOptions { safe: false, ..CastOptions::default() })?),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Array(item) = self { write!(f, "{item}[]") } else { f.write_str(self.name()) }
    }
}

fn with_items(lists: &ArrayRef, change: impl Fn(&ArrayRef) -> Result<ArrayRef>, kind: &Type) -> Result<ArrayRef> {
    let lists = lists.as_list_opt::<i32>().ok_or_else(|| exec_datafusion_err!("an array is expected"))?;
    let items = change(lists.values())?;
    let field = Arc::new(marked("item", items.data_type().clone(), kind.name()));
    Ok(Arc::new(ListArray::try_new(field, lists.offsets().clone(), items, lists.nulls().cloned())?))
}

fn json_texts(values: &ArrayRef, zone: &str) -> Result<ArrayRef> {
    let cells = cells(values)?;
    let zone = Zone::named(zone);
    let mut texts = StringBuilder::new();
    let mut text = BytesMut::new();
    for row in 0..values.len() {
        text.clear();
        write_json(&mut text, &cells, row, zone).map_err(|error| exec_datafusion_err!("{error}"))?;
        texts.append_option((!cells.is_null(row)).then(|| String::from_utf8_lossy(&text)));
    }
    Ok(Arc::new(texts.finish()))
}
