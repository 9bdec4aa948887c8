//! The numbers and times of binary formats. A column of the same type takes one as it is; any other column reads its text.

use std::fmt;

use daybook_types::calendar::DAY_MICROS;

use crate::text;

/// The years 1 to 9999 in days since 1970. Other dates are validated as text.
const USUAL_DAYS: std::ops::Range<i64> = -719_162..2_932_897;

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
            Self::Date(days) => f.write_str(&text::date_text(days)),
            Self::Time(micros) => f.write_str(&text::time_text(micros)),
            Self::Timestamp { micros, is_utc } => {
                write!(f, "{}{}", text::timestamp_text(micros), if is_utc { "Z" } else { "" })
            }
        }
    }
}
