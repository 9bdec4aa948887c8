//! Square roots, logarithms, exponentials and powers of `numeric` values, for SQL's `sqrt`, `ln`, `log`, `exp` and
//! `power`.
//!
//! A result can need far more digits than a float has, and must have as many decimal places as in PostgreSQL. So series
//! are summed with big integers in fixed point, with additional digits, and the result is rounded once.
//!
//! This file extends `Numeric` (`numeric.rs`). `Finite(digits, scale)` is the number `digits / 10^scale`. `unit(n)` is
//! `10^n`, and `shifted(digits, n, rounding)` multiplies by it. `exponent()` is the power of ten of the first digit,
//! and `first_group()` is the same in base 10,000, which PostgreSQL uses. `inexact_scale(e, operands)` chooses the
//! decimal places for a result of about `10^e`: enough for 16 significant digits, and at least those of each operand,
//! up to a limit.

use std::f64::consts::{LN_10, LOG10_E};

use num_bigint::BigInt;

use super::Numeric::{self, Finite, Infinite, NaN};
use super::Rounding::{Nearest, TowardZero};
use super::{INEXACT_SCALE_MAX, NumericError, Result, inexact_scale, shifted, unit};

/// These absorb the rounding errors of a series and of the steps that reduce its argument.
const GUARD_DIGITS: i32 = 30;
/// Limits the time for one series.
const SERIES_DIGITS_MAX: i32 = 4000;
/// An integer power with up to this many bits is computed exactly.
const EXACT_BITS_MAX: u64 = 100_000;
/// PostgreSQL's limit on the argument of `exp`.
const EXP_MAX: f64 = 6000.0;
/// How often an argument is halved, or its root taken, so that its series converges quickly.
const HALVINGS: u32 = 24;
const ROOTS: u32 = 5;

impl Numeric {
    pub fn sqrt(&self) -> Result {
        self.sqrt_to(inexact_scale(2 * self.first_group().0 + 1, &[self]))
    }

    /// The square root with `decimal_places` digits after the point.
    pub fn sqrt_to(&self, decimal_places: i32) -> Result {
        match self {
            _ if self.sign() < 0 => Err(NumericError::Power("cannot take square root of a negative number")),
            Finite(digits, scale) => {
                Ok(Finite(shifted(digits, 2 * decimal_places + 2 - scale, TowardZero).sqrt(), decimal_places + 1)
                    .round(decimal_places, Nearest))
            }
            _ => Ok(self.clone()),
        }
    }

    pub fn exp(&self) -> Result {
        if self.scale().is_some() && self.to_f64() >= EXP_MAX {
            return Err(NumericError::Overflow);
        }
        self.exp_to(inexact_scale((self.to_f64() * LOG10_E) as i32, &[self]))
    }

    pub fn ln(&self) -> Result {
        let decimal_places = inexact_scale(self.ln_exponent(), &[self]);
        Ok(self.precise_ln(decimal_places)?.round(decimal_places, Nearest))
    }

    pub fn log(&self, base: &Self) -> Result {
        if *self == NaN || *base == NaN {
            return Ok(NaN);
        }
        let decimal_places = inexact_scale(self.ln_exponent() - base.ln_exponent(), &[self, base]);
        let precise = decimal_places + 2 * (-base.ln_exponent()).max(0);
        match (self.precise_ln(precise)?, base.precise_ln(precise)?) {
            (Infinite(_), Finite(..)) => Ok(Infinite(1)),
            (above, below) => above.quotient(&below, decimal_places, Nearest),
        }
    }

    pub fn power(&self, exponent: &Self) -> Result {
        let is_whole = exponent.trimmed().scale().is_none_or(|scale| scale == 0);
        if self.sign() == 0 && exponent.sign() < 0 {
            return Err(NumericError::Power("zero raised to a negative power is undefined"));
        }
        if self.sign() < 0 {
            if !is_whole {
                return Err(NumericError::Power(
                    "a negative number raised to a non-integer power yields a complex result",
                ));
            }
            let rest = exponent.remainder(&Self::new(2, 0))?;
            let power = if *exponent == NaN { NaN } else { self.negated().power(exponent)? };
            return Ok(if rest != NaN && rest.sign() != 0 { power.negated() } else { power });
        }
        let (Finite(digits, scale), Finite(..)) = (self, exponent) else { return Ok(self.special_power(exponent)) };
        let small = exponent.unscaled(0).and_then(|whole| i32::try_from(whole).ok()).filter(|_| is_whole);
        let decimal_places = inexact_scale(0, &[self]);
        if let Some(times) = small.map(i32::unsigned_abs)
            && (digits.bits() + 4 * *scale as u64) * u64::from(times) <= EXACT_BITS_MAX
        {
            let power = Finite(digits.pow(times), scale * times as i32);
            return if exponent.sign() < 0 {
                Self::new(1, 0).quotient(&power, decimal_places, Nearest)
            } else {
                Ok(power.round(decimal_places, Nearest))
            };
        }
        if self.sign() == 0 {
            return Ok(Self::new(0, inexact_scale(0, &[])));
        }
        let logarithm =
            |decimal_places: i32| Ok(self.precise_ln(decimal_places + exponent.exponent().max(0))?.times(exponent));
        // The size is estimated from eight digits, as in PostgreSQL. This matters if the result is a power of ten.
        let rough = (8 - self.ln_exponent()).max(0);
        let rough = self.precise_ln(rough)?.round(rough, Nearest).times(exponent).round(rough, Nearest).to_f64();
        if small.is_none() && rough >= EXP_MAX {
            return Err(NumericError::Overflow);
        }
        let size = ((rough * LOG10_E) as i32).clamp(-INEXACT_SCALE_MAX, SERIES_DIGITS_MAX);
        let decimal_places = if small.is_some() { decimal_places } else { inexact_scale(size, &[self, exponent]) };
        logarithm(decimal_places + size.max(0)).and_then(|logarithm: Self| logarithm.exp_to(decimal_places))
    }

    /// For a base that is not negative, if it or the exponent is not finite.
    fn special_power(&self, exponent: &Self) -> Self {
        let one = Self::new(1, 0);
        match self.compare(&one) as i32 * exponent.sign() {
            0 => one,
            _ if *self == NaN || *exponent == NaN => NaN,
            1 => Infinite(1),
            _ => Self::new(0, 0),
        }
    }

    /// PostgreSQL's estimate of the power of ten of the natural logarithm.
    fn ln_exponent(&self) -> i32 {
        let (Finite(digits, scale), 1) = (self, self.sign()) else { return 0 };
        let distance = self.minus(&Self::new(1, 0));
        if distance.abs().compare(&Self::new(1, 1)).is_le() {
            return distance.exponent();
        }
        let mantissa = Finite(digits.clone(), scale + self.exponent()).to_f64();
        (mantissa.ln() + f64::from(self.exponent()) * LN_10).abs().log10() as i32
    }

    /// Correct to more than `decimal_places` digits after the point, and not rounded.
    fn precise_ln(&self, decimal_places: i32) -> Result {
        if self.sign() <= 0 {
            return Err(NumericError::Logarithm);
        }
        let Finite(digits, scale) = self else { return Ok(self.clone()) };
        let decimal_places = guarded(decimal_places)?;
        let one = unit(decimal_places);
        let mut logarithm = ln_series(shifted(digits, decimal_places - scale - self.exponent(), Nearest), &one);
        if self.exponent() != 0 {
            logarithm += ln_series(&one * 10, &one) * self.exponent();
        }
        Ok(Finite(logarithm, decimal_places))
    }

    fn exp_to(&self, decimal_places: i32) -> Result {
        let (digits, scale) = match self {
            Finite(..) if self.to_f64() <= -EXP_MAX => return Ok(Self::new(0, decimal_places)),
            Finite(digits, scale) => (digits, scale),
            Infinite(..0) => return Ok(Self::new(0, 0)),
            _ => return Ok(self.clone()),
        };
        let precise = guarded(decimal_places.saturating_add((self.to_f64().max(0.0) * LOG10_E) as i32))?;
        let one = unit(precise);
        // The Taylor series is summed for `x / 2^HALVINGS`, and the sum is then squared that many times.
        let reduced = shifted(digits, precise - scale, Nearest) >> HALVINGS;
        let mut sum = BigInt::ZERO;
        let mut term = one.clone();
        let mut index = 0_u32;
        while term != BigInt::ZERO {
            sum += &term;
            index += 1;
            term = term * &reduced / &one / index;
        }
        Ok(Finite((0..HALVINGS).fold(sum, |root, _| &root * &root / &one), precise).round(decimal_places, Nearest))
    }
}

fn guarded(decimal_places: i32) -> Result<i32> {
    if decimal_places > SERIES_DIGITS_MAX { Err(NumericError::Overflow) } else { Ok(decimal_places + GUARD_DIGITS) }
}

/// The logarithm of a number from 1 to 10, in units of `1 / one`: ln x = 2 atanh((x - 1) / (x + 1)).
fn ln_series(number: BigInt, one: &BigInt) -> BigInt {
    let root = (0..ROOTS).fold(number, |number, _| (number * one).sqrt());
    let mut power = (&root - one) * one / (&root + one);
    let square = &power * &power / one;
    let mut sum = BigInt::ZERO;
    let mut index = 1_u32;
    while power != BigInt::ZERO {
        sum += &power / index;
        power = power * &square / one;
        index += 2;
    }
    sum << (ROOTS + 1)
}
