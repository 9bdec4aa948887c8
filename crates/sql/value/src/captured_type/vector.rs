//! Reads and writes values of pgvector's type `vector`, such as `[1,0.5,-2]`. Daybook stores them as that text. The crate
//! `sql/search` computes their distances.

use std::fmt;

use bytes::{BufMut, BytesMut};
use daybook_search::Point;
use daybook_text::SqlError;
use daybook_types::is_space;

use super::CapturedType;
use crate::number::write_float4;

/// As in pgvector.
pub const VECTOR_DIMENSIONS_MAX: usize = 16_000;
/// A double has this many digits exactly.
const EXACT_DIGITS: usize = 15;
static POWERS: [f64; EXACT_DIGITS + 1] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];
/// The bits of a double that a `real` lacks.
const LOST_BITS: u32 = f64::MANTISSA_DIGITS - f32::MANTISSA_DIGITS;

/// A value of `vector`. It has at least one element, and all are finite.
#[derive(Clone, Debug)]
pub struct Vector(Vec<f32>);

impl Vector {
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let list = text.trim_matches(is_space).strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        list.and_then(elements_of).map(Self).ok_or_else(|| CapturedType::Vector.invalid(text))
    }

    /// Reads pgvector's binary format: the dimensions and a zero in 16 bits each, and the elements.
    pub fn of_binary(bytes: &[u8]) -> Option<Self> {
        let ([[high, low, 0, 0], elements @ ..], []) = bytes.as_chunks::<4>() else { return None };
        let elements = Vec::from_iter(elements.iter().copied().map(f32::from_be_bytes));
        let has_length = !elements.is_empty() && elements.len() == usize::from(u16::from_be_bytes([*high, *low]));
        (has_length && elements.iter().all(|element| element.is_finite())).then_some(Self(elements))
    }

    /// Returns false if it has too many dimensions for that format.
    pub fn write_binary(&self, out: &mut BytesMut) -> bool {
        let Ok(dimensions) = u16::try_from(self.dimensions()) else { return false };
        out.put_u32(u32::from(dimensions) << 16);
        self.0.iter().for_each(|element| out.put_f32(*element));
        true
    }

    /// Appends the bytes of a [`Point`].
    pub fn write_point(&self, out: &mut Vec<u8>) {
        Point::write(&self.0, out);
    }

    pub fn dimensions(&self) -> usize {
        self.0.len()
    }

    pub fn norm(&self) -> f64 {
        self.0.iter().map(|value| f64::from(*value).powi(2)).sum::<f64>().sqrt()
    }

    /// Sorts by the first element that differs.
    pub(super) fn key(&self) -> String {
        let element = |value: &f32| {
            // The addition turns -0 into 0.
            let bits = (value + 0.0).to_bits();
            format!("{:08x}", if *value < 0.0 { !bits } else { bits | (1 << 31) })
        };
        self.0.iter().map(element).collect()
    }
}

fn elements_of(list: &str) -> Option<Vec<f32>> {
    let mut elements = Vec::with_capacity(list.len() / 8);
    let mut start = 0;
    while start <= list.len() {
        let (element, length) = short_decimal(&list.as_bytes()[start..]).or_else(|| {
            let text = list[start..].split(',').next()?;
            Some((text.trim_matches(is_space).parse().ok().filter(|value: &f32| value.is_finite())?, text.len()))
        })?;
        elements.push(element);
        start += length + 1;
    }
    Some(elements)
}

/// The first element and its length, if it is like `-0.012345679`. This takes a third of the time of the general parser.
#[inline]
fn short_decimal(bytes: &[u8]) -> Option<(f32, usize)> {
    let sign = usize::from(*bytes.first()? == b'-');
    let [first @ b'0'..=b'9', b'.', rest @ ..] = &bytes[sign..] else { return None };
    let mut digits = u64::from(first - b'0');
    let mut places = 0;
    while let Some(digit @ b'0'..=b'9') = rest.get(places) {
        digits = digits.wrapping_mul(10).wrapping_add((digit & 0xf).into());
        places = places.wrapping_add(1);
    }
    if places >= EXACT_DIGITS || rest.get(places).is_some_and(|next| *next != b',') {
        return None;
    }

    // The quotient is rounded once. Rounding it again is right unless it lies exactly between two values of `real`.
    let double = digits as i64 as f64 / POWERS[places];
    let is_between = double.to_bits() & ((1 << LOST_BITS) - 1) == 1 << (LOST_BITS - 1);
    (!is_between).then(|| (f32::from_bits((double as f32).to_bits() | (sign as u32) << 31), sign + 2 + places))
}

impl fmt::Display for Vector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = BytesMut::new();
        for value in &self.0 {
            if !list.is_empty() {
                list.extend_from_slice(b",");
            }
            write_float4(&mut list, *value);
        }
        write!(f, "[{}]", String::from_utf8_lossy(&list))
    }
}

#[cfg(test)]
mod tests;
