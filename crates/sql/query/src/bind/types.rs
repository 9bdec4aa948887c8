//! Tells DataFusion's planner which Arrow type a PostgreSQL type name means, in casts such as `x::numeric` or
//! `x::uuid`. It covers the names that DataFusion does not know or reads differently. Several of these types are stored
//! as text, with a note in the metadata of the field.
//!
//! The *typing pass* is the later stage of the planner that gives each expression PostgreSQL's type and function. Until
//! then, the decimal type `STAND_IN` stands for `numeric` without a precision.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::sql::sqlparser::ast::{DataType as SqlType, ExactNumberInfo, TimezoneInfo};
use daybook_function::STAND_IN;
use daybook_value::{COMPARISON_KEY, CapturedType, Comparison, EnumType};

use crate::Names;
use crate::rewrite::folded;
use crate::typing::COMPARED_VARCHAR;

/// Types that DataFusion's planner lacks or interprets differently from PostgreSQL.
#[derive(Debug)]
pub(crate) struct PostgresTypes {
    time_zone: Arc<str>,
    others: Option<Arc<dyn TypePlanner>>,
}

impl PostgresTypes {
    /// `others` is consulted first.
    pub(crate) fn new(time_zone: &str, others: Option<Arc<dyn TypePlanner>>) -> Self {
        Self { time_zone: time_zone.into(), others }
    }

    fn plain(&self, sql_type: &SqlType) -> Result<Option<DataType>> {
        let timestamp = |zone: Option<Arc<str>>| DataType::Timestamp(TimeUnit::Microsecond, zone);
        Ok(Some(match sql_type {
            SqlType::Timestamp(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) | SqlType::TimestampNtz(_) => {
                timestamp(None)
            }
            SqlType::Timestamp(_, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => {
                timestamp(Some(Arc::clone(&self.time_zone)))
            }
            SqlType::Time(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
                DataType::Time64(TimeUnit::Microsecond)
            }
            SqlType::Numeric(info) | SqlType::Decimal(info) | SqlType::Dec(info) => match info {
                ExactNumberInfo::None => STAND_IN,
                ExactNumberInfo::Precision(precision) => decimal(*precision, 0)?,
                ExactNumberInfo::PrecisionAndScale(precision, scale) => decimal(*precision, *scale)?,
            },
            SqlType::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..=53)) => DataType::Float64,
            SqlType::Uuid => DataType::Utf8,
            SqlType::JSON | SqlType::JSONB => DataType::Utf8,
            SqlType::Bytea => DataType::Binary,
            SqlType::Regclass => DataType::Utf8,
            SqlType::Custom(name, arguments) if arguments.is_empty() => {
                let Some(last) = name.0.last().and_then(|part| part.as_ident()) else { return Ok(None) };
                match last.value.to_ascii_lowercase().as_str() {
                    "name" | "text" | "regclass" | "regtype" => DataType::Utf8,
                    "int2" => DataType::Int16,
                    "int4" => DataType::Int32,
                    "int8" | "oid" | "xid" => DataType::Int64,
                    "float4" => DataType::Float32,
                    "float8" => DataType::Float64,
                    "bool" => DataType::Boolean,
                    "char" | "json" | "jsonb" | "jsonpath" | "uuid" => DataType::Utf8,
                    "timestamptz" => timestamp(Some(Arc::clone(&self.time_zone))),
                    "timestamp" => timestamp(None),
                    _ => return Ok(None),
                }
            }
            _ => return Ok(None),
        }))
    }
}

/// The type for `numeric(precision, scale)`. One 128-bit type, `STAND_IN`, is reserved for `numeric` without a
/// precision, so a cast with exactly its precision and scale gets the 256-bit type.
fn decimal(precision: u64, scale: i64) -> Result<DataType> {
    match (u8::try_from(precision), i8::try_from(scale)) {
        (Ok(p @ 1..=38), Ok(s)) if s >= 0 && s <= p as i8 && DataType::Decimal128(p, s) != STAND_IN => {
            Ok(DataType::Decimal128(p, s))
        }
        (Ok(p @ 1..=76), Ok(s)) if s >= 0 && s <= p as i8 => Ok(DataType::Decimal256(p, s)),
        _ => plan_err!("NUMERIC({precision}, {scale}): precision can be 1 to 76, scale 0 to the precision"),
    }
}

impl TypePlanner for PostgresTypes {
    fn plan_type_field(&self, sql_type: &SqlType) -> Result<Option<FieldRef>> {
        if let Some(field) = self.others.as_ref().map(|others| others.plan_type_field(sql_type)).transpose()?.flatten()
        {
            return Ok(Some(field));
        }
        // This internal name marks a cast like that in `code = $1::varchar`, which ORMs write for every string.
        if matches!(sql_type, SqlType::Custom(name, _) if name.to_string() == COMPARED_VARCHAR) {
            return Ok(Some(Arc::new(Field::new(COMPARED_VARCHAR, DataType::Utf8, true))));
        }
        Ok(self.plain(sql_type)?.map(|data_type| Arc::new(Field::new("", data_type, true))))
    }
}

/// Adds the types that are stored as text but do not compare like text, such as enums, `citext` and ranges. Their
/// fields have a [`Comparison`] in the metadata. The typing pass implements the casts to them.
#[derive(Debug)]
pub(crate) struct ComparedTypes {
    /// Consulted first.
    pub others: Arc<dyn TypePlanner>,
    pub names: Arc<dyn Names>,
}

impl ComparedTypes {
    fn comparison(&self, schema: Option<&str>, name: &str) -> Option<Comparison> {
        let mut enums = match name {
            "bpchar" => return Some(Comparison::Char),
            "citext" => return Some(Comparison::Citext),
            _ => self.names.enums_named(name),
        };
        enums.retain(|kind| schema.is_none_or(|schema| kind.name.as_ref().is_some_and(|own| own.schema == schema)));
        match enums.pop() {
            None => CapturedType::named(name).map(Comparison::Typed),
            Some(only) if enums.is_empty() => Some(Comparison::Enum(only)),
            // Several sources or schemas have such an enum. Tests for equality do not depend on which one is meant.
            Some(_) => Some(Comparison::Enum(EnumType::default())),
        }
    }
}

impl TypePlanner for ComparedTypes {
    fn plan_type_field(&self, sql_type: &SqlType) -> Result<Option<FieldRef>> {
        if let Some(field) = self.others.plan_type_field(sql_type)? {
            return Ok(Some(field));
        }
        let comparison = match sql_type {
            SqlType::TsVector => Some(Comparison::Typed(CapturedType::Tsvector)),
            SqlType::TsQuery => Some(Comparison::Typed(CapturedType::Tsquery)),
            SqlType::Custom(name, _) => {
                let mut parts = name.0.iter().rev().filter_map(|part| part.as_ident()).map(folded);
                parts.next().and_then(|name| self.comparison(parts.next().as_deref(), &name))
            }
            _ => None,
        };
        let Some(encoded) = comparison.map(|comparison| comparison.encode()) else { return Ok(None) };
        Ok(Some(Arc::new(Field::new("", DataType::Utf8, true).with_metadata([(COMPARISON_KEY, encoded.as_str())]))))
    }
}
