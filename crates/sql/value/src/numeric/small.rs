//! A fast path for arithmetic on `numeric` values whose digits fit in 128 bits. Unlike [`Numeric`], it needs no
//! allocations.
//!
//! Nearly all prices, durations and averages are such numbers. Each operation returns `None` if its result does not fit or
//! is an error. The caller then repeats it with [`Numeric`].
//!
//! Invariant: a result has the same digits and the same scale as that of [`Numeric`].

use std::cmp::Ordering;
use std::io::Write as _;

use super::{Numeric, Rounding, SIGNIFICANT_MIN, small_quotient, small_unit};

/// With this limit, no number is too small for a double.
const SCALE_MAX: i32 = 100;
/// The largest power of ten that is an exact double.
const EXACT_POWER_MAX: i32 = 22;

/// A finite number: `digits / 10^scale`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SmallNumeric {
    pub(super) digits: i128,
    pub(super) scale: i32,
}

impl SmallNumeric {
    #[inline]
    pub fn new(digits: i128, scale: i32) -> Option<Self> {
        match scale {
            ..0 => Some(Self { digits: scaled(digits, scale.checked_neg()?)?, scale: 0 }),
            0..=SCALE_MAX => Some(Self { digits, scale }),
            _ => None,
        }
    }

    /// The digits after rounding to `scale` decimal places.
    #[inline]
    pub fn unscaled(self, scale: i32) -> Option<i128> {
        self.shifted(scale, Rounding::Nearest)
    }

    /// The nearest double.
    #[inline]
    pub fn to_f64(self) -> Option<f64> {
        // If both operands are exact, their quotient is rounded only once.
        if self.digits.unsigned_abs() < 1 << f64::MANTISSA_DIGITS && self.scale <= EXACT_POWER_MAX {
            return Some(self.digits as i64 as f64 / EXACT_POWERS[self.scale as usize]);
        }

        let mut text = std::io::Cursor::new([0; 48]);
        write!(text, "{}e-{}", self.digits, self.scale).ok()?;
        str::from_utf8(&text.get_ref()[..text.position() as usize]).ok()?.parse().ok()
    }

    #[inline]
    pub fn negated(self) -> Option<Self> {
        Some(Self { digits: self.digits.checked_neg()?, ..self })
    }

    #[inline]
    pub fn abs(self) -> Option<Self> {
        Some(Self { digits: self.digits.checked_abs()?, ..self })
    }

    #[inline(always)]
    pub fn plus(self, other: Self) -> Option<Self> {
        self.aligned(other, i128::checked_add)
    }

    #[inline(always)]
    pub fn minus(self, other: Self) -> Option<Self> {
        self.aligned(other, i128::checked_sub)
    }

    #[inline]
    pub fn remainder(self, other: Self) -> Option<Self> {
        self.aligned(other, i128::checked_rem)
    }

    #[inline(always)]
    pub fn times(self, other: Self) -> Option<Self> {
        Self::new(product(self.digits, other.digits)?, self.scale + other.scale)
    }

    /// The order of SQL, which ignores the scales.
    #[inline(always)]
    pub fn compare(self, other: Self) -> Option<Ordering> {
        self.minus(other).map(|difference| difference.digits.cmp(&0))
    }

    /// See [`Numeric::divided`]. The scale is chosen as in PostgreSQL, which has digits in base 10,000 (*groups*).
    /// `groups` estimates the power of the first group of the quotient, so that it gets at least `SIGNIFICANT_MIN`
    /// significant digits.
    pub fn divided(self, other: Self) -> Option<Self> {
        let (above, first_above) = self.first_group()?;
        let (below, first_below) = other.first_group()?;
        let groups = above - below - i32::from(first_above <= first_below);
        self.quotient(other, (SIGNIFICANT_MIN - 4 * groups).max(self.scale).max(other.scale), Rounding::Nearest)
    }

    /// The quotient with `scale` decimal places.
    pub fn quotient(self, other: Self, scale: i32, rounding: Rounding) -> Option<Self> {
        let power = scale + other.scale - self.scale;
        let dividend = scaled(self.digits, power.max(0))?;
        let divisor = scaled(other.digits, (-power).max(0))?;
        Self::new(small_quotient(dividend, divisor, rounding)?, scale)
    }

    /// See [`Numeric::round`].
    #[inline]
    pub fn round(self, decimal_places: i32, rounding: Rounding) -> Option<Self> {
        Self::new(self.shifted(decimal_places, rounding)?, decimal_places)
    }

    #[inline(always)]
    fn aligned(self, other: Self, operation: impl Fn(i128, i128) -> Option<i128>) -> Option<Self> {
        if self.scale == other.scale {
            return Some(Self { digits: operation(self.digits, other.digits)?, ..self });
        }
        let scale = self.scale.max(other.scale);
        let left = scaled(self.digits, scale - self.scale)?;
        let right = scaled(other.digits, scale - other.scale)?;
        Some(Self { digits: operation(left, right)?, scale })
    }

    /// The digits at another scale.
    #[inline]
    fn shifted(self, scale: i32, rounding: Rounding) -> Option<i128> {
        match scale.checked_sub(self.scale)? {
            power @ 0.. => scaled(self.digits, power),
            power => small_quotient(self.digits, small_unit(power.checked_neg()?)?, rounding),
        }
    }

    /// The power and the value of the first digit in base 10,000.
    fn first_group(self) -> Option<(i32, i128)> {
        let Some(length) = self.digits.unsigned_abs().checked_ilog10() else { return Some((0, 0)) };
        let power = (length as i32 - self.scale).div_euclid(4);
        Some((power, self.shifted(-4 * power, Rounding::TowardZero)?.abs()))
    }
}

impl From<SmallNumeric> for Numeric {
    fn from(small: SmallNumeric) -> Self {
        Self::new(small.digits, small.scale)
    }
}

static EXACT_POWERS: [f64; EXACT_POWER_MAX as usize + 1] = {
    let mut powers = [1.0; EXACT_POWER_MAX as usize + 1];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = powers[at - 1] * 10.0;
        at += 1;
    }
    powers
};

/// `digits * 10^power`, for `power >= 0`.
#[inline]
fn scaled(digits: i128, power: i32) -> Option<i128> {
    if power == 0 { Some(digits) } else { product(digits, small_unit(power)?) }
}

/// The product of two numbers of 64 bits is one instruction, and cannot overflow.
#[inline]
fn product(left: i128, right: i128) -> Option<i128> {
    match (i64::try_from(left), i64::try_from(right)) {
        (Ok(left), Ok(right)) => Some(i128::from(left).wrapping_mul(right.into())),
        _ => left.checked_mul(right),
    }
}
