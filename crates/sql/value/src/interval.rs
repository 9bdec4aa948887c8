//! Prints an interval in PostgreSQL's default style, such as `1 year 2 mons -3 days +04:05:06.5`. An interval has three
//! independent parts: months, days and a time. `interval_input.rs` parses such texts.

use std::fmt::Write;

use arrow::datatypes::IntervalMonthDayNano;
use bytes::{BufMut, BytesMut};

use crate::datetime::write_fraction;

pub(crate) const NANOS_PER_MICRO: i64 = 1000;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// Each part has its own sign. A positive part after a negative one gets an explicit `+`.
pub(crate) fn write_interval(out: &mut BytesMut, value: IntervalMonthDayNano) {
    let micros = value.nanoseconds / NANOS_PER_MICRO;
    let parts = [(value.months / 12, "year"), (value.months % 12, "mon"), (value.days, "day")];
    let mut is_first = true;
    let mut after_negative = false;
    for (number, unit) in parts.into_iter().filter(|(number, _)| *number != 0) {
        let blank = if is_first { "" } else { " " };
        let plus = if after_negative && number > 0 { "+" } else { "" };
        let plural = if number == 1 { "" } else { "s" };
        write!(out, "{blank}{plus}{number} {unit}{plural}").expect("a buffer grows");
        is_first = false;
        after_negative = number < 0;
    }
    if micros == 0 && !is_first {
        return;
    }
    if !is_first {
        out.put_u8(b' ');
    }
    if micros < 0 {
        out.put_u8(b'-');
    } else if after_negative {
        out.put_u8(b'+');
    }
    let seconds = micros.unsigned_abs() / MICROS_PER_SECOND;
    let fraction = micros.unsigned_abs() % MICROS_PER_SECOND;
    write!(out, "{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60).expect("a buffer grows");
    write_fraction(out, fraction as i64);
}
