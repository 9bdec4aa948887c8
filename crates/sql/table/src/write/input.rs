//! Parses texts in PostgreSQL's input formats, such as `'12.5'`, `'2026-01-31'` or `'{1,2}'`, into an Arrow array with
//! the type of a column. It also applies the declared length of a `varchar` or `char`, and the precision of a time.
//!
//! The values that SQL writes to a table pass through here (`assignment_casts.rs`), unless they have the column's type
//! and need no check. An invalid value gives PostgreSQL's SQLSTATE, together with the number of its row.

use std::num::{IntErrorKind, ParseIntError};
use std::str::FromStr;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, BinaryArray, BooleanArray, LargeBinaryBuilder, ListArray, PrimitiveArray, StringArray,
    StringBuilder,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Decimal256Type, Field, FieldRef, Float32Type,
    Float64Type, Int16Type, Int32Type, Int64Type, IntervalMonthDayNanoType, Time64MicrosecondType,
    TimestampMicrosecondType, i256,
};
use daybook_format::value;
use daybook_function::bytea_of_text;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{is_space, uuid_of_text};
use daybook_value::calendar::{DATES, TIMESTAMPS};
use daybook_value::{
    COMPARISON_KEY, CapturedType, Comparison, Json, Numeric, PG_TYPE_KEY, TimeError, Vector, Zone, array_elements,
    date_of_text, interval_of_text, time_of_text, timestamp_of_text,
};

use crate::write::assignment_casts::type_name;
use crate::write::error::{RowError, internal};

/// The most bytes of an invalid value that a message shows.
const SHOWN_BYTES_MAX: usize = 100;

/// The SQLSTATE of an invalid value.
type Fault = &'static str;
const SYNTAX: Fault = sqlstate::INVALID_TEXT_REPRESENTATION;
const RANGE: Fault = sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;
const TOO_LONG: Fault = sqlstate::STRING_DATA_RIGHT_TRUNCATION;
const ZERO_BYTE: Fault = sqlstate::CHARACTER_NOT_IN_REPERTOIRE;

#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub texts: &'a StringArray,
    pub field: &'a Field,
    /// The length of a `varchar` or `char`, or the decimal places of a time.
    pub modifier: Option<u32>,
    pub zone: Zone,
}

impl<'a> Input<'a> {
    pub fn parse(self) -> Result<ArrayRef, RowError> {
        match self.field.data_type() {
            DataType::Boolean => self.collect::<BooleanArray, _>(|text| value::boolean(text).ok_or(SYNTAX)),
            DataType::Int16 => self.primitive::<Int16Type>(integer),
            DataType::Int32 => self.primitive::<Int32Type>(integer),
            DataType::Int64 => self.primitive::<Int64Type>(integer),
            DataType::Float32 => self.primitive::<Float32Type>(|text| number(text, value::real)),
            DataType::Float64 => self.primitive::<Float64Type>(|text| number(text, value::float)),
            DataType::Decimal128(precision, scale) => self
                .primitive::<Decimal128Type>(|text| number(text, |text| value::decimal128(text, *precision, *scale))),
            DataType::Decimal256(precision, scale) => self.primitive::<Decimal256Type>(|text| {
                number(text, |text| i256::from_string(&value::unscaled(text, (*precision).into(), (*scale).into())?))
            }),
            DataType::LargeBinary => self.numerics(),
            DataType::Binary => self.collect::<BinaryArray, _>(|text| bytea_of_text(text).ok_or(SYNTAX)),
            DataType::Date32 => self.primitive::<Date32Type>(date),
            DataType::Time64(_) => self.primitive::<Time64MicrosecondType>(|text| {
                Ok(self.rounded(time_of_text(text).map_err(TimeError::sqlstate)?))
            }),
            DataType::Timestamp(_, zone) => self.primitive::<TimestampMicrosecondType>(|text| {
                Ok(self.rounded(timestamp(text, zone.as_ref().map(|_| self.zone))?))
            }),
            DataType::Interval(_) => self.primitive::<IntervalMonthDayNanoType>(|text| {
                interval_of_text(text, "second").map_err(TimeError::sqlstate)
            }),
            DataType::List(item) => self.lists(item),
            _ => self.strings(),
        }
    }

    fn numerics(self) -> Result<ArrayRef, RowError> {
        let mut values = LargeBinaryBuilder::with_capacity(self.texts.len(), 0);
        let mut bytes = Vec::new();
        for (row, text) in self.texts.iter().enumerate() {
            let encoded = text.map(|text| Numeric::encode_text_into(text, &mut bytes)).transpose();
            values.append_option(encoded.map_err(|error| self.invalid(row, error.sqlstate()))?.map(|()| &bytes));
        }
        Ok(Arc::new(values.finish()))
    }

    fn strings(self) -> Result<ArrayRef, RowError> {
        match Comparison::of_field(self.field) {
            Some(Comparison::Typed(CapturedType::Vector)) => return self.vectors(),
            Some(Comparison::Typed(kind)) => {
                return self.compared(kind.name(), &|text| kind.printed(text, self.zone).ok());
            }
            Some(money @ Comparison::Money) => {
                return self.compared(money.name(), &|text| money.key(text).map(|_| text.to_owned()));
            }
            // An enum with a name follows its database, which can add labels.
            Some(Comparison::Enum(kind)) if kind.name.is_none() && !kind.labels.is_empty() => {
                return self.compared("enum", &|text| kind.rank(text).map(|_| text.to_owned()));
            }
            _ => {}
        }

        match self.field.metadata().get(PG_TYPE_KEY).map(String::as_str) {
            Some("uuid") => self.collect::<StringArray, _>(|text| Ok(uuid_of_text(text).ok_or(SYNTAX)?.to_string())),
            Some("json") => self.collect::<StringArray, _>(|text| Json::parse(text).map(|_| text).ok_or(SYNTAX)),
            Some("jsonb") => self.collect::<StringArray, _>(|text| Ok(Json::parse(text).ok_or(SYNTAX)?.to_string())),
            _ if self.modifier.is_none() && !self.texts.value_data().contains(&0) => Ok(Arc::new(self.texts.clone())),
            _ if self.is_padded() => self.collect::<StringArray, _>(|text| {
                let kept = self.within_length(text)?;
                let missing = (self.modifier.unwrap_or_default() as usize).saturating_sub(kept.chars().count());
                Ok(kept.to_owned() + &" ".repeat(missing))
            }),
            _ => self.collect::<StringArray, _>(|text| self.within_length(text)),
        }
    }

    /// An array of numbers can be assigned too.
    fn vectors(self) -> Result<ArrayRef, RowError> {
        let stored = |text: &str| {
            let list = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).map(|list| format!("[{list}]"));
            let vector = Vector::parse(list.as_deref().unwrap_or(text))?;
            match self.modifier.filter(|declared| *declared as usize != vector.dimensions()) {
                Some(declared) => {
                    let message = format!("expected {declared} dimensions, not {}", vector.dimensions());
                    Err(SqlError::new(sqlstate::DATA_EXCEPTION, message))
                }
                None => Ok(vector.to_string()),
            }
        };
        let texts = self.texts.iter().enumerate();
        let texts = texts.map(|(row, text)| text.map(stored).transpose().map_err(|error| RowError::new(row, error)));
        Ok(Arc::new(texts.collect::<Result<StringArray, _>>()?))
    }

    /// Parses the values of a column with `COMPARED AS`. `stored` returns the text to store, or `None` for an invalid one.
    fn compared(self, type_name: &str, stored: &dyn Fn(&str) -> Option<String>) -> Result<ArrayRef, RowError> {
        let mut values = StringBuilder::new();
        for (row, text) in self.texts.iter().enumerate() {
            let value = text.map(|text| {
                stored(text).filter(|_| !text.contains('\0')).ok_or_else(|| {
                    let shown = text[..text.floor_char_boundary(SHOWN_BYTES_MAX)].replace('\0', "");
                    let message = format!("invalid input syntax for type {type_name}: \"{shown}\"");
                    RowError::new(row, SqlError::new(SYNTAX, message))
                })
            });
            values.append_option(value.transpose()?);
        }
        Ok(Arc::new(values.finish()))
    }

    fn is_padded(self) -> bool {
        Comparison::of_field(self.field) == Some(Comparison::Char)
    }

    /// Cuts `text` to the declared length, if only spaces follow it.
    fn within_length(self, text: &'a str) -> Result<&'a str, Fault> {
        let excess = self.modifier.and_then(|max| text.char_indices().nth(max as usize));
        match text.split_at(excess.map_or(text.len(), |(at, _)| at)) {
            _ if text.contains('\0') => Err(ZERO_BYTE),
            (kept, rest) if rest.bytes().all(|byte| byte == b' ') => Ok(kept),
            _ => Err(TOO_LONG),
        }
    }

    fn lists(self, item: &FieldRef) -> Result<ArrayRef, RowError> {
        let mut items = StringBuilder::new();
        let mut lengths = Vec::new();
        for (row, text) in self.texts.iter().enumerate() {
            let split = if item.data_type().is_nested() { inner_arrays } else { array_elements };
            let invalid = |error| RowError::new(row, SqlError { hint: None, ..error });
            let elements = text.map_or(Ok(Vec::new()), split).map_err(invalid)?;
            lengths.push(elements.len());
            items.extend(elements);
        }

        let offsets = OffsetBuffer::<i32>::from_lengths(lengths);
        let row_of = |item: usize| offsets.partition_point(|start| *start as usize <= item) - 1;
        // The field of an array has the comparison of its elements. That of a `char(n)` would pad them.
        let mut metadata = item.metadata().clone();
        if let Some(comparison) = Comparison::of_field(self.field).filter(|own| *own != Comparison::Char) {
            metadata.insert(COMPARISON_KEY, comparison.encode());
        }
        let element = Field::clone(item).with_metadata(metadata);
        let items = Input { texts: &items.finish(), field: &element, ..self }.parse();
        let items = items.map_err(|error| RowError { row: error.row.map(row_of), ..error })?;
        Ok(Arc::new(
            ListArray::try_new(Arc::clone(item), offsets, items, self.texts.nulls().cloned()).map_err(internal)?,
        ))
    }

    fn primitive<T: ArrowPrimitiveType>(
        self,
        read: impl Fn(&str) -> Result<T::Native, Fault>,
    ) -> Result<ArrayRef, RowError> {
        let mut values = Vec::with_capacity(self.texts.len());
        for (row, text) in self.texts.iter().enumerate() {
            values.push(text.map(&read).transpose().map_err(|fault| self.invalid(row, fault))?.unwrap_or_default());
        }

        let array = PrimitiveArray::<T>::new(values.into(), self.texts.nulls().cloned());
        Ok(Arc::new(array.with_data_type(self.field.data_type().clone())))
    }

    fn collect<A, V>(self, read: impl Fn(&'a str) -> Result<V, Fault>) -> Result<ArrayRef, RowError>
    where
        A: Array + FromIterator<Option<V>> + 'static,
    {
        let values = self.texts.iter().enumerate();
        let values = values.map(|(row, text)| text.map(&read).transpose().map_err(|fault| self.invalid(row, fault)));
        Ok(Arc::new(A::from_iter(values.collect::<Result<Vec<_>, _>>()?)))
    }

    /// Keeps the declared number of decimal places of a time.
    fn rounded(self, micros: i64) -> i64 {
        let Some(decimal_places) = self.modifier.filter(|_| TIMESTAMPS.contains(&micros)) else { return micros };
        let unit = 10_i64.pow(6_u32.saturating_sub(decimal_places));
        (micros + unit / 2).div_euclid(unit) * unit
    }

    #[cold]
    fn invalid(self, row: usize, fault: Fault) -> RowError {
        let text = self.texts.value(row);
        let name = type_name(self.field);
        let text = text[..text.floor_char_boundary(SHOWN_BYTES_MAX)].replace('\0', "");
        let message = match fault {
            TOO_LONG => {
                let name = if self.is_padded() { "character" } else { "character varying" };
                format!("value too long for type {name}({})", self.modifier.unwrap_or_default())
            }
            ZERO_BYTE => "invalid byte sequence for encoding \"UTF8\": 0x00".to_owned(),
            RANGE | sqlstate::DATETIME_FIELD_OVERFLOW => format!("value \"{text}\" is out of range for type {name}"),
            _ => format!("invalid input syntax for type {name}: \"{text}\""),
        };
        RowError::new(row, SqlError::new(fault, message))
    }
}

/// Splits `{{1,2},{3,4}}` by escaping all characters of the inner arrays.
fn inner_arrays(text: &str) -> Result<Vec<Option<String>>, SqlError> {
    let mut flat = String::new();
    let mut depth = 0_isize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for character in text.chars() {
        let is_syntax = !is_quoted && !is_escaped;
        depth += isize::from(is_syntax && character == '{');
        flat.extend((depth > 1).then_some('\\').into_iter().chain([character]));
        depth -= isize::from(is_syntax && character == '}');
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
    }
    array_elements(&flat)
}

fn integer<T: FromStr<Err = ParseIntError>>(text: &str) -> Result<T, Fault> {
    text.trim_matches(is_space).parse().map_err(|error: ParseIntError| match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => RANGE,
        _ => SYNTAX,
    })
}

fn number<T>(text: &str, read: impl Fn(&str) -> Option<T>) -> Result<T, Fault> {
    let text = text.trim_matches(is_space);
    read(text).ok_or_else(|| if text.parse::<f64>().is_ok() { RANGE } else { SYNTAX })
}

/// The parser for ISO 8601 is tried first, because it is several times faster.
fn date(text: &str) -> Result<i32, Fault> {
    match value::date(text).filter(|days| DATES.contains(&i64::from(*days))) {
        Some(days) => Ok(days),
        None => Ok(date_of_text(text).map_err(TimeError::sqlstate)?.clamp(i32::MIN.into(), i32::MAX.into()) as i32),
    }
}

fn timestamp(text: &str, zone: Option<Zone>) -> Result<i64, Fault> {
    match (value::timestamp(text).filter(|(local, _)| TIMESTAMPS.contains(local)), zone) {
        (Some((local, _)), None) => Ok(local),
        (Some((local, Some(offset))), Some(_)) => Ok(local - offset),
        (Some((local, None)), Some(zone)) => Ok(zone.instant(local)),
        (None, _) => timestamp_of_text(text, zone).map_err(TimeError::sqlstate),
    }
}
