//! Writes the integers, floating-point numbers and decimals of MySQL as text, for the records of the source.
//!
//! The binlog has a `DECIMAL` in MySQL's own binary form, which this file also decodes.

use crate::binlog_bytes::{Input, Malformed};

/// A decimal is stored in groups of nine digits. This is the size of a group by its number of digits.
const GROUP_BYTES: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

pub(super) fn integer(number: impl itoa::Integer, out: &mut Vec<u8>) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Writes at least `width` digits.
pub(super) fn padded(number: u64, width: usize, out: &mut Vec<u8>) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(number);
    out.resize(out.len() + width.saturating_sub(digits.len()), b'0');
    out.extend_from_slice(digits.as_bytes());
}

pub(super) fn float(number: impl ryu::Float, out: &mut Vec<u8>) {
    out.extend_from_slice(ryu::Buffer::new().format(number).as_bytes());
}

/// Reads the binary form, in which the first bit is flipped, and all bits of a negative number are flipped again.
pub(super) fn decimal(input: &mut Input<'_>, precision: u8, scale: u8, out: &mut Vec<u8>) -> Result<(), Malformed> {
    let whole = precision.checked_sub(scale).ok_or(Malformed("the scale of a decimal exceeds its precision"))?;
    let whole = usize::from(whole);
    let scale = usize::from(scale);
    let is_negative = input.0.first().is_some_and(|byte| byte & 0x80 == 0);
    let mut sign_bit = 0x80;
    let inverse = if is_negative { 0xff } else { 0 };
    let mut group = |digits: usize| {
        let bytes = input.take(GROUP_BYTES[digits])?.iter();
        Ok(bytes.fold(0, |number, byte| number << 8 | u64::from(byte ^ inverse ^ std::mem::take(&mut sign_bit))))
    };

    out.extend(is_negative.then_some(b'-'));
    let start = out.len();
    for digits in [whole % 9].into_iter().chain(std::iter::repeat_n(9, whole / 9)) {
        match group(digits)? {
            number if out.len() > start => padded(number, digits, out),
            0 => {}
            number => integer(number, out),
        }
    }
    out.extend((out.len() == start).then_some(b'0'));

    out.extend((scale > 0).then_some(b'.'));
    for digits in std::iter::repeat_n(9, scale / 9).chain([scale % 9]).filter(|digits| *digits > 0) {
        padded(group(digits)?, digits, out);
    }
    Ok(())
}
