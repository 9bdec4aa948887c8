//! The time zone in which timestamps are written.

use std::str::FromStr;

use arrow::array::timezone::Tz;
use chrono::{DateTime, Offset, TimeZone};

/// The session time zone, used to format `timestamptz` values as text.
#[derive(Clone, Copy, Debug)]
pub struct Zone(Tz);

impl Zone {
    /// Parses an IANA name or an offset. Falls back to UTC, but sessions only accept valid zones.
    pub fn named(name: &str) -> Self {
        Self(Tz::from_str(name).unwrap_or_else(|_| Tz::from_str("+00:00").expect("an offset")))
    }

    /// Seconds east of UTC at the given time; 0 outside the range of the time zone database.
    pub(crate) fn offset_seconds(self, micros: i64) -> i64 {
        DateTime::from_timestamp_micros(micros)
            .map_or(0, |at| self.0.offset_from_utc_datetime(&at.naive_utc()).fix().local_minus_utc().into())
    }
}
