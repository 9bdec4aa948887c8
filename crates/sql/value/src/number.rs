//! Writes floats and decimals exactly as PostgreSQL sends them to a client.
//!
//! A float gets the shortest text that reads back as the same value, with an exponent where PostgreSQL uses one. A
//! decimal is written with all its digits, as text or in the binary format of `numeric`, which has digits in base
//! 10,000. [`decimal_text`] reads that binary format.

use bytes::{BufMut, BytesMut};

use crate::Numeric;

/// PostgreSQL uses exponent notation for floats at or above this power of ten.
const FLOAT8_EXPONENT: i32 = 15;
const FLOAT4_EXPONENT: i32 = 6;
/// It also uses exponent notation below this power of ten.
const SMALL_EXPONENT: i32 = -4;
/// Decimal digits in one digit of the binary numeric.
const GROUP: usize = 4;
const NEGATIVE: u16 = 0x4000;

/// Writes an integer, with leading zeros up to `width`.
#[inline]
pub(crate) fn write_padded(out: &mut BytesMut, number: i64, width: usize) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(number);
    (digits.len()..width).for_each(|_| out.put_u8(b'0'));
    out.extend_from_slice(digits.as_bytes());
}

pub(crate) fn write_decimal(out: &mut BytesMut, unscaled: i128, scale: i8) {
    let (Ok(size), Ok(decimal_places @ 0..=18)) = (i64::try_from(unscaled.unsigned_abs()), u32::try_from(scale)) else {
        return Digits::new(itoa::Buffer::new().format(unscaled), scale).write_text(out);
    };

    let unit = 10_i64.pow(decimal_places);
    out.put_bytes(b'-', usize::from(unscaled < 0));
    write_padded(out, size / unit, 1);
    if decimal_places > 0 {
        out.put_u8(b'.');
        write_padded(out, size % unit, decimal_places as usize);
    }
}

pub(crate) fn write_float8(out: &mut BytesMut, value: f64) {
    if !write_special(out, value) {
        write_shortest(out, &format!("{value:e}"), FLOAT8_EXPONENT);
    }
}

pub(crate) fn write_float4(out: &mut BytesMut, value: f32) {
    if !write_special(out, f64::from(value)) {
        write_shortest(out, &format!("{value:e}"), FLOAT4_EXPONENT);
    }
}

fn write_special(out: &mut BytesMut, value: f64) -> bool {
    let text: &[u8] = match value {
        _ if value.is_nan() => b"NaN",
        f64::INFINITY => b"Infinity",
        f64::NEG_INFINITY => b"-Infinity",
        _ => return false,
    };
    out.put_slice(text);
    true
}

/// `shortest` is the shortest representation that round-trips, in Rust's notation: `-1.25e-7`.
fn write_shortest(out: &mut BytesMut, shortest: &str, exponent_from: i32) {
    let (mantissa, exponent) = shortest.split_once('e').unwrap_or((shortest, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let unsigned = match mantissa.strip_prefix('-') {
        Some(rest) => {
            out.put_u8(b'-');
            rest
        }
        None => mantissa,
    };
    if exponent < SMALL_EXPONENT || exponent >= exponent_from {
        out.put_slice(unsigned.as_bytes());
        let sign = if exponent < 0 { '-' } else { '+' };
        out.put_slice(format!("e{sign}{:02}", exponent.unsigned_abs()).as_bytes());
        return;
    }
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = [whole.as_bytes(), fraction.as_bytes()].concat();
    match usize::try_from(exponent) {
        Ok(exponent) => {
            let point = exponent + 1;
            out.put_slice(&digits[..point.min(digits.len())]);
            out.put_bytes(b'0', point.saturating_sub(digits.len()));
            if digits.len() > point {
                out.put_u8(b'.');
                out.put_slice(&digits[point..]);
            }
        }
        Err(_) => {
            out.put_slice(b"0.");
            out.put_bytes(b'0', exponent.unsigned_abs() as usize - 1);
            out.put_slice(&digits);
        }
    }
}

/// The sign and digits of a decimal. The last `scale` digits are the fraction.
#[derive(Debug)]
pub(crate) struct Digits {
    is_negative: bool,
    /// The decimal digits. There is at least one more than `scale`.
    digits: Vec<u8>,
    scale: usize,
}

impl Digits {
    /// `unscaled` is the text of an integer.
    pub(crate) fn new(unscaled: &str, scale: impl Into<i32>) -> Self {
        let scale: i32 = scale.into();
        let (is_negative, digits) = match unscaled.strip_prefix('-') {
            Some(digits) => (true, digits),
            None => (false, unscaled),
        };
        let mut digits = digits.as_bytes().to_vec();
        let is_zero = digits.iter().all(|digit| *digit == b'0');
        match usize::try_from(scale) {
            Ok(scale) => {
                if digits.len() <= scale {
                    digits.splice(0..0, std::iter::repeat_n(b'0', scale + 1 - digits.len()));
                }
                Self { is_negative: is_negative && !is_zero, digits, scale }
            }
            Err(_) => {
                if !is_zero {
                    digits.extend(std::iter::repeat_n(b'0', scale.unsigned_abs() as usize));
                }
                Self { is_negative: is_negative && !is_zero, digits, scale: 0 }
            }
        }
    }

    pub(crate) fn write_text(&self, out: &mut BytesMut) {
        let (whole, fraction) = self.digits.split_at(self.digits.len() - self.scale);
        if self.is_negative {
            out.put_u8(b'-');
        }
        out.put_slice(whole);
        if !fraction.is_empty() {
            out.put_u8(b'.');
            out.put_slice(fraction);
        }
    }

    /// Layout: number of base-10000 digits, weight of the first, sign, scale, digits.
    pub(crate) fn write_binary(&self, out: &mut BytesMut) {
        let (whole, fraction) = self.digits.split_at(self.digits.len() - self.scale);
        let groups_before = whole.len().div_ceil(GROUP);
        let mut groups: Vec<u16> = Vec::with_capacity(groups_before + fraction.len().div_ceil(GROUP));
        let (first, rest) = whole.split_at(whole.len() - (groups_before.saturating_sub(1)) * GROUP);
        groups.push(group_of(first, first.len()));
        groups.extend(rest.chunks(GROUP).map(|digits| group_of(digits, GROUP)));
        groups.extend(fraction.chunks(GROUP).map(|digits| group_of(digits, GROUP)));
        let leading = groups.iter().take_while(|group| **group == 0).count();
        let trailing = groups.iter().rev().take_while(|group| **group == 0).count();
        let kept = groups.get(leading..groups.len() - trailing.min(groups.len() - leading)).unwrap_or(&[]);
        let weight = if kept.is_empty() { 0 } else { (groups_before as i32 - 1 - leading as i32) as i16 };
        out.put_i16(kept.len() as i16);
        out.put_i16(weight);
        out.put_u16(if self.is_negative { NEGATIVE } else { 0 });
        out.put_u16(self.scale as u16);
        for group in kept {
            out.put_u16(*group);
        }
    }
}

pub(crate) fn write_numeric_binary(out: &mut BytesMut, number: &Numeric) {
    let sign = match number {
        Numeric::Finite(digits, scale) => return Digits::new(&digits.to_string(), *scale).write_binary(out),
        Numeric::NaN => 0xC000,
        Numeric::Infinite(1) => 0xD000,
        Numeric::Infinite(_) => 0xF000,
    };
    [0, 0, sign, 0].into_iter().for_each(|word| out.put_u16(word));
}

/// The value of a digit group, padded on the right with zeros to `width`.
fn group_of(digits: &[u8], width: usize) -> u16 {
    let value = digits.iter().fold(0, |value, digit| value * 10 + u16::from(digit - b'0'));
    value * 10u16.pow((width - digits.len()) as u32)
}

/// Converts PostgreSQL's binary numeric to text. Returns `None` if it is malformed.
pub fn decimal_text(binary: &[u8]) -> Option<String> {
    let word = |at: usize| Some(u16::from_be_bytes(binary.get(at..at + 2)?.try_into().ok()?));
    let count = usize::from(word(0)?);
    let weight = word(2)? as i16;
    let sign = word(4)?;
    let scale = usize::from(word(6)?);
    match sign {
        0xC000 => return Some("NaN".to_owned()),
        0xD000 => return Some("Infinity".to_owned()),
        0xF000 => return Some("-Infinity".to_owned()),
        0 | NEGATIVE => {}
        _ => return None,
    }
    if binary.len() != 8 + 2 * count || scale > 0x3FFF {
        return None;
    }
    let group = |power: i32| -> Option<u16> {
        let index = usize::try_from(i32::from(weight) - power).ok().filter(|index| *index < count);
        index.map_or(Some(0), |index| word(8 + 2 * index)).filter(|group| *group < 10_000)
    };
    let mut whole = String::new();
    for power in (0..=i32::from(weight).max(0)).rev() {
        whole.push_str(&format!("{:04}", group(power)?));
    }
    let whole = whole.trim_start_matches('0');
    let mut text = if sign == NEGATIVE { "-".to_owned() } else { String::new() };
    text.push_str(if whole.is_empty() { "0" } else { whole });
    if scale > 0 {
        let mut fraction = String::new();
        for power in 1..=scale.div_ceil(GROUP) as i32 {
            fraction.push_str(&format!("{:04}", group(-power)?));
        }
        text.push('.');
        text.push_str(&fraction[..scale]);
    }
    Some(text)
}
