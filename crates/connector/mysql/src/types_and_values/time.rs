//! Decodes the dates and times in MySQL's binlog, and writes them as text for the records of the source.
//!
//! Each type has its own packed binary form, which is read into a [`Moment`]. Its fields are not validated, because a
//! server can store `0000-00-00`.

use daybook_types::calendar::civil;

use super::number::padded;
use crate::binlog_bytes::{Input, Malformed};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moment {
    /// Only a `TIME` can be negative, or have more than 23 hours.
    pub is_negative: bool,
    /// Year, month and day.
    pub date: [u64; 3],
    /// Hours, minutes and seconds.
    pub time: [u64; 3],
    pub microseconds: u64,
}

impl Moment {
    pub fn read_date(input: &mut Input<'_>) -> Result<Self, Malformed> {
        let bits = input.little_endian(3)?;
        Ok(Self { date: [bits >> 9, bits >> 5 & 15, bits & 31], ..Self::default() })
    }

    pub fn read_time(input: &mut Input<'_>, digits: u8) -> Result<Self, Malformed> {
        read_packed(input, 3, digits).map(Self::of_packed_time)
    }

    pub fn read_datetime(input: &mut Input<'_>, digits: u8) -> Result<Self, Malformed> {
        read_packed(input, 5, digits).map(Self::of_packed_datetime)
    }

    /// Decodes a `TIMESTAMP` of the binlog that has `digits` fractional digits. The result is in UTC.
    pub fn read_timestamp(input: &mut Input<'_>, digits: u8) -> Result<Self, Malformed> {
        let (bytes, unit) = fraction_layout(digits);
        let seconds = input.big_endian(4)?;
        let microseconds = input.big_endian(bytes)? * unit;
        if seconds == 0 && microseconds == 0 {
            return Ok(Self::default());
        }

        let date = <[i64; 3]>::from(civil((seconds / 86_400) as i64)).map(i64::unsigned_abs);
        Ok(Self {
            is_negative: false,
            date,
            time: [seconds / 3600 % 24, seconds / 60 % 60, seconds % 60],
            microseconds,
        })
    }

    /// Decodes MySQL's packed form of a `TIME`. A packed value has the microseconds in its lowest 24 bits, and bit
    /// fields above them.
    pub fn of_packed_time(packed: i64) -> Self {
        let fields = packed.unsigned_abs() >> 24;
        let microseconds = packed.unsigned_abs() & 0xff_ffff;
        Self {
            is_negative: packed < 0,
            date: [0; 3],
            time: [fields >> 12, fields >> 6 & 63, fields & 63],
            microseconds,
        }
    }

    pub fn of_packed_datetime(packed: i64) -> Self {
        let fields = packed.unsigned_abs() >> 41;
        let months = fields >> 5;
        Self { date: [months / 13, months % 13, fields & 31], ..Self::of_packed_time(packed & ((1 << 41) - 1)) }
    }

    pub fn write_date(self, out: &mut Vec<u8>) {
        write_fields(self.date, 4, b'-', out);
    }

    /// Writes the time as `HH:MM:SS.ffffff`, always with six fractional digits.
    pub fn write_full_time(self, out: &mut Vec<u8>) {
        out.extend(self.is_negative.then_some(b'-'));
        write_fields(self.time, 2, b':', out);
        out.push(b'.');
        padded(self.microseconds, 6, out);
    }

    /// Writes the time as `HH:MM:SS`, followed by its fraction without trailing zeros.
    pub fn write_time(self, out: &mut Vec<u8>) {
        self.write_full_time(out);
        while out.pop_if(|last| *last == b'0').is_some() {}
        out.pop_if(|last| *last == b'.');
    }

    pub fn write_datetime(self, out: &mut Vec<u8>) {
        self.write_date(out);
        out.push(b'T');
        self.write_time(out);
    }

    pub fn write_utc(self, out: &mut Vec<u8>) {
        self.write_datetime(out);
        out.push(b'Z');
    }
}

/// The bytes of a fraction with this many digits, and the microseconds of its unit.
fn fraction_layout(digits: u8) -> (usize, u64) {
    match digits {
        0 => (0, 0),
        1 | 2 => (1, 10_000),
        3 | 4 => (2, 100),
        _ => (3, 1),
    }
}

/// The fields and the fraction form one big-endian number, whose zero is in the middle of its range.
fn read_packed(input: &mut Input<'_>, field_bytes: usize, digits: u8) -> Result<i64, Malformed> {
    let (fraction_bytes, unit) = fraction_layout(digits);
    let bytes = field_bytes + fraction_bytes;
    let stored = input.big_endian(bytes)?;
    let zero = 1 << (bytes * 8 - 1);

    let size = stored.abs_diff(zero);
    let fraction_end = 1 << (fraction_bytes * 8);
    let packed = (((size / fraction_end) << 24) | (size % fraction_end * unit)) as i64;
    Ok(if stored < zero { packed.wrapping_neg() } else { packed })
}

fn write_fields([first, rest @ ..]: [u64; 3], first_width: usize, separator: u8, out: &mut Vec<u8>) {
    padded(first, first_width, out);
    for field in rest {
        out.push(separator);
        padded(field, 2, out);
    }
}
