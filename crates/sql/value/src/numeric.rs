//! PostgreSQL's `numeric` without a precision: each value has its own *scale* (number of decimal places), and can be
//! NaN or infinite. Arrow's decimals have one scale for a whole column, so [`Numeric`] implements the arithmetic with
//! big integers. A column stores these values as bytes (`encoding`).
//!
//! The scale of a result follows PostgreSQL 15, because it decides where a quotient or a logarithm is rounded.

mod encoding;
mod packed;
mod powers;
mod small;
mod sum;

use std::cmp::Ordering;

use arrow::datatypes::DataType;
use daybook_text::sqlstate;
use num_bigint::{BigInt, Sign};
use thiserror::Error;

pub use packed::{PACKED_NUMERIC, pack_numerics, unpack_numerics};
pub use small::SmallNumeric;
pub use sum::NumericSum;

/// The Arrow type of columns that contain [`Numeric::encode`]d values. `bytea` never has this type.
pub const NUMERIC: DataType = DataType::LargeBinary;

/// PostgreSQL's limits on the digits before and after the decimal point.
const WHOLE_MAX: i32 = 131_072;
const SCALE_MAX: i32 = 16_383;
/// A result that cannot be exact has at least this many significant digits, within the next limit.
const SIGNIFICANT_MIN: i32 = 16;
const INEXACT_SCALE_MAX: i32 = 1000;

/// A number. `==` also compares the scales; [`Numeric::compare`] is SQL's order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Numeric {
    /// All digits, and how many of them follow the decimal point. That number is not negative.
    Finite(BigInt, i32),
    /// With the sign, 1 or -1.
    Infinite(i32),
    NaN,
}

use Numeric::{Finite, Infinite, NaN};

/// Why an operation on a [`Numeric`] has no result.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum NumericError {
    #[error("invalid input syntax for type numeric: \"{0:.80}\"")]
    Syntax(String),
    #[error("value overflows numeric format")]
    Overflow,
    #[error("division by zero")]
    DivisionByZero,
    #[error("cannot take logarithm of zero or a negative number")]
    Logarithm,
    #[error("{0}")]
    Power(&'static str),
    #[error("a stored numeric value is malformed")]
    Malformed,
}

impl NumericError {
    pub fn sqlstate(&self) -> &'static str {
        match self {
            Self::Syntax(_) => sqlstate::INVALID_TEXT_REPRESENTATION,
            Self::Overflow => sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
            Self::DivisionByZero => sqlstate::DIVISION_BY_ZERO,
            Self::Logarithm => sqlstate::INVALID_ARGUMENT_FOR_LOGARITHM,
            Self::Power(_) => sqlstate::INVALID_ARGUMENT_FOR_POWER_FUNCTION,
            Self::Malformed => sqlstate::DATA_CORRUPTED,
        }
    }
}

type Result<T = Numeric> = std::result::Result<T, NumericError>;

/// The direction in which digits are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rounding {
    /// Ties are rounded away from zero.
    Nearest,
    TowardZero,
    Down,
    Up,
}

impl Numeric {
    /// Creates the number `digits / 10^scale`.
    pub fn new(digits: impl Into<BigInt>, scale: i32) -> Self {
        let digits = digits.into();
        if scale < 0 { Finite(digits * unit(-scale), 0) } else { Finite(digits, scale) }
    }

    /// The digits after rounding to `scale` decimal places. `None` if they do not fit or the number is not finite.
    pub fn unscaled(&self, scale: i32) -> Option<i128> {
        let Finite(digits, own) = self else { return None };
        i128::try_from(shifted(digits, scale - own, Rounding::Nearest)).ok()
    }

    /// The nearest double, which can be infinite.
    pub fn to_f64(&self) -> f64 {
        self.to_string().parse().unwrap_or(f64::NAN)
    }

    /// The number of decimal places. `None` if the number is not finite.
    pub fn scale(&self) -> Option<i32> {
        if let Finite(_, scale) = self { Some(*scale) } else { None }
    }

    /// The sign as -1, 0 or 1. NaN is positive.
    pub fn sign(&self) -> i32 {
        match self {
            Finite(digits, _) => digits.sign().cmp(&Sign::NoSign) as i32,
            Infinite(sign) => *sign,
            NaN => 1,
        }
    }

    /// Compares in the order of SQL. NaN equals itself and is greater than all other values.
    pub fn compare(&self, other: &Self) -> Ordering {
        let rank = |number: &Self| match number {
            Finite(..) => 0,
            Infinite(sign) => *sign,
            NaN => 2,
        };
        self.aligned(other).map_or_else(|| rank(self).cmp(&rank(other)), |(left, right, _)| left.cmp(&right))
    }

    pub fn negated(&self) -> Self {
        match self {
            Finite(digits, scale) => Finite(-digits, *scale),
            Infinite(sign) => Infinite(-sign),
            NaN => NaN,
        }
    }

    pub fn abs(&self) -> Self {
        if self.sign() < 0 { self.negated() } else { self.clone() }
    }

    pub fn plus(&self, other: &Self) -> Self {
        match (self.aligned(other), self, other) {
            (Some((left, right, scale)), ..) => Finite(left + right, scale),
            (_, special, Finite(..)) | (_, Finite(..), special) => special.clone(),
            _ if self == other => self.clone(),
            _ => NaN,
        }
    }

    pub fn minus(&self, other: &Self) -> Self {
        self.plus(&other.negated())
    }

    /// The exact product. [`Self::round`] limits its scale to that of PostgreSQL.
    pub fn times(&self, other: &Self) -> Self {
        match (self, other, self.sign() * other.sign()) {
            (Finite(left, a), Finite(right, b), _) => Finite(left * right, a + b),
            (NaN, ..) | (_, NaN, _) | (.., 0) => NaN,
            (.., sign) => Infinite(sign),
        }
    }

    /// Divides as SQL's `/` does. The result has at least 16 significant digits, and at least the scale of each
    /// operand.
    pub fn divided(&self, other: &Self) -> Result {
        let (above, first_above) = self.first_group();
        let (below, first_below) = other.first_group();
        let groups = above - below - i32::from(first_above <= first_below);
        self.quotient(other, inexact_scale(4 * groups, &[self, other]), Rounding::Nearest)
    }

    /// The quotient with `scale` decimal places.
    pub fn quotient(&self, other: &Self, scale: i32, rounding: Rounding) -> Result {
        Ok(match (self, other) {
            (NaN, _) | (_, NaN) | (Infinite(_), Infinite(_)) => NaN,
            _ if other.sign() == 0 => return Err(NumericError::DivisionByZero),
            (Infinite(sign), _) => Infinite(sign * other.sign()),
            (_, Infinite(_)) => Self::new(0, 0),
            (Finite(left, a), Finite(right, b)) => {
                let small = || small_quotient(small_scaled(left, scale + b)?, small_scaled(right, *a)?, rounding);
                let large = || divide(&(left * unit(scale + b)), &(right * unit(*a)), rounding);
                Finite(small().map_or_else(large, BigInt::from), scale)
            }
        })
    }

    /// The remainder of the division by `other`. It has the sign of `self`.
    pub fn remainder(&self, other: &Self) -> Result {
        Ok(match (self.aligned(other), self, other) {
            _ if other.sign() == 0 && *self != NaN => return Err(NumericError::DivisionByZero),
            (Some((left, right, scale)), ..) => Finite(left % right, scale),
            (_, Finite(..), Infinite(_)) => self.clone(),
            _ => NaN,
        })
    }

    /// The greatest common divisor.
    pub fn gcd(&self, other: &Self) -> Self {
        let Some((mut left, mut right, scale)) = self.aligned(other) else { return NaN };
        while right != BigInt::ZERO {
            left %= &right;
            std::mem::swap(&mut left, &mut right);
        }
        Finite(left, scale).abs()
    }

    /// Rounds to exactly `decimal_places` digits after the point. A negative count rounds to tens, hundreds and so on.
    pub fn round(&self, decimal_places: i32, rounding: Rounding) -> Self {
        let Finite(digits, scale) = self else { return self.clone() };
        let decimal_places = decimal_places.clamp(-WHOLE_MAX - 1, SCALE_MAX);
        Self::new(shifted(digits, decimal_places - scale, rounding), decimal_places)
    }

    /// The same number without zeros at the end of the fraction.
    pub fn trimmed(&self) -> Self {
        let Finite(_, scale) = self else { return self.clone() };
        let zeros = self.to_string().bytes().rev().take_while(|digit| *digit == b'0').count();
        self.round((scale - zeros as i32).max(0), Rounding::Nearest)
    }

    /// The digits of two finite numbers at their common scale.
    fn aligned(&self, other: &Self) -> Option<(BigInt, BigInt, i32)> {
        let (Finite(left, a), Finite(right, b)) = (self, other) else { return None };
        let scale = *a.max(b);
        Some((shifted(left, scale - a, Rounding::Nearest), shifted(right, scale - b, Rounding::Nearest), scale))
    }

    /// The power of ten of the first significant digit; 0 if there is none.
    fn exponent(&self) -> i32 {
        match self {
            Finite(digits, scale) if self.sign() != 0 => match u128::try_from(digits.magnitude()) {
                Ok(small) => small.ilog10() as i32 - scale,
                Err(_) => digits.magnitude().to_string().len() as i32 - 1 - scale,
            },
            _ => 0,
        }
    }

    /// The power and the value of the first digit in base 10,000, from which PostgreSQL estimates a result's size.
    fn first_group(&self) -> (i32, i32) {
        let Finite(digits, scale) = self else { return (0, 0) };
        let power = self.exponent().div_euclid(4);
        (power, i32::try_from(shifted(digits, -4 * power - scale, Rounding::TowardZero)).map_or(0, i32::abs))
    }
}

/// The scale of a result of about `10^exponent`.
fn inexact_scale(exponent: i32, operands: &[&Numeric]) -> i32 {
    let scales = operands.iter().filter_map(|operand| operand.scale());
    scales.fold(SIGNIFICANT_MIN.saturating_sub(exponent), i32::max).clamp(0, INEXACT_SCALE_MAX)
}

/// `10^power`, for `power >= 0`.
fn unit(power: i32) -> BigInt {
    small_unit(power).map_or_else(|| BigInt::from(10).pow(power.unsigned_abs()), BigInt::from)
}

#[inline]
fn small_unit(power: i32) -> Option<i128> {
    static UNITS: [i128; 39] = {
        let mut units = [1_i128; 39];
        let mut power = 1;
        while power < 39 {
            units[power] = units[power - 1] * 10;
            power += 1;
        }
        units
    };
    UNITS.get(usize::try_from(power).ok()?).copied()
}

/// `digits * 10^power` if it fits in 128 bits. Arithmetic on those needs no allocations.
fn small_scaled(digits: &BigInt, power: i32) -> Option<i128> {
    i128::try_from(digits).ok()?.checked_mul(small_unit(power)?)
}

#[inline]
fn small_quotient(dividend: i128, divisor: i128, rounding: Rounding) -> Option<i128> {
    // The processor divides only 64 bits in one instruction.
    let (quotient, rest) = match (i64::try_from(dividend), i64::try_from(divisor)) {
        (Ok(dividend), Ok(divisor @ 1..)) => ((dividend / divisor).into(), (dividend % divisor).into()),
        _ => (dividend.checked_div(divisor)?, dividend % divisor),
    };
    let sign = (rest.signum() as i32) * (divisor.signum() as i32);
    Some(quotient + i128::from(rounding.correction(sign, rest.unsigned_abs() * 2 >= divisor.unsigned_abs())))
}

/// `digits * 10^power`.
fn shifted(digits: &BigInt, power: i32, rounding: Rounding) -> BigInt {
    match power {
        0 => digits.clone(),
        1.. => small_scaled(digits, power).map_or_else(|| digits * unit(power), BigInt::from),
        _ => {
            let small = || small_quotient(i128::try_from(digits).ok()?, small_unit(-power)?, rounding);
            small().map_or_else(|| divide(digits, &unit(-power), rounding), BigInt::from)
        }
    }
}

fn divide(dividend: &BigInt, divisor: &BigInt, rounding: Rounding) -> BigInt {
    let quotient = dividend / divisor;
    let rest = dividend % divisor;
    let sign = (rest.sign() * divisor.sign()).cmp(&Sign::NoSign) as i32;
    quotient + rounding.correction(sign, rest.magnitude() * 2_u32 >= *divisor.magnitude())
}

impl Rounding {
    /// What is added to a truncated quotient. `sign` is that of the dropped fraction.
    fn correction(self, sign: i32, is_half_or_more: bool) -> i32 {
        match self {
            Self::Nearest => sign * i32::from(is_half_or_more),
            Self::TowardZero => 0,
            Self::Down => sign.min(0),
            Self::Up => sign.max(0),
        }
    }
}

#[cfg(test)]
mod tests;
