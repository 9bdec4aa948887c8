//! [`Cells`], an Arrow column that is prepared for writing its values one at a time. One value of a column is called a
//! *cell*.
//!
//! Arrow has several types for one PostgreSQL type, such as three kinds of strings, and none for others, such as
//! `jsonb`. Each column is therefore converted and downcast once, to the variant of its PostgreSQL type. The writers
//! for text, binary and JSON then need only one `match` for each value.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Date32Array, Decimal128Array, Decimal256Array,
    FixedSizeBinaryArray, Float32Array, Float64Array, Int16Array, Int32Array, Int64Array, IntervalMonthDayNanoArray,
    ListArray, MapArray, StringArray, StructArray, Time64MicrosecondArray, TimestampMicrosecondArray,
};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Decimal256Type, Field, Float32Type, Float64Type, Int16Type, Int32Type,
    Int64Type, IntervalMonthDayNanoType, IntervalUnit, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use arrow::util::display::FormatOptions;
use postgres_types::Type;

use crate::pg_type::is_record;
use crate::{EncodeError, type_of_field};
use crate::{NUMERIC, Numeric};

/// A column, tagged with its PostgreSQL type.
#[derive(Debug)]
pub enum Cells {
    /// All values are NULL.
    Null,
    Bool(BooleanArray),
    Int2(Int16Array),
    Int4(Int32Array),
    Int8(Int64Array),
    /// Unsigned in 32 bits; carried as `Int64`.
    Oid(Int64Array),
    Float4(Float32Array),
    Float8(Float64Array),
    Numeric(Decimal128Array),
    LongNumeric(Decimal256Array),
    /// `numeric` without a precision.
    AnyNumeric(Vec<Option<Numeric>>),
    Text(StringArray),
    Json(StringArray),
    Jsonb(StringArray),
    UuidText(StringArray),
    Uuid(FixedSizeBinaryArray),
    Bytea(BinaryArray),
    Date(Date32Array),
    Time(Time64MicrosecondArray),
    Timestamp(TimestampMicrosecondArray),
    TimestampTz(TimestampMicrosecondArray),
    Interval(IntervalMonthDayNanoArray),
    Array(ListArray, Box<Cells>, Type),
    Struct(StructArray, Vec<(String, Cells)>),
    Map(MapArray, Box<Cells>, Box<Cells>),
}

impl Cells {
    pub fn of(field: &Field, array: &ArrayRef) -> Result<Self, EncodeError> {
        if let DataType::Null = array.data_type() {
            return Ok(Self::Null);
        }
        let pg_type = type_of_field(field);
        Ok(match pg_type {
            Type::BOOL => Self::Bool(cast(array, &DataType::Boolean)?.as_boolean().clone()),
            Type::INT2 => Self::Int2(cast(array, &DataType::Int16)?.as_primitive::<Int16Type>().clone()),
            Type::INT4 => Self::Int4(cast(array, &DataType::Int32)?.as_primitive::<Int32Type>().clone()),
            Type::INT8 => Self::Int8(cast(array, &DataType::Int64)?.as_primitive::<Int64Type>().clone()),
            Type::OID | Type::XID | Type::REGCLASS | Type::REGTYPE | Type::REGPROC => {
                Self::Oid(cast(array, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
            }
            Type::FLOAT4 => Self::Float4(cast(array, &DataType::Float32)?.as_primitive::<Float32Type>().clone()),
            Type::FLOAT8 => Self::Float8(cast(array, &DataType::Float64)?.as_primitive::<Float64Type>().clone()),
            Type::NUMERIC => numeric(array)?,
            Type::UUID => uuid(array)?,
            Type::BYTEA => Self::Bytea(cast(array, &DataType::Binary)?.as_binary::<i32>().clone()),
            Type::DATE => Self::Date(cast(array, &DataType::Date32)?.as_primitive::<Date32Type>().clone()),
            Type::TIME => {
                let array = cast(array, &DataType::Time64(TimeUnit::Microsecond))?;
                Self::Time(array.as_primitive::<Time64MicrosecondType>().clone())
            }
            Type::TIMESTAMP => Self::Timestamp(timestamps(array)?),
            Type::TIMESTAMPTZ => Self::TimestampTz(timestamps(array)?),
            Type::INTERVAL => Self::Interval(intervals(array)?),
            Type::TEXT if is_record(array.data_type()) => return nested(array),
            Type::JSON if array.data_type().is_nested() => return nested(array),
            Type::JSON => Self::Json(strings(array)?),
            Type::JSONB => Self::Jsonb(strings(array)?),
            ref array_type if matches!(array_type.kind(), postgres_types::Kind::Array(_)) => return list(field, array),
            _ => Self::Text(strings(array)?),
        })
    }

    #[inline]
    pub fn is_null(&self, row: usize) -> bool {
        match self {
            Self::Null => true,
            Self::Bool(cells) => cells.is_null(row),
            Self::Int2(cells) => cells.is_null(row),
            Self::Int4(cells) => cells.is_null(row),
            Self::Int8(cells) | Self::Oid(cells) => cells.is_null(row),
            Self::Float4(cells) => cells.is_null(row),
            Self::Float8(cells) => cells.is_null(row),
            Self::Numeric(cells) => cells.is_null(row),
            Self::AnyNumeric(cells) => cells[row].is_none(),
            Self::LongNumeric(cells) => cells.is_null(row),
            Self::Text(cells) | Self::Json(cells) | Self::Jsonb(cells) | Self::UuidText(cells) => cells.is_null(row),
            Self::Uuid(cells) => cells.is_null(row),
            Self::Bytea(cells) => cells.is_null(row),
            Self::Date(cells) => cells.is_null(row),
            Self::Time(cells) => cells.is_null(row),
            Self::Timestamp(cells) | Self::TimestampTz(cells) => cells.is_null(row),
            Self::Interval(cells) => cells.is_null(row),
            Self::Array(cells, ..) => cells.is_null(row),
            Self::Struct(cells, _) => cells.is_null(row),
            Self::Map(cells, ..) => cells.is_null(row),
        }
    }
}

fn cast(array: &ArrayRef, to: &DataType) -> Result<ArrayRef, EncodeError> {
    if array.data_type() == to {
        return Ok(Arc::clone(array));
    }
    // A value that doesn't fit is an error, not a NULL.
    Ok(cast_with_options(array, to, &CastOptions { safe: false, format_options: FormatOptions::default() })?)
}

fn strings(array: &ArrayRef) -> Result<StringArray, EncodeError> {
    Ok(cast(array, &DataType::Utf8)?.as_string::<i32>().clone())
}

fn numeric(array: &ArrayRef) -> Result<Cells, EncodeError> {
    if *array.data_type() == NUMERIC {
        let numbers = array.as_binary::<i64>().iter().map(|bytes| bytes.map(Numeric::decode).transpose());
        return Ok(Cells::AnyNumeric(numbers.collect::<Result<_, _>>()?));
    }
    let to = match array.data_type() {
        DataType::Decimal256(..) => return Ok(Cells::LongNumeric(array.as_primitive::<Decimal256Type>().clone())),
        DataType::Decimal32(precision, scale)
        | DataType::Decimal64(precision, scale)
        | DataType::Decimal128(precision, scale) => DataType::Decimal128(*precision, *scale),
        _ => DataType::Decimal128(20, 0),
    };
    Ok(Cells::Numeric(cast(array, &to)?.as_primitive::<Decimal128Type>().clone()))
}

fn uuid(array: &ArrayRef) -> Result<Cells, EncodeError> {
    Ok(match array.data_type() {
        DataType::FixedSizeBinary(_) => Cells::Uuid(array.as_fixed_size_binary().clone()),
        _ => Cells::UuidText(strings(array)?),
    })
}

/// Timestamps, ignoring the column's time zone: the session's time zone applies.
fn timestamps(array: &ArrayRef) -> Result<TimestampMicrosecondArray, EncodeError> {
    let zone = match array.data_type() {
        DataType::Timestamp(_, zone) => zone.clone(),
        _ => None,
    };
    let array = cast(array, &DataType::Timestamp(TimeUnit::Microsecond, zone))?;
    Ok(array.as_primitive::<TimestampMicrosecondType>().clone())
}

fn intervals(array: &ArrayRef) -> Result<IntervalMonthDayNanoArray, EncodeError> {
    let array = cast(array, &DataType::Interval(IntervalUnit::MonthDayNano))?;
    Ok(array.as_primitive::<IntervalMonthDayNanoType>().clone())
}

fn list(field: &Field, array: &ArrayRef) -> Result<Cells, EncodeError> {
    let item = match array.data_type() {
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::ListView(item)
        | DataType::LargeListView(item) => Arc::clone(item),
        _ => return Ok(Cells::Text(strings(array)?)),
    };
    let array = cast(array, &DataType::List(Arc::clone(&item)))?;
    let array = array.as_list::<i32>().clone();
    let values = Cells::of(&item, array.values())?;
    Ok(Cells::Array(array, Box::new(values), type_of_field(field)))
}

fn nested(array: &ArrayRef) -> Result<Cells, EncodeError> {
    match array.data_type() {
        DataType::Struct(fields) => {
            let array = array.as_struct().clone();
            let parts = fields.iter().zip(array.columns());
            let parts = parts.map(|(field, part)| Ok((field.name().clone(), Cells::of(field, part)?)));
            let mut parts = parts.collect::<Result<Vec<_>, EncodeError>>()?;
            if is_record(array.data_type()) {
                parts.iter_mut().zip(1..).for_each(|((name, _), at)| *name = format!("f{at}"));
            }
            Ok(Cells::Struct(array, parts))
        }
        DataType::Map(entries, _) => {
            let array = array.as_map().clone();
            let DataType::Struct(fields) = entries.data_type() else {
                return Ok(Cells::Text(strings(&(Arc::new(array) as ArrayRef))?));
            };
            let key = Cells::of(&fields[0], array.keys())?;
            let value = Cells::of(&fields[1], array.values())?;
            Ok(Cells::Map(array, Box::new(key), Box::new(value)))
        }
        _ => Ok(Cells::Text(strings(array)?)),
    }
}
