//! The calendar as PostgreSQL defines it: the valid ranges of dates and timestamps, the names of months and weekdays,
//! ISO weeks, and periods such as centuries. The parsers for times and the SQL functions share these rules.
//!
//! Months and days are counted from 1, and year 0 is 1 BC.

use std::ops::Range;

pub use daybook_types::calendar::{
    DAY_MICROS, HOUR_MICROS, MINUTE_MICROS, SECOND_MICROS, civil, days_of_month, days_since_1970,
};

/// The Julian day of 1970-01-01.
pub const JULIAN_1970: i64 = 2_440_588;
/// PostgreSQL's finite dates in days since 1970: from 4714-11-24 BC to 5874897-12-31.
pub const DATES: Range<i64> = -JULIAN_1970..2_145_042_906;
/// The finite timestamps in microseconds since 1970. They end in 294246, which is 30 years earlier than in PostgreSQL. The
/// margin keeps a saturated local time out of range in every zone.
pub const TIMESTAMPS: Range<i64> = -JULIAN_1970 * DAY_MICROS..i64::MAX - 10 * DAY_MICROS;
/// The English names of the months, from January.
pub const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
/// The English names of the weekdays, from Sunday.
pub const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// The days since 1970 if the date exists. Here, the year -1 is 1 BC and there is no year 0.
pub fn days_of_date(written_year: i64, month: i64, day: i64) -> Option<i64> {
    let year = written_year + i64::from(written_year < 0);
    let exists = written_year != 0 && (1..=12).contains(&month) && (1..=days_of_month(year, month)).contains(&day);
    exists.then(|| days_since_1970(year, month, day))
}

/// The microseconds since midnight, or `None` if the time is invalid. A leap second and 24:00 are valid.
pub fn clock_micros(hour: i64, minute: i64, micros: i64) -> Option<i64> {
    let exists = (0..=24).contains(&hour) && (0..60).contains(&minute) && (0..=61 * SECOND_MICROS).contains(&micros);
    exists.then(|| hour * HOUR_MICROS + minute * MINUTE_MICROS + micros).filter(|total| *total <= DAY_MICROS)
}

/// The weekday of a date in days since 1970: from 1 for Monday to 7 for Sunday.
pub fn iso_weekday(days: i64) -> i64 {
    (days + 3).rem_euclid(7) + 1
}

/// The year and the number of the ISO 8601 week. A week belongs to the year of its Thursday.
pub fn iso_week(days: i64) -> (i64, i64) {
    let thursday = days - iso_weekday(days) + 4;
    let (year, ..) = civil(thursday);
    (year, (thursday - days_since_1970(year, 1, 1)) / 7 + 1)
}

/// The number of the period of `length` years, such as the century, that contains `year`. The period before 1 is -1.
pub fn ordinal_period(year: i64, length: i64) -> i64 {
    (year - 1).div_euclid(length) + i64::from(year > 0)
}
