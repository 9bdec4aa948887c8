//! [`KeyFilter`] tells quickly whether a value can be among many, such as the keys of a join or those of a long `IN` list.
//!
//! It is a bitmap over integers. If their range is small, each has its own bit, and the answer is exact. Otherwise the bit
//! follows from a hash, and about one in 32 other values passes too.

use crate::column_cache::key::Key;

const BITS_PER_KEY: usize = 32;
/// A bitmap of up to this size stays in the processor's cache, and takes little time to clear.
const EXACT_BITS_MIN: u64 = 1 << 23;
/// 2^64 divided by the golden ratio. The high bits of its products spread consecutive numbers evenly (Fibonacci hashing).
const HASH_FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;

#[derive(Debug)]
pub(crate) struct KeyFilter {
    /// The last word is 0, and stands for all values outside the range.
    words: Vec<u64>,
    /// The bit of a value is `(value - min) * factor >> shift`.
    min: i64,
    factor: u64,
    shift: u32,
}

impl KeyFilter {
    pub fn new(numbers: &[i64]) -> Self {
        let min = numbers.iter().copied().min().unwrap_or(0);
        let width = numbers.iter().copied().max().unwrap_or(0).abs_diff(min);
        let hashed_bits = (numbers.len().max(2) * BITS_PER_KEY).next_power_of_two() as u64;
        let exact_bits_max = (8 * hashed_bits).max(EXACT_BITS_MIN.min(256 * hashed_bits));

        let mut filter = match width < exact_bits_max {
            true => Self { words: vec![0; width as usize / 64 + 2], min, factor: 1, shift: 0 },
            false => {
                let words = vec![0; hashed_bits as usize / 64 + 1];
                Self { words, min, factor: HASH_FACTOR, shift: u64::BITS - hashed_bits.ilog2() }
            }
        };
        for number in numbers {
            let bit = filter.bit_of(*number);
            filter.words[bit / 64] |= 1 << (bit % 64);
        }
        filter
    }

    #[inline(always)]
    pub fn may_contain(&self, number: i64) -> bool {
        let bit = self.bit_of(number);
        self.words[(bit / 64).min(self.words.len() - 1)] >> (bit % 64) & 1 != 0
    }

    #[inline(always)]
    fn bit_of(&self, number: i64) -> usize {
        ((number.wrapping_sub(self.min) as u64).wrapping_mul(self.factor) >> self.shift) as usize
    }
}

/// The number under which a filter has this key.
pub(crate) fn number_of(key: &Key<'_>) -> i64 {
    if let Key::Number(number) = key { folded(*number) } else { key.hash() as i64 }
}

/// It keeps a number that fits in 64 bits.
#[inline(always)]
pub(crate) fn folded(number: i128) -> i64 {
    let low = number as i64;
    low ^ (number >> 64) as i64 ^ low >> 63
}
