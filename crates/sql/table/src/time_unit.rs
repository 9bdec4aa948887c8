//! Reads dates and times that a record has as plain numbers, such as `1767225600000`.
//!
//! A number does not show its unit. A column can declare it, as in `at timestamptz UNIT SECONDS`. Otherwise the number
//! is read as milliseconds, or as days for a date. If the result suggests another unit, the value is invalid, and the
//! error names the likely unit. For example, the seconds of a time in 2026 would give a time in January 1970.

use std::ops::Range;

use daybook_format::{Typed, text, value};
use daybook_types::calendar::{DAY_MICROS, SECOND_MICROS, civil};

/// The seconds of the years 2001 to 2099. As milliseconds, they are between 12 January and 17 February 1970.
const LIKELY_SECONDS: Range<i64> = 1_000_000_000..4_102_444_800;

/// The unit of a time that a record has as a plain number, as the clause `UNIT` of a column declares it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
}

/// What a number measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    Date,
    Time,
    Timestamp,
}

impl TimeUnit {
    pub(crate) const ALL: [Self; 4] = [Self::Seconds, Self::Milliseconds, Self::Microseconds, Self::Nanoseconds];

    /// The word after `UNIT`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Seconds => "SECONDS",
            Self::Milliseconds => "MILLISECONDS",
            Self::Microseconds => "MICROSECONDS",
            Self::Nanoseconds => "NANOSECONDS",
        }
    }

    /// The decimal places of a second that a whole number has.
    pub(crate) fn decimal_places(self) -> u32 {
        match self {
            Self::Seconds => 0,
            Self::Milliseconds => 3,
            Self::Microseconds => 6,
            Self::Nanoseconds => 9,
        }
    }

    /// The text of `micros` in this unit, with a fraction only if it needs one. `None` for the infinities.
    pub fn number(self, micros: i64) -> Option<String> {
        if matches!(micros, i64::MIN | i64::MAX) {
            return None;
        }
        let exact = text::decimal_text(&(i128::from(micros) * 10_i128.pow(self.decimal_places())).to_string(), 6);
        Some(exact.trim_end_matches('0').trim_end_matches('.').to_owned())
    }

    fn micros(self, number: &str) -> Option<i64> {
        value::scaled(number, 6 - i64::from(self.decimal_places()))
    }
}

impl Measure {
    /// Converts the text of a number into microseconds since 1970, or of the day. The error says how to correct the table.
    pub(crate) fn micros(self, number: &str, unit: Option<TimeUnit>) -> Result<i64, String> {
        if let Some(unit) = unit {
            let micros = unit.micros(number).filter(|micros| self != Self::Time || self.is_plausible(*micros));
            return micros.ok_or_else(|| format!("is not a valid {} in {}", self.name(), unit.name().to_lowercase()));
        }

        let (assumed, micros) = match self {
            Self::Date => ("days", value::integer(number).and_then(|days| days.checked_mul(DAY_MICROS))),
            _ => ("milliseconds", TimeUnit::Milliseconds.micros(number)),
        };
        let result = match micros {
            Some(micros) if self.is_plausible(micros) => return Ok(micros),
            Some(micros) if self != Self::Time => format!("in the year {}", civil(micros.div_euclid(DAY_MICROS)).0),
            _ => format!("not a valid {}", self.name()),
        };

        // The largest unit that gives an ordinary value.
        let is_likely = |unit: &TimeUnit| match (self, unit.micros(number)) {
            (Self::Time, Some(micros)) => *unit != TimeUnit::Seconds && self.is_plausible(micros),
            (_, micros) => micros.is_some_and(|micros| LIKELY_SECONDS.contains(&(micros / SECOND_MICROS))),
        };
        let likely = TimeUnit::ALL.into_iter().find(is_likely).unwrap_or(TimeUnit::Microseconds).name();
        Err(format!(
            "is {result} if it counts {assumed}; declare the unit after the column's type, such as UNIT {likely}"
        ))
    }

    /// Whether a number without a declared unit may stand for this value.
    pub(crate) fn is_plausible(self, micros: i64) -> bool {
        let is_usual = Typed::Timestamp { micros, is_utc: true }.is_usual();
        match self {
            Self::Date => is_usual,
            Self::Time => (0..=DAY_MICROS).contains(&micros),
            Self::Timestamp => is_usual && !LIKELY_SECONDS.contains(&(micros / 1000)),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
        }
    }
}
