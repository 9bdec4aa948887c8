//! Parses, prints and compares values of PostgreSQL's built-in range types, such as `[1,5)` and `["2026-01-01
//! 00:00:00+00",)`. If a source copies such a column from PostgreSQL, Daybook stores it as text. The SQL functions and
//! operators for these types use [`Range`].
//!
//! All tests compare the positions of bounds on one line. An inclusive bound is at its value. An exclusive lower bound is
//! just after its value, and an exclusive upper bound just before it. So `[1,5)` ends before `[5,9)` begins, but `[1,5]` does not.

use std::cmp::{max_by_key, min_by_key};
use std::fmt;
use std::num::{IntErrorKind, ParseIntError};

use bytes::BytesMut;
use daybook_text::{SqlError, sqlstate};
use daybook_types::is_space;

use super::CapturedType;
use crate::calendar::DATES;
use crate::datetime::{write_date, write_timestamp};
use crate::{Numeric, NumericError, TimeError, Zone, date_of_text, timestamp_of_text};

/// The type of the elements of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Subtype {
    Int,
    BigInt,
    Numeric,
    Date,
    Timestamp,
    Timestamptz,
}

/// A value of a [`Subtype`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Element {
    /// An integer, days or microseconds. The infinite times are `i64::MIN` and `i64::MAX`.
    Whole(i64),
    Decimal(Numeric),
}

/// One end of a [`Range`].
#[derive(Clone, Debug)]
pub struct Bound {
    /// `None` if the range is unbounded on this side.
    pub value: Option<Element>,
    pub is_inclusive: bool,
    position: Position,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Position {
    First,
    /// Bytes that sort like a value, and whether the bound is before it (0), at it (1) or after it (2).
    Near(Vec<u8>, u8),
    Last,
}

/// A value of a range type. A range of integers or dates always includes its lower bound and excludes its upper one,
/// unless that is infinite.
#[derive(Clone, Debug)]
pub struct Range {
    subtype: Subtype,
    /// `None` if it is empty.
    bounds: Option<Bounds>,
}

/// The lower and the upper bound of a range.
type Bounds = (Bound, Bound);

impl Subtype {
    pub const ALL: [Self; 6] = [Self::Int, Self::BigInt, Self::Numeric, Self::Date, Self::Timestamp, Self::Timestamptz];

    pub fn name(self) -> &'static str {
        match self {
            Self::Int => "int",
            Self::BigInt => "bigint",
            Self::Numeric => "numeric",
            Self::Date => "date",
            Self::Timestamp => "timestamp",
            Self::Timestamptz => "timestamptz",
        }
    }

    pub fn range_name(self) -> &'static str {
        match self {
            Self::Int => "int4range",
            Self::BigInt => "int8range",
            Self::Numeric => "numrange",
            Self::Date => "daterange",
            Self::Timestamp => "tsrange",
            Self::Timestamptz => "tstzrange",
        }
    }

    /// Reads an element. `zone` applies to a time that names none.
    pub fn parse(self, text: &str, zone: Zone) -> Result<Element, SqlError> {
        let invalid = |code| SqlError::new(code, format!("invalid input for type {}: \"{text:.80}\"", self.name()));
        let of_integer = |error: ParseIntError| match error.kind() {
            IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
            _ => sqlstate::INVALID_TEXT_REPRESENTATION,
        };

        let whole = match self {
            Self::Int => text.trim_matches(is_space).parse::<i32>().map(i64::from).map_err(of_integer),
            Self::BigInt => text.trim_matches(is_space).parse::<i64>().map_err(of_integer),
            Self::Numeric => {
                return text.parse::<Numeric>().map(Element::Decimal).map_err(|error| invalid(error.sqlstate()));
            }
            Self::Date => date_of_text(text).map_err(TimeError::sqlstate),
            Self::Timestamp => timestamp_of_text(text, None).map_err(TimeError::sqlstate),
            Self::Timestamptz => timestamp_of_text(text, Some(zone)).map_err(TimeError::sqlstate),
        };
        whole.map(Element::Whole).map_err(invalid)
    }

    /// The element after `value`. `None` if the type is continuous, or if `value` is an infinite date.
    fn successor(self, value: &Element) -> Result<Option<Element>, SqlError> {
        let (whole, last) = match (self, value) {
            (Self::Int, Element::Whole(whole)) => (*whole, i64::from(i32::MAX)),
            (Self::BigInt, Element::Whole(whole)) => (*whole, i64::MAX),
            (Self::Date, Element::Whole(days)) if DATES.contains(days) => (*days, DATES.end - 1),
            _ => return Ok(None),
        };
        if whole >= last {
            return Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, format!("{} out of range", self.name())));
        }
        Ok(Some(Element::Whole(whole + 1)))
    }

    fn text(self, value: &Element) -> String {
        let mut out = BytesMut::new();
        match (self, value) {
            (_, Element::Decimal(number)) => return number.to_string(),
            (Self::Date, Element::Whole(days)) => {
                write_date(&mut out, (*days).clamp(i32::MIN.into(), i32::MAX.into()) as i32)
            }
            (Self::Timestamp, Element::Whole(micros)) => write_timestamp(&mut out, *micros, None, b' '),
            (Self::Timestamptz, Element::Whole(micros)) => write_timestamp(&mut out, *micros, Some(Zone::UTC), b' '),
            (_, Element::Whole(whole)) => return whole.to_string(),
        }
        let text = String::from_utf8_lossy(&out);
        if text.contains(' ') { format!("\"{text}\"") } else { text.into_owned() }
    }
}

impl Element {
    fn key(&self) -> Result<Vec<u8>, SqlError> {
        let too_long = |error: NumericError| SqlError::new(error.sqlstate(), error.to_string());
        Ok(match self {
            Self::Whole(whole) => whole.abs_diff(i64::MIN).to_be_bytes().to_vec(),
            Self::Decimal(number) => Numeric::key(&number.encode().map_err(too_long)?).to_vec(),
        })
    }
}

impl Bound {
    pub fn lower(value: Option<Element>, is_inclusive: bool) -> Result<Self, SqlError> {
        Self::new(value, is_inclusive, Position::First, 2)
    }

    pub fn upper(value: Option<Element>, is_inclusive: bool) -> Result<Self, SqlError> {
        Self::new(value, is_inclusive, Position::Last, 0)
    }

    fn new(value: Option<Element>, is_inclusive: bool, end: Position, exclusive_side: u8) -> Result<Self, SqlError> {
        let position = match &value {
            Some(value) => Position::Near(value.key()?, if is_inclusive { 1 } else { exclusive_side }),
            None => end,
        };
        Ok(Self { is_inclusive: is_inclusive && value.is_some(), value, position })
    }

    fn has_value_of(&self, other: &Self) -> bool {
        matches!((&self.position, &other.position), (Position::Near(own, _), Position::Near(other, _)) if own == other)
    }

    fn key(&self) -> String {
        match &self.position {
            Position::First => "0".to_owned(),
            Position::Near(bytes, side) => {
                format!("1{} {side}", String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))))
            }
            Position::Last => "2".to_owned(),
        }
    }
}

impl Range {
    /// Fails if the value of `lower` is above that of `upper`.
    pub fn new(subtype: Subtype, mut lower: Bound, mut upper: Bound) -> Result<Self, SqlError> {
        if lower.position > upper.position {
            let message = "range lower bound must be less than or equal to range upper bound";
            return match lower.has_value_of(&upper) {
                true => Ok(Self { subtype, bounds: None }),
                false => Err(SqlError::new(sqlstate::DATA_EXCEPTION, message)),
            };
        }

        let successor = |bound: &Bound| bound.value.as_ref().map_or(Ok(None), |value| subtype.successor(value));
        if !lower.is_inclusive
            && let Some(next) = successor(&lower)?
        {
            lower = Bound::lower(Some(next), true)?;
        }
        if upper.is_inclusive
            && let Some(next) = successor(&upper)?
        {
            upper = Bound::upper(Some(next), false)?;
        }
        Ok(Self::between(subtype, &lower, &upper))
    }

    /// `zone` applies to times that name none.
    pub fn parse(subtype: Subtype, text: &str, zone: Zone) -> Result<Self, SqlError> {
        let trimmed = text.trim_matches(is_space);
        if trimmed.eq_ignore_ascii_case("empty") {
            return Ok(Self { subtype, bounds: None });
        }

        let invalid = || CapturedType::Range(subtype).invalid(text);
        let inside = trimmed.strip_prefix(['[', '(']).and_then(|rest| rest.strip_suffix([']', ')']));
        // No element contains a comma, a quote or a backslash, so the last two only quote other characters.
        let (lower, upper) = inside.and_then(|inside| inside.split_once(',')).ok_or_else(invalid)?;
        let value =
            |text: &str| (!text.is_empty()).then(|| subtype.parse(&text.replace(['"', '\\'], ""), zone)).transpose();

        let lower = Bound::lower(value(lower)?, trimmed.starts_with('['))?;
        Self::new(subtype, lower, Bound::upper(value(upper)?, trimmed.ends_with(']'))?)
    }

    fn between(subtype: Subtype, lower: &Bound, upper: &Bound) -> Self {
        Self { subtype, bounds: (lower.position <= upper.position).then(|| (lower.clone(), upper.clone())) }
    }

    /// `None` if it is empty.
    pub fn lower(&self) -> Option<&Bound> {
        Some(&self.bounds.as_ref()?.0)
    }

    /// `None` if it is empty.
    pub fn upper(&self) -> Option<&Bound> {
        Some(&self.bounds.as_ref()?.1)
    }

    pub fn has_element(&self, value: &Element) -> Result<bool, SqlError> {
        let position = Position::Near(value.key()?, 1);
        Ok(self.bounds.as_ref().is_some_and(|(lower, upper)| lower.position <= position && position <= upper.position))
    }

    /// Every range contains the empty one.
    pub fn contains(&self, other: &Self) -> bool {
        other.bounds.is_none()
            || self.test(other, |own, other| own.0.position <= other.0.position && other.1.position <= own.1.position)
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.test(other, |own, other| own.0.position <= other.1.position && other.0.position <= own.1.position)
    }

    /// Whether it ends before `other` begins.
    pub fn precedes(&self, other: &Self) -> bool {
        self.test(other, |own, other| own.1.position < other.0.position)
    }

    pub fn ends_no_later(&self, other: &Self) -> bool {
        self.test(other, |own, other| own.1.position <= other.1.position)
    }

    pub fn begins_no_earlier(&self, other: &Self) -> bool {
        self.test(other, |own, other| own.0.position >= other.0.position)
    }

    /// Whether one of them begins exactly where the other ends.
    pub fn is_adjacent(&self, other: &Self) -> bool {
        self.test(other, |own, other| {
            let meets = |end: &Bound, start: &Bound| end.has_value_of(start) && end.is_inclusive != start.is_inclusive;
            meets(&own.1, &other.0) || meets(&other.1, &own.0)
        })
    }

    /// Applies `test` to the bounds of both ranges. Returns false if one of the ranges is empty.
    fn test(&self, other: &Self, test: fn(&Bounds, &Bounds) -> bool) -> bool {
        self.bounds.as_ref().zip(other.bounds.as_ref()).is_some_and(|(own, other)| test(own, other))
    }

    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let (Some(own), Some(other)) = (&self.bounds, &other.bounds) else {
            return Self { subtype: self.subtype, bounds: None };
        };
        // Of equal bounds, such as 1.0 and 1.00, PostgreSQL takes that of the first range.
        let lower = max_by_key(&other.0, &own.0, |bound| bound.position.clone());
        let upper = min_by_key(&own.1, &other.1, |bound| bound.position.clone());
        Self::between(self.subtype, lower, upper)
    }

    /// The empty range comes first. The others sort by their lower bounds, and then by their upper bounds.
    pub(super) fn key(&self) -> String {
        self.bounds.as_ref().map(|(lower, upper)| lower.key() + &upper.key()).unwrap_or_default()
    }
}

/// Times are in UTC.
impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((lower, upper)) = &self.bounds else { return f.write_str("empty") };
        let text = |bound: &Bound| bound.value.as_ref().map(|value| self.subtype.text(value)).unwrap_or_default();
        let opening = if lower.is_inclusive { '[' } else { '(' };
        let closing = if upper.is_inclusive { ']' } else { ')' };
        write!(f, "{opening}{},{}{closing}", text(lower), text(upper))
    }
}
