//! [`NumericSum`], an exact sum of `numeric` values from which values can also be removed. Materialized views and
//! moving window frames need that.
//!
//! The sum must have the largest scale among the remaining values: 1.5 + 2.25 is 3.75, and removing 2.25 must give 1.5,
//! not 1.50. So it keeps one total and one count for each scale.

use arrow::array::{Array, BinaryViewArray};
use num_bigint::BigInt;

use super::{Numeric, Result, SmallNumeric};

/// The classes of the values that have no scale.
const NOT_A_NUMBER: i32 = -2;
const INFINITY: i32 = -1;
const MINUS_INFINITY: i32 = -3;

/// An exact sum from which values can also be removed. The default is the sum of no values.
#[derive(Clone, Debug, Default)]
pub struct NumericSum(Vec<Part>);

#[derive(Clone, Debug)]
struct Part {
    /// A scale, or one of the constants above.
    class: i32,
    count: i64,
    total: BigInt,
}

impl NumericSum {
    /// Adds `value` `weight` times. A negative weight removes it.
    pub fn add(&mut self, value: &Numeric, weight: i64) {
        match value {
            Numeric::Finite(digits, scale) if weight == 1 => self.change(*scale, 1, digits),
            Numeric::Finite(digits, scale) => self.change(*scale, weight, &(digits * weight)),
            Numeric::Infinite(sign) => {
                self.change(if *sign < 0 { MINUS_INFINITY } else { INFINITY }, weight, &BigInt::ZERO)
            }
            Numeric::NaN => self.change(NOT_A_NUMBER, weight, &BigInt::ZERO),
        }
    }

    /// Like [`Self::add`], for the results of [`Numeric::encode`]. Fails if one of them is malformed.
    pub fn add_encoded<'a>(&mut self, values: impl Iterator<Item = &'a [u8]>, weight: i64) -> Result<()> {
        // The total and the count of the small values, for each scale.
        let mut totals: Vec<(SmallNumeric, i64)> = Vec::new();
        for bytes in values {
            let Some(value) = SmallNumeric::decode(bytes) else {
                self.add(&Numeric::decode(bytes)?, weight);
                continue;
            };
            match totals.iter_mut().find(|(total, _)| total.scale == value.scale) {
                Some((total, count)) if let Some(sum) = total.plus(value) => {
                    *total = sum;
                    *count += 1;
                }
                Some(_) => self.add(&value.into(), weight),
                None => totals.push((value, 1)),
            }
        }

        for (total, count) in totals {
            self.change(total.scale, count * weight, &(BigInt::from(total.digits) * weight));
        }
        Ok(())
    }

    /// Adds the values of a column of the type [`super::PACKED_NUMERIC`].
    pub fn add_packed(&mut self, values: &BinaryViewArray) -> Result<()> {
        // The total and the count for each scale. A batch has too few rows for a total to overflow.
        let mut totals = [(0_i128, 0_i64); 128];
        let mut others = Vec::new();
        let mut add = |start: usize, end: usize| {
            let mut rest = &values.views()[start..end];
            while !rest.is_empty() {
                let length = match SmallNumeric::sum_of_run(rest) {
                    Some((SmallNumeric { digits, scale }, length)) => {
                        let (total, count) = &mut totals[scale as usize];
                        *total = total.wrapping_add(digits);
                        *count += length as i64;
                        length
                    }
                    None => {
                        others.push(end - rest.len());
                        1
                    }
                };
                rest = &rest[length..];
            }
        };
        match values.nulls() {
            Some(nulls) => nulls.valid_slices().for_each(|(start, end)| add(start, end)),
            None => add(0, values.len()),
        }

        for (scale, (total, count)) in (0..).zip(totals).filter(|(_, (_, count))| *count > 0) {
            self.change(scale, count, &total.into());
        }
        self.add_encoded(others.into_iter().map(|row| values.value(row)), 1)
    }

    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|part| self.change(part.class, part.count, &part.total));
    }

    fn change(&mut self, class: i32, count: i64, total: &BigInt) {
        match self.0.iter_mut().find(|part| part.class == class) {
            Some(part) => {
                part.count += count;
                part.total += total;
            }
            None => self.0.push(Part { class, count, total: total.clone() }),
        }
        self.0.retain(|part| part.count != 0 || part.total != BigInt::ZERO);
    }

    /// The current sum. `None` if there are no values.
    pub fn value(&self) -> Option<Numeric> {
        let totals = self.0.iter().map(|part| match part.class {
            NOT_A_NUMBER => Numeric::NaN,
            INFINITY => Numeric::Infinite(1),
            MINUS_INFINITY => Numeric::Infinite(-1),
            scale => Numeric::Finite(part.total.clone(), scale),
        });
        totals.reduce(|sum, total| sum.plus(&total))
    }

    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|part| size_of::<Part>() + part.total.bits() as usize / 8).sum()
    }

    /// Appends the number of parts, and for each its class, count, length and total, all little-endian.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend((self.0.len() as u16).to_le_bytes());
        for part in &self.0 {
            let total = part.total.to_signed_bytes_le();
            out.extend((part.class as i16).to_le_bytes());
            out.extend(part.count.to_le_bytes());
            out.extend((total.len() as u32).to_le_bytes());
            out.extend(total);
        }
    }

    /// Takes the result of [`Self::encode`] from the start of `bytes`. `None` if it is malformed.
    pub fn decode(bytes: &mut &[u8]) -> Option<Self> {
        fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.try_into().ok()
        }
        let parts = (0..u16::from_le_bytes(take(bytes)?)).map(|_| {
            let class = i16::from_le_bytes(take(bytes)?).into();
            let count = i64::from_le_bytes(take(bytes)?);
            let length = u32::from_le_bytes(take(bytes)?) as usize;
            let total = BigInt::from_signed_bytes_le(bytes.split_off(..length)?);
            (class >= MINUS_INFINITY).then_some(Part { class, count, total })
        });
        parts.collect::<Option<_>>().map(Self)
    }
}
