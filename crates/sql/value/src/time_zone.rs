//! The time zone in which timestamps are written.

use std::str::FromStr;

use arrow::array::timezone::Tz;
use chrono::{DateTime, Offset, TimeZone};

/// A session's time zone: in it timestamps with time zone are written as text.
#[derive(Clone, Copy, Debug)]
pub struct Zone(Tz);

impl Zone {
    /// An IANA name or an offset; UTC when it is neither, which a session doesn't let happen.
    pub fn named(name: &str) -> Self {
        Self(Tz::from_str(name).unwrap_or_else(|_| Tz::from_str("+00:00").expect("an offset")))
    }

    /// Seconds to the east of UTC at that moment. Out of what the calendar of time zones knows: none.
    pub(crate) fn offset_seconds(self, micros: i64) -> i64 {
        DateTime::from_timestamp_micros(micros)
            .map_or(0, |at| self.0.offset_from_utc_datetime(&at.naive_utc()).fix().local_minus_utc().into())
    }
}
