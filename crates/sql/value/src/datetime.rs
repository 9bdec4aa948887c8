//! Prints dates, times and timestamps as PostgreSQL does in the style ISO, such as `2026-01-31 12:00:00+01`.
//!
//! It also converts between two epochs. Arrow counts days and microseconds from 1970, and PostgreSQL's binary format
//! from 2000.

use bytes::{BufMut, BytesMut};

use crate::calendar::civil;
use crate::number::write_padded;
use crate::{EncodeError, Zone};

/// Days and microseconds from 1970-01-01 to 2000-01-01, the epoch of PostgreSQL's binary format.
const PG_EPOCH_DAYS: i32 = 10_957;
const PG_EPOCH_MICROS: i64 = PG_EPOCH_DAYS as i64 * MICROS_PER_DAY;
const MICROS_PER_DAY: i64 = 86_400_000_000;
const MICROS_PER_SECOND: i64 = 1_000_000;

pub(crate) fn write_date(out: &mut BytesMut, days: i32) {
    match infinity(i64::from(days), i64::from(i32::MIN), i64::from(i32::MAX)) {
        Some(text) => out.put_slice(text),
        None => {
            let date = CivilDate::of(i64::from(days));
            date.write(out);
            date.write_era(out);
        }
    }
}

/// `between` separates date and time: `T` in JSON, a space in PostgreSQL's format.
pub(crate) fn write_timestamp(out: &mut BytesMut, micros: i64, zone: Option<Zone>, between: u8) {
    if let Some(text) = infinity(micros, i64::MIN, i64::MAX) {
        out.put_slice(text);
        return;
    }
    let offset = zone.map(|zone| zone.offset_seconds(micros));
    let local = micros.saturating_add(offset.unwrap_or(0) * MICROS_PER_SECOND);
    let date = CivilDate::of(local.div_euclid(MICROS_PER_DAY));
    date.write(out);
    out.put_u8(between);
    write_time(out, local.rem_euclid(MICROS_PER_DAY));
    if let Some(offset) = offset {
        write_offset(out, offset, between == b'T');
    }
    date.write_era(out);
}

pub(crate) fn write_time(out: &mut BytesMut, micros: i64) {
    let seconds = micros / MICROS_PER_SECOND;
    write_padded(out, seconds / 3600, 2);
    write_part(out, b':', seconds / 60 % 60);
    write_part(out, b':', seconds % 60);
    write_fraction(out, micros % MICROS_PER_SECOND);
}

/// Writes fractional seconds without trailing zeros, or nothing if the fraction is zero.
pub(crate) fn write_fraction(out: &mut BytesMut, micros: i64) {
    if micros != 0 {
        out.put_u8(b'.');
        write_padded(out, micros, 6);
        out.truncate(out.len() - out.iter().rev().take_while(|digit| **digit == b'0').count());
    }
}

/// Omits the offset's minutes and seconds if they are zero; `with_minutes` forces the minutes.
fn write_offset(out: &mut BytesMut, offset: i64, with_minutes: bool) {
    let (sign, seconds) = if offset < 0 { (b'-', -offset) } else { (b'+', offset) };
    out.put_u8(sign);
    write_padded(out, seconds / 3600, 2);
    if seconds % 3600 != 0 || with_minutes {
        write_part(out, b':', seconds / 60 % 60);
    }
    if seconds % 60 != 0 {
        write_part(out, b':', seconds % 60);
    }
}

/// Days since 2000-01-01.
pub(crate) fn pg_days(days: i32) -> Result<i32, EncodeError> {
    match days {
        i32::MIN | i32::MAX => Ok(days),
        _ => days
            .checked_sub(PG_EPOCH_DAYS)
            .ok_or_else(|| EncodeError::OutOfRange { what: format!("day {days}"), pg_type: "date" }),
    }
}

/// Microseconds since 2000-01-01.
pub(crate) fn pg_micros(micros: i64) -> Result<i64, EncodeError> {
    match micros {
        i64::MIN | i64::MAX => Ok(micros),
        _ => micros
            .checked_sub(PG_EPOCH_MICROS)
            .ok_or_else(|| EncodeError::OutOfRange { what: format!("microsecond {micros}"), pg_type: "timestamp" }),
    }
}

/// Converts a binary date of PostgreSQL, in days since 2000, to days since 1970. `None` outside Arrow's range.
pub fn days_of_pg(days: i32) -> Option<i32> {
    if matches!(days, i32::MIN | i32::MAX) { Some(days) } else { days.checked_add(PG_EPOCH_DAYS) }
}

/// Converts a binary timestamp of PostgreSQL to microseconds since 1970. `None` outside Arrow's range.
pub fn micros_of_pg(micros: i64) -> Option<i64> {
    if matches!(micros, i64::MIN | i64::MAX) { Some(micros) } else { micros.checked_add(PG_EPOCH_MICROS) }
}

fn infinity(value: i64, min: i64, max: i64) -> Option<&'static [u8]> {
    if value == max {
        Some(b"infinity")
    } else if value == min {
        Some(b"-infinity")
    } else {
        None
    }
}

#[derive(Clone, Copy, Debug)]
struct CivilDate {
    year: i64,
    month: i64,
    day: i64,
}

impl CivilDate {
    fn of(days: i64) -> Self {
        let (year, month, day) = civil(days);
        Self { year, month, day }
    }

    /// There is no year 0: the one before year 1 is 1 BC.
    fn write(self, out: &mut BytesMut) {
        let year = if self.year > 0 { self.year } else { 1 - self.year };
        write_padded(out, year, 4);
        write_part(out, b'-', self.month);
        write_part(out, b'-', self.day);
    }

    fn write_era(self, out: &mut BytesMut) {
        if self.year <= 0 {
            out.put_slice(b" BC");
        }
    }
}

/// Writes a separator and a number below 100.
fn write_part(out: &mut BytesMut, separator: u8, number: i64) {
    let number = number.unsigned_abs() as u8;
    out.extend_from_slice(&[separator, b'0' + number / 10, b'0' + number % 10]);
}
