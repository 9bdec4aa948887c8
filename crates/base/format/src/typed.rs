//! A number or a time that was decoded from Avro or Protobuf, and is not yet converted to text.
//!
//! Columns usually parse their values from text, as they must for JSON. Printing a binary number only to parse it again
//! would be slow. So a column of the same type takes a `Typed` value as it is, and any other column reads its text.

use std::fmt;

use daybook_types::calendar::{DAY_MICROS, civil};

use crate::text;

/// The years 1 to 9999 in days since 1970. Other dates are validated as text.
const USUAL_DAYS: std::ops::Range<i64> = -719_162..2_932_897;
const DATE_MIN: i64 = i32::MIN as i64;
const DATE_MAX: i64 = i32::MAX as i64;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Typed {
    Integer(i64),
    Unsigned(u64),
    Float(f32),
    Double(f64),
    /// `digits × 10^-scale`.
    Decimal {
        digits: i64,
        scale: i8,
    },
    /// Days since 1970.
    Date(i64),
    /// Microseconds of the day.
    Time(i64),
    /// Microseconds since 1970.
    Timestamp {
        micros: i64,
        is_utc: bool,
    },
}

impl Typed {
    /// Whether JSON has it as a number, and not as a string. A decimal is a string, so that it keeps all its digits.
    pub fn is_number(self) -> bool {
        match self {
            Self::Integer(_) | Self::Unsigned(_) => true,
            Self::Float(value) => value.is_finite(),
            Self::Double(value) => value.is_finite(),
            _ => false,
        }
    }

    /// Whether it is neither a special float nor an unusual date.
    #[inline]
    pub fn is_usual(self) -> bool {
        match self {
            Self::Float(_) | Self::Double(_) => self.is_number(),
            Self::Date(days) => USUAL_DAYS.contains(&days),
            Self::Timestamp { micros, .. } => USUAL_DAYS.contains(&micros.div_euclid(DAY_MICROS)),
            _ => true,
        }
    }
}

impl fmt::Display for Typed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Integer(value) => value.fmt(f),
            Self::Unsigned(value) => value.fmt(f),
            Self::Float(f32::INFINITY) | Self::Double(f64::INFINITY) => f.write_str("Infinity"),
            Self::Float(f32::NEG_INFINITY) | Self::Double(f64::NEG_INFINITY) => f.write_str("-Infinity"),
            Self::Float(value) => value.fmt(f),
            Self::Double(value) => value.fmt(f),
            Self::Decimal { digits, scale } => f.write_str(&text::decimal_text(&digits.to_string(), scale.into())),
            Self::Date(DATE_MAX) | Self::Timestamp { micros: i64::MAX, .. } => f.write_str("infinity"),
            Self::Date(DATE_MIN) | Self::Timestamp { micros: i64::MIN, .. } => f.write_str("-infinity"),
            Self::Date(days) => write_date(f, days, ""),
            Self::Time(micros) => f.write_str(&text::time_text(micros)),
            Self::Timestamp { micros, is_utc } => {
                let time = text::time_text(micros.rem_euclid(DAY_MICROS));
                write_date(f, micros.div_euclid(DAY_MICROS), &format!("T{time}{}", if is_utc { "Z" } else { "" }))
            }
        }
    }
}

fn write_date(f: &mut fmt::Formatter<'_>, days: i64, time: &str) -> fmt::Result {
    let (year, month, day) = civil(days);
    let (year, era) = if year > 0 { (year, "") } else { (1 - year, " BC") };

    write!(f, "{year:04}-{month:02}-{day:02}{time}{era}")
}
