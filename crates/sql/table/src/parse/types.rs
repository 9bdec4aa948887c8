//! Maps the type of a column in `CREATE TABLE` to its Arrow type, and parses the clauses that refine a type.
//!
//! Arrow lacks some of PostgreSQL's types. `uuid`, `json` and `jsonb` are therefore text with a marker, the `pg_type`.
//! A length, as in `varchar(10)`, is kept apart as the *modifier*. `COLLATE` gives text an order, and `UNIT` says what
//! a number means in a time column. `COMPARED AS` marks text that stands for a type of a captured database, such as an
//! enum.
//!
//! `Column` (`definition.rs`) is one column of a parsed table. A database is *captured* if a source copies its tables
//! into Daybook. The `comparison` of a column says by which rules its text is compared and sorted.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, IntervalUnit, Metadata, TimeUnit};
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef::{Qualified, SquareBracket},
    CharacterLength, DataType as SqlType, ExactNumberInfo, TimezoneInfo,
};
use daybook_text::{SqlError, Token, TokenCursor, sqlstate};
use daybook_value::{CapturedType, Collation, Comparison, EnumName, EnumType, Locale, VECTOR_DIMENSIONS_MAX};

use crate::definition::{Column, PG_TYPE_KEY};

impl Column {
    /// Whether a cast to `sql` does nothing that an assignment to this column would not do.
    pub fn has_type(&self, sql: &SqlType) -> bool {
        modifier(sql).is_none()
            && captured_type(sql).is_none()
            && column_type(sql).is_ok_and(|(data_type, pg_type)| data_type == self.data_type && pg_type == self.pg_type)
    }

    /// Whether it is declared as `char(n)`, so that a write pads its values with spaces.
    pub fn is_padded(&self) -> bool {
        self.comparison == Some(Comparison::Char) && self.modifier.is_some()
    }
}

/// PostgreSQL's limit for `char(n)`.
const PADDED_CHARACTERS_MAX: u32 = 10_485_760;

/// Reads `COMPARED AS …` after the type `sql`.
pub(super) fn read_comparison(cursor: &mut TokenCursor<'_>, sql: &SqlType) -> Result<Option<Comparison>, SqlError> {
    let at = cursor.position();
    if !cursor.accept(&["COMPARED", "AS"]) {
        return Ok(match sql {
            SqlType::Char(_) | SqlType::Character(_) => Some(Comparison::Char),
            _ => captured_type(sql).map(Comparison::Typed),
        });
    }
    if sql.to_string().trim_end_matches("[]") != "TEXT" {
        return Err(SqlError::syntax("COMPARED AS needs the type TEXT or an array of it").at(at));
    }

    Ok(Some(match cursor.identifier()?.as_str() {
        "char" => Comparison::Char,
        "citext" => Comparison::Citext,
        "money" => Comparison::Money,
        "unordered" => Comparison::unordered(&cursor.string()?),
        "opaque" => Comparison::Opaque(cursor.string()?),
        "enum" => Comparison::Enum(read_enum(cursor)?),
        "collation" => {
            let name = cursor.string()?;
            let collation = Collation::named(&name).ok_or_else(|| {
                let hint = format!("Use one of {}.", Vec::from_iter(Collation::names()).join(", "));
                SqlError::unsupported(format!("the collation \"{name}\" is not supported")).with_hint(hint).at(at)
            })?;
            if cursor.accept(&["ENUM"]) {
                Comparison::CollatedEnum(collation, read_labels(cursor)?)
            } else if cursor.accept(&["UNORDERED"]) {
                Comparison::CollatedEnum(collation, Vec::new())
            } else {
                Comparison::Collated(collation)
            }
        }
        name => Comparison::Typed(CapturedType::named(name).ok_or_else(|| {
            let message = "COMPARED AS accepts CHAR, CIDR, CITEXT, COLLATION, ENUM, HSTORE, INET, MACADDR, MONEY, OPAQUE, \
                UNORDERED, VECTOR and the built-in range types";
            SqlError::syntax(message).at(at)
        })?),
    }))
}

/// Reads `[source.schema.name] ('label', …)`.
fn read_enum(cursor: &mut TokenCursor<'_>) -> Result<EnumType, SqlError> {
    if cursor.peek().is_some_and(|next| next.token == Token::LParen) {
        return read_labels(cursor).map(EnumType::unnamed);
    }

    let source = cursor.identifier()?;
    cursor.expect_token(&Token::Period)?;
    let schema = cursor.identifier()?;
    cursor.expect_token(&Token::Period)?;
    let name = Some(EnumName { source, schema, name: cursor.identifier()? });
    Ok(EnumType { name, labels: read_labels(cursor)?, ranks: Vec::new() })
}

fn read_labels(cursor: &mut TokenCursor<'_>) -> Result<Vec<String>, SqlError> {
    cursor.expect_token(&Token::LParen)?;
    let mut labels = vec![cursor.string()?];
    while cursor.accept_token(&Token::Comma) {
        labels.push(cursor.string()?);
    }
    cursor.expect_token(&Token::RParen)?;
    Ok(labels)
}

/// Reads the name after `COLLATE`.
pub(super) fn read_collation(cursor: &mut TokenCursor<'_>, column: &mut Column) -> Result<(), SqlError> {
    let at = cursor.position();
    let (_, name) = cursor.qualified_name()?;

    let mut element = &column.data_type;
    while let DataType::List(item) = element {
        element = item.data_type();
    }
    if *element != DataType::Utf8 || column.pg_type == Some("uuid") {
        let message = format!("column \"{}\" cannot have a collation, because its type has no text", column.name);
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(at));
    }

    column.locale = Locale::named(&name);
    if column.locale.is_none() && name != "default" {
        let error = SqlError::unsupported(format!("collation \"{name}\" is not supported"));
        return Err(error.with_hint(Locale::HINT).at(at));
    }
    Ok(())
}

/// Reads the word after `UNIT`.
pub(super) fn read_unit(cursor: &mut TokenCursor<'_>, column: &mut Column) -> Result<(), SqlError> {
    let mut element = &column.data_type;
    while let DataType::List(item) = element {
        element = item.data_type();
    }
    if !matches!(element, DataType::Date32 | DataType::Time64(_) | DataType::Timestamp(..)) {
        let what = "UNIT needs the type DATE, TIME, TIMESTAMP or TIMESTAMPTZ, or an array of it";
        return Err(SqlError::syntax(what).at(cursor.position()));
    }

    let unit = crate::TimeUnit::ALL.into_iter().find(|unit| cursor.accept(&[unit.name()]));
    let unit = unit.ok_or_else(|| cursor.unexpected("SECONDS, MILLISECONDS, MICROSECONDS or NANOSECONDS"))?;
    column.unit = Some(unit);
    // SQL rounds a time as for `timestamp(3)`, so that it writes a whole number.
    column.modifier = Some(unit.decimal_places().min(column.modifier.unwrap_or(6)));
    Ok(())
}

/// The types that are stored as text, and need no `COMPARED AS`.
fn captured_type(sql: &SqlType) -> Option<CapturedType> {
    match sql {
        SqlType::TsVector => Some(CapturedType::Tsvector),
        SqlType::TsQuery => Some(CapturedType::Tsquery),
        _ => is_vector(sql).then_some(CapturedType::Vector),
    }
}

fn is_vector(sql: &SqlType) -> bool {
    matches!(sql, SqlType::Custom(name, _) if matches!(&*name.to_string().to_lowercase(), "vector" | "public.vector"))
}

pub(super) fn is_varchar(sql: &SqlType) -> bool {
    matches!(sql, SqlType::Varchar(_) | SqlType::CharacterVarying(_) | SqlType::CharVarying(_))
}

pub(super) fn modifier(sql: &SqlType) -> Option<u32> {
    match sql {
        SqlType::Varchar(length) | SqlType::CharacterVarying(length) | SqlType::CharVarying(length) => match length {
            Some(CharacterLength::IntegerLength { length, .. }) => u32::try_from(*length).ok(),
            _ => None,
        },
        SqlType::Char(length) | SqlType::Character(length) => match length {
            Some(CharacterLength::IntegerLength { length, .. }) => u32::try_from(*length).ok(),
            Some(CharacterLength::Max) => None,
            None => Some(1),
        },
        SqlType::Time(decimal_places, _) | SqlType::Timestamp(decimal_places, _) => {
            u32::try_from((*decimal_places)?).ok()
        }
        SqlType::Custom(_, arguments) if is_vector(sql) => {
            let [dimensions] = &arguments[..] else { return None };
            dimensions.parse().ok().filter(|count| (1..=VECTOR_DIMENSIONS_MAX).contains(&(*count as usize)))
        }
        SqlType::Array(SquareBracket(element, _) | Qualified(element, _)) => modifier(element),
        _ => None,
    }
}

/// The Arrow type, and the PostgreSQL type if the Arrow type does not determine it.
pub(super) fn column_type(sql: &SqlType) -> Result<(DataType, Option<&'static str>), SqlError> {
    let plain = |data_type| Ok((data_type, None));
    let marked = |pg_type| Ok((DataType::Utf8, Some(pg_type)));
    let timestamp = |zone: Option<&str>| plain(DataType::Timestamp(TimeUnit::Microsecond, zone.map(Into::into)));
    match sql {
        SqlType::SmallInt(None) | SqlType::Int2(None) => plain(DataType::Int16),
        SqlType::Int(None) | SqlType::Integer(None) | SqlType::Int4(None) => plain(DataType::Int32),
        SqlType::BigInt(None) | SqlType::Int8(None) => plain(DataType::Int64),
        SqlType::Real | SqlType::Float4 => plain(DataType::Float32),
        SqlType::Float(info) => match info {
            ExactNumberInfo::Precision(1..=24) => plain(DataType::Float32),
            ExactNumberInfo::None | ExactNumberInfo::Precision(25..=53) => plain(DataType::Float64),
            _ => Err(unknown(sql)),
        },
        SqlType::DoublePrecision | SqlType::Float8 | SqlType::Double(ExactNumberInfo::None) => plain(DataType::Float64),
        SqlType::Decimal(info) | SqlType::Numeric(info) | SqlType::Dec(info) => plain(decimal(info)?),
        SqlType::Text | SqlType::Varchar(_) | SqlType::CharacterVarying(_) | SqlType::CharVarying(_) => {
            plain(DataType::Utf8)
        }
        SqlType::Char(_) | SqlType::Character(_) if matches!(modifier(sql), Some(1..=PADDED_CHARACTERS_MAX)) => {
            plain(DataType::Utf8)
        }
        SqlType::Custom(_, arguments) if is_vector(sql) && !arguments.is_empty() && modifier(sql).is_none() => {
            Err(SqlError::invalid_parameter(format!("a vector must have 1 to {VECTOR_DIMENSIONS_MAX} dimensions")))
        }
        _ if captured_type(sql).is_some() => plain(DataType::Utf8),
        SqlType::Boolean | SqlType::Bool => plain(DataType::Boolean),
        SqlType::Date => plain(DataType::Date32),
        SqlType::Time(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
            plain(DataType::Time64(TimeUnit::Microsecond))
        }
        SqlType::Timestamp(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => timestamp(None),
        SqlType::Timestamp(_, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => timestamp(Some("UTC")),
        SqlType::Interval { .. } => plain(DataType::Interval(IntervalUnit::MonthDayNano)),
        SqlType::Uuid => marked("uuid"),
        SqlType::JSONB => marked("jsonb"),
        SqlType::JSON => marked("json"),
        SqlType::Bytea => plain(DataType::Binary),
        SqlType::Array(SquareBracket(element, _) | Qualified(element, _)) => {
            if matches!(**element, SqlType::Char(_) | SqlType::Character(_)) || captured_type(element).is_some() {
                return Err(
                    SqlError::unsupported(format!("a column can't have the type {sql}")).with_hint("Use text[].")
                );
            }
            let (data_type, pg_type) = column_type(element)?;
            let metadata = pg_type.map(|pg_type| (PG_TYPE_KEY.to_owned(), pg_type.to_owned()));
            let field = Field::new("item", data_type, true).with_metadata(Metadata::from_iter(metadata));
            plain(DataType::List(Arc::new(field)))
        }
        SqlType::Custom(name, arguments) if arguments.is_empty() => {
            match name.to_string().to_ascii_lowercase().as_str() {
                "int2" => plain(DataType::Int16),
                "int4" => plain(DataType::Int32),
                "int8" => plain(DataType::Int64),
                "float4" => plain(DataType::Float32),
                "float8" => plain(DataType::Float64),
                "timestamptz" => timestamp(Some("UTC")),
                _ => Err(unknown(sql)),
            }
        }
        _ => Err(unknown(sql)),
    }
}

fn decimal(info: &ExactNumberInfo) -> Result<DataType, SqlError> {
    let (precision, scale) = match *info {
        ExactNumberInfo::None => return Ok(daybook_value::NUMERIC),
        ExactNumberInfo::Precision(precision) => (precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (precision, scale),
    };
    let scale = i8::try_from(scale).ok().filter(|scale| *scale >= 0 && u64::from(scale.unsigned_abs()) <= precision);
    match (u8::try_from(precision), scale) {
        (Ok(precision @ 1..=38), Some(scale)) => Ok(DataType::Decimal128(precision, scale)),
        (Ok(precision @ 39..=76), Some(scale)) => Ok(DataType::Decimal256(precision, scale)),
        _ => Err(SqlError::syntax("NUMERIC precision must be 1 to 76, and scale must be 0 to the precision")),
    }
}

fn unknown(sql: &SqlType) -> SqlError {
    SqlError::syntax(format!("a column can't have the type {sql}")).with_hint(
        "Types are SMALLINT, INT, BIGINT, REAL, DOUBLE PRECISION, NUMERIC, TEXT, VARCHAR, BOOLEAN, DATE, TIME, TIMESTAMP, \
         TIMESTAMPTZ, INTERVAL, UUID, JSON, JSONB, BYTEA, arrays of these, CHAR, TSVECTOR, TSQUERY and VECTOR.",
    )
}
