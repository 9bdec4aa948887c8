//! Exact sums of floats, for `sum` and `avg` in views.
//!
//! A view subtracts a value when its row is deleted. With ordinary floats, `1e20 + 1 - 1e20` is 0, so rounding errors
//! would stay in the sum permanently, and would depend on the order of the changes.
//!
//! A finite f64 is an integer times 2^-1074. That integer is stored as 32-bit digits, each held in 128 bits so that
//! carries can be deferred. Only digits in use are stored. The sum is rounded once, when it is read.

use crate::varint;

/// Exponent of the least bit of an f64.
const EXPONENT_MIN: i32 = -1074;
const DIGIT_BITS: u32 = 32;
/// A digit above this value propagates its carry.
const DIGIT_MAX: u128 = 1 << 100;
/// Enough digits to add the largest f64 2^64 times.
const DIGITS: usize = 70;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ExactSum {
    /// Sorted by digit index, ascending.
    digits: Vec<(u8, i128)>,
    nans: i64,
    /// Counts of +∞ and of -∞.
    infinities: [i64; 2],
}

impl ExactSum {
    /// Adds `value`, `weight` times.
    pub fn add(&mut self, value: f64, weight: i64) {
        if value.is_nan() {
            self.nans += weight;
        } else if value.is_infinite() {
            self.infinities[usize::from(value < 0.0)] += weight;
        } else if value != 0.0 {
            let bits = value.to_bits();
            let exponent = (bits >> 52) as u32 & 0x7ff;
            let fraction = bits & ((1 << 52) - 1);
            // Subnormal numbers have the exponent of the smallest normal ones, without the leading bit.
            let (mantissa, shift) = if exponent == 0 { (fraction, 0) } else { (fraction | 1 << 52, exponent - 1) };
            let mantissa = if value < 0.0 { -i128::from(mantissa) } else { i128::from(mantissa) };
            let digit = (mantissa << (shift % DIGIT_BITS)) * i128::from(weight);
            self.add_digit((shift / DIGIT_BITS) as u8, digit);
        }
    }

    pub fn merge(&mut self, other: &Self) {
        for (index, digit) in &other.digits {
            self.add_digit(*index, *digit);
        }
        self.nans += other.nans;
        for (mine, theirs) in self.infinities.iter_mut().zip(other.infinities) {
            *mine += theirs;
        }
    }

    fn add_digit(&mut self, index: u8, digit: i128) {
        let at = match self.digits.binary_search_by_key(&index, |(index, _)| *index) {
            Ok(at) => at,
            Err(at) => {
                self.digits.insert(at, (index, 0));
                at
            }
        };
        let sum = self.digits[at].1 + digit;
        if sum == 0 {
            self.digits.remove(at);
        } else if sum.unsigned_abs() > DIGIT_MAX && usize::from(index) + 1 < DIGITS {
            self.digits[at].1 = sum & ((1 << DIGIT_BITS) - 1);
            self.add_digit(index + 1, sum >> DIGIT_BITS);
        } else {
            self.digits[at].1 = sum;
        }
    }

    /// The sum, rounded once.
    pub fn value(&self) -> f64 {
        let [positive, negative] = self.infinities;
        if self.nans > 0 || (positive > 0 && negative > 0) {
            return f64::NAN;
        }
        if positive > 0 {
            return f64::INFINITY;
        }
        if negative > 0 {
            return f64::NEG_INFINITY;
        }
        let (digits, negative) = self.magnitude();
        let Some(top) = digits.iter().rposition(|digit| *digit != 0) else { return 0.0 };
        // Four digits hold at least 97 bits. For rounding, it only matters whether the lower digits are nonzero.
        let low = top.saturating_sub(3);
        let mut leading = digits[low..=top].iter().rev().fold(0u128, |sum, digit| sum << 32 | u128::from(*digit));
        if digits[..low].iter().any(|digit| *digit != 0) {
            leading |= 1;
        }
        let value = scale(leading as f64, low as i32 * DIGIT_BITS as i32 + EXPONENT_MIN);
        if negative { -value } else { value }
    }

    /// The digits of the sum's magnitude with all carries done, and whether it is negative.
    fn magnitude(&self) -> ([u32; DIGITS], bool) {
        let carried = |sign: i128| {
            let mut digits = [0u32; DIGITS];
            let mut carry = 0i128;
            let mut touched = self.digits.iter().peekable();
            for (index, digit) in digits.iter_mut().enumerate() {
                let own = touched.next_if(|(at, _)| usize::from(*at) == index).map_or(0, |(_, own)| *own);
                let sum = own * sign + carry;
                *digit = sum as u32;
                carry = sum >> DIGIT_BITS;
            }
            (digits, carry)
        };
        match carried(1) {
            (digits, 0) => (digits, false),
            _ => (carried(-1).0, true),
        }
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        varint::put_unsigned(out, self.digits.len() as u128);
        for (index, digit) in &self.digits {
            out.push(*index);
            varint::put_signed(out, *digit);
        }
        for count in [self.nans, self.infinities[0], self.infinities[1]] {
            varint::put_signed(out, count.into());
        }
    }

    pub fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut sum = Self::default();
        for _ in 0..varint::take_unsigned(bytes)? {
            let (index, rest) = bytes.split_first()?;
            *bytes = rest;
            sum.digits.push((*index, varint::take_signed(bytes)?));
        }
        sum.nans = varint::take_i64(bytes)?;
        sum.infinities = [varint::take_i64(bytes)?, varint::take_i64(bytes)?];
        Some(sum)
    }

    pub fn bytes(&self) -> usize {
        self.digits.capacity() * size_of::<(u8, i128)>()
    }
}

/// `value` times a power of two, in steps that are powers of two themselves.
fn scale(mut value: f64, mut exponent: i32) -> f64 {
    while exponent < -1000 {
        value *= 2f64.powi(-1000);
        exponent += 1000;
    }
    while exponent > 1000 {
        value *= 2f64.powi(1000);
        exponent -= 1000;
    }
    value * 2f64.powi(exponent)
}

#[cfg(test)]
mod tests;
