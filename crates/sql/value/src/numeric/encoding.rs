//! Parses and prints a `numeric` without a precision, and encodes it as bytes. Each such value has its own scale, and
//! Arrow has no type for that, so a column holds these bytes.
//!
//! The bytes sort like the numbers: a class, the magnitude, and the scale as a big-endian `u16`. The magnitude is the
//! number of digits before the point as a big-endian `i32` with its sign bit flipped, the significant digits in ASCII,
//! and a zero byte. It is inverted for negative numbers, and absent for zero, NaN and the infinities.
//!
//! The *scale* is the number of decimal places. `Numeric::Finite(digits, scale)` (`numeric.rs`) is the number `digits /
//! 10^scale`, and `SmallNumeric` is the same with an `i128`, which needs no allocation. The *class* is one of the six
//! constants from `MINUS_INFINITY` to `NOT_A_NUMBER`. For example, 12.50 is `03`, `80 00 00 02`, the text `125`, `00`,
//! and `00 02`.

use std::fmt;
use std::io::Write as _;
use std::str::FromStr;

use daybook_types::is_space;
use num_bigint::BigInt;

use super::Numeric::{self, Finite, Infinite, NaN};
use super::{NumericError, Result, Rounding, SCALE_MAX, SmallNumeric, WHOLE_MAX, shifted, small_unit};

const MINUS_INFINITY: u8 = 0;
const NEGATIVE: u8 = 1;
const ZERO: u8 = 2;
const POSITIVE: u8 = 3;
const INFINITY: u8 = 4;
const NOT_A_NUMBER: u8 = 5;
const DIGITS_AT: usize = 5;
/// Any number with this many digits fits in a `u64`.
const U64_DIGITS: usize = 19;
/// The bits of the first byte of the short form. No class has the first one.
const SHORT: u8 = 0x80;
const SHORT_NEGATIVE: u8 = 0x40;
const SHORT_SCALE: u8 = 0x3f;

impl Numeric {
    /// Encodes the number for an Arrow column. Fails if the number has more than 131,072 digits before the point.
    pub fn encode(&self) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(32);
        self.encode_into(&mut bytes)?;
        Ok(bytes)
    }

    /// Like [`Self::encode`], but replaces the contents of `bytes`.
    pub fn encode_into(&self, bytes: &mut Vec<u8>) -> Result<()> {
        bytes.clear();
        match (self, self.sign()) {
            (NaN, _) => bytes.push(NOT_A_NUMBER),
            (Infinite(_), sign) => bytes.push(if sign < 0 { MINUS_INFINITY } else { INFINITY }),
            (Finite(..), 0) => bytes.push(ZERO),
            (Finite(digits, scale), sign) => {
                bytes.extend_from_slice(&[if sign < 0 { NEGATIVE } else { POSITIVE }; DIGITS_AT]);
                // Writing to a vector cannot fail.
                let _ = match u128::try_from(digits.magnitude()) {
                    Ok(small) => write!(bytes, "{small}"),
                    Err(_) => write!(bytes, "{}", digits.magnitude()),
                };
                finish_magnitude(bytes, *scale)?;
            }
        }
        bytes.extend_from_slice(&(self.scale().unwrap_or(0) as u16).to_be_bytes());
        Ok(())
    }

    /// Parses and encodes. The digits of a text such as `-12.50` are copied without a conversion.
    pub fn encode_text_into(text: &str, bytes: &mut Vec<u8>) -> Result<()> {
        let (class, unsigned) = text.strip_prefix('-').map_or((POSITIVE, text), |rest| (NEGATIVE, rest));
        bytes.clear();
        bytes.extend_from_slice(&[class; DIGITS_AT]);

        let mut scale = None;
        let mut is_plain = text.len() <= SCALE_MAX as usize;
        for (at, byte) in unsigned.bytes().enumerate() {
            match byte {
                b'0' if bytes.len() == DIGITS_AT => {}
                b'0'..=b'9' => bytes.push(byte),
                b'.' if scale.is_none() => scale = Some(unsigned.len() - at - 1),
                _ => is_plain = false,
            }
        }
        if !is_plain || bytes.len() == DIGITS_AT {
            return text.parse::<Self>()?.encode_into(bytes);
        }

        let scale = scale.unwrap_or(0) as u16;
        finish_magnitude(bytes, scale.into())?;
        bytes.extend_from_slice(&scale.to_be_bytes());
        Ok(())
    }

    /// Reads the result of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result {
        decoded(bytes).ok_or(NumericError::Malformed)
    }

    /// The part of an encoded number that is the same for equal numbers, such as 1.0 and 1.00.
    pub fn key(bytes: &[u8]) -> &[u8] {
        &bytes[..bytes.len().saturating_sub(2)]
    }

    /// Appends a shorter form of an encoded number, which does not sort: a byte with the sign and the scale, a byte with
    /// the number of digits before the point, and two digits in each further byte. Any other number is copied.
    pub fn shorten(encoded: &[u8], out: &mut Vec<u8>) {
        let (first, mask, magnitude) = match encoded {
            [POSITIVE, magnitude @ .., 0, 0, scale @ ..=SHORT_SCALE] => (SHORT | scale, 0_u8, magnitude),
            [NEGATIVE, magnitude @ .., 0xff, 0, scale @ ..=SHORT_SCALE] => {
                (SHORT | SHORT_NEGATIVE | scale, 0xff, magnitude)
            }
            _ => return out.extend_from_slice(encoded),
        };
        let Some((whole, digits)) = magnitude.split_first_chunk::<4>() else { return out.extend_from_slice(encoded) };
        let whole = i32::from_be_bytes(whole.map(|byte| byte ^ mask)) ^ i32::MIN;
        let Ok(whole) = i8::try_from(whole) else { return out.extend_from_slice(encoded) };

        let digit = |byte: &u8| (byte ^ mask) & 0x0f;
        out.extend_from_slice(&[first, whole as u8]);
        out.extend(digits.chunks(2).map(|pair| (digit(&pair[0]) << 4) | pair.get(1).map_or(0, digit)));
    }

    /// Appends the encoded number from which [`Self::shorten`] has made `short`.
    pub fn lengthen(short: &[u8], out: &mut Vec<u8>) {
        let [first @ SHORT..=u8::MAX, whole, pairs @ ..] = short else { return out.extend_from_slice(short) };
        let (class, mask) = if first & SHORT_NEGATIVE == 0 { (POSITIVE, 0_u8) } else { (NEGATIVE, 0xff) };

        out.push(class);
        out.extend((i32::from(*whole as i8) ^ i32::MIN).to_be_bytes().map(|byte| byte ^ mask));
        for pair in pairs {
            out.extend_from_slice(&[(b'0' | (pair >> 4)) ^ mask, (b'0' | (pair & 0x0f)) ^ mask]);
        }
        // The last significant digit is never zero, so a zero only fills its byte.
        out.pop_if(|last| *last == b'0' ^ mask);
        out.extend_from_slice(&[mask, 0, first & SHORT_SCALE]);
    }
}

impl SmallNumeric {
    /// Reads the result of [`Numeric::encode`]. `None` if the number is not small, or is malformed.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (key, scale) = bytes.split_last_chunk()?;
        let scale = i32::from(u16::from_be_bytes(*scale));
        if key == [ZERO] {
            return Self::new(0, scale);
        }

        let Magnitude { mask, digits, zeros } = Magnitude::of(key, scale)?;
        let mut value = 0_i128;
        for part in digits.chunks(U64_DIGITS) {
            let digit = |byte: &u8| Some((byte ^ mask).wrapping_sub(b'0')).filter(|digit| *digit <= 9);
            let low = part.iter().try_fold(0_u64, |sum, byte| Some(sum * 10 + u64::from(digit(byte)?)))?;
            let high = if value == 0 { 0 } else { value.checked_mul(small_unit(part.len() as i32)?)? };
            value = high.checked_add(low.into())?;
        }
        if zeros > 0 {
            value = value.checked_mul(small_unit(zeros)?)?;
        }
        Self::new(if mask == 0 { value } else { -value }, scale)
    }

    /// Appends the bytes that [`Numeric::encode`] returns.
    #[inline]
    pub fn encode(self, out: &mut Vec<u8>) {
        let [scale_high, scale_low] = (self.scale as u16).to_be_bytes();
        if self.digits == 0 {
            return out.extend_from_slice(&[ZERO, scale_high, scale_low]);
        }

        let mut buffer = itoa::Buffer::new();
        let digits = match u64::try_from(self.digits.unsigned_abs()) {
            Ok(short) => buffer.format(short).as_bytes(),
            Err(_) => buffer.format(self.digits.unsigned_abs()).as_bytes(),
        };
        let zeros = digits.iter().rev().take_while(|digit| **digit == b'0').count();
        let whole = digits.len() as i32 - self.scale;

        let (class, mask) = if self.digits < 0 { (NEGATIVE, 0xff) } else { (POSITIVE, 0) };
        out.push(class);
        out.extend_from_slice(&(whole ^ i32::MIN).to_be_bytes().map(|byte| byte ^ mask));
        out.extend(digits[..digits.len() - zeros].iter().map(|digit| digit ^ mask));
        out.extend_from_slice(&[mask, scale_high, scale_low]);
    }
}

/// The parts of an encoded number that is finite and not zero.
struct Magnitude<'a> {
    /// All bits are set if the number is negative, and its digits are inverted.
    mask: u8,
    digits: &'a [u8],
    /// How many zeros follow the significant digits at the scale of the number.
    zeros: i32,
}

impl<'a> Magnitude<'a> {
    #[inline]
    fn of(key: &'a [u8], scale: i32) -> Option<Self> {
        let (mask, magnitude) = match key {
            [NEGATIVE, magnitude @ .., 0xff] => (0xff, magnitude),
            [POSITIVE, magnitude @ .., 0] => (0, magnitude),
            _ => return None,
        };
        let (whole, digits) = magnitude.split_first_chunk()?;
        let whole = i32::from_be_bytes(whole.map(|byte| byte ^ mask)) ^ i32::MIN;
        let zeros = whole.checked_add(scale)?.checked_sub(digits.len() as i32)?;
        (zeros >= 0 && whole <= WHOLE_MAX && !digits.is_empty()).then_some(Self { mask, digits, zeros })
    }
}

/// `bytes` has the class, room for the number of whole digits, and all digits from the first that is not zero.
fn finish_magnitude(bytes: &mut Vec<u8>, scale: i32) -> Result<()> {
    let whole = (bytes.len() - DIGITS_AT) as i32 - scale;
    if whole > WHOLE_MAX {
        return Err(NumericError::Overflow);
    }
    bytes[1..DIGITS_AT].copy_from_slice(&(whole ^ i32::MIN).to_be_bytes());

    while bytes.last() == Some(&b'0') {
        bytes.pop();
    }
    bytes.push(0);

    if bytes[0] == NEGATIVE {
        bytes[1..].iter_mut().for_each(|byte| *byte = !*byte);
    }
    Ok(())
}

fn decoded(bytes: &[u8]) -> Option<Numeric> {
    let (key, scale) = bytes.split_last_chunk()?;
    let scale = i32::from(u16::from_be_bytes(*scale));
    let Magnitude { mask, digits, zeros } = match key {
        [MINUS_INFINITY] => return Some(Infinite(-1)),
        [INFINITY] => return Some(Infinite(1)),
        [NOT_A_NUMBER] => return Some(NaN),
        [ZERO] => return Some(Numeric::new(0, scale)),
        _ => Magnitude::of(key, scale)?,
    };
    let digits = integer(digits.iter().map(|byte| byte ^ mask))?;
    let digits = if zeros == 0 { digits } else { shifted(&digits, zeros, Rounding::Nearest) };
    Some(Finite(if mask == 0 { digits } else { -digits }, scale))
}

/// `None` unless there are ASCII digits and nothing else.
#[inline]
fn integer(mut digits: impl Iterator<Item = u8> + Clone) -> Option<BigInt> {
    if !digits.clone().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    digits.clone().next()?;
    let all = digits.clone();
    let small = digits.try_fold(0_u128, |sum, digit| sum.checked_mul(10)?.checked_add((digit - b'0').into()));
    small.map(BigInt::from).or_else(|| BigInt::parse_bytes(&all.collect::<Vec<_>>(), 10))
}

impl FromStr for Numeric {
    type Err = NumericError;

    fn from_str(text: &str) -> Result {
        let invalid = || NumericError::Syntax(text.to_owned());
        let signed = text.trim_matches(is_space);
        let sign = if signed.starts_with('-') { -1 } else { 1 };
        let unsigned = signed.strip_prefix(['+', '-']).unwrap_or(signed);
        if signed.eq_ignore_ascii_case("nan") {
            return Ok(NaN);
        }
        if unsigned.eq_ignore_ascii_case("infinity") || unsigned.eq_ignore_ascii_case("inf") {
            return Ok(Infinite(sign));
        }
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent = i64::from(exponent.parse::<i32>().map_err(|_| invalid())?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let scale = fraction.len() as i64 - exponent;
        if scale > SCALE_MAX.into() || whole.len() as i64 + exponent > WHOLE_MAX.into() {
            return Err(NumericError::Overflow);
        }
        Ok(Self::new(integer(whole.bytes().chain(fraction.bytes())).ok_or_else(invalid)? * sign, scale as i32))
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.sign() < 0 { "-" } else { "" };
        match self {
            NaN => f.write_str("NaN"),
            Infinite(_) => write!(f, "{sign}Infinity"),
            Finite(digits, 0) => write!(f, "{digits}"),
            Finite(digits, scale) => {
                let digits = digits.magnitude().to_string();
                let scale = *scale as usize;
                let digits = "0".repeat((scale + 1).saturating_sub(digits.len())) + &digits;
                let (whole, fraction) = digits.split_at(digits.len() - scale);
                write!(f, "{sign}{whole}.{fraction}")
            }
        }
    }
}
