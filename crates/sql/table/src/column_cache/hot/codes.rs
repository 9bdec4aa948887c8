//! [`Codes`], one unsigned integer for each row in as few bytes as they need, and the loops that test them.
//!
//! The loops handle 64 rows at a time, which is one word of a [`RowMask`]. They skip the rows that an earlier test has
//! excluded. The comparison with a range is compiled for several sets of vector instructions, and the processor decides.

use datafusion::arrow::buffer::{BooleanBuffer, Buffer};
use multiversion::multiversion;

use super::BatchRows;

const WORD_ROWS: usize = u64::BITS as usize;
/// Multiplying eight bytes that are 0 or 1 by this collects them as bits in the highest byte.
const COLLECTING_FACTOR: u64 = 0x0102_0408_1020_4080;

/// They are padded to a multiple of 64 rows.
pub(crate) enum Codes {
    U8(Vec<u8>),
    U16(Vec<u16>),
    U32(Vec<u32>),
    U64(Vec<u64>),
}

/// One bit for each row of a chunk, which is set while the row can be needed.
#[derive(Clone)]
pub(crate) struct RowMask {
    words: Vec<u64>,
    rows: usize,
}

macro_rules! each_width {
    ($codes:expr, $own:ident => $body:expr) => {
        match $codes {
            Codes::U8($own) => $body,
            Codes::U16($own) => $body,
            Codes::U32($own) => $body,
            Codes::U64($own) => $body,
        }
    };
}

trait Code: Copy + Ord + Default + Into<u64> {
    const MAX: u64;

    fn truncated(code: u64) -> Self;
}

macro_rules! code {
    ($($type:ty),*) => {
        $(impl Code for $type {
            const MAX: u64 = <$type>::MAX as u64;

            #[inline]
            fn truncated(code: u64) -> Self {
                code as Self
            }
        })*
    };
}

code!(u8, u16, u32, u64);

impl Codes {
    /// No code is above `max`, except in rows that are NULL.
    pub fn new<I: Iterator<Item = u64>>(max: u64, rows: usize, parts: impl Iterator<Item = I>) -> Self {
        fn collect<C: Code, I: Iterator<Item = u64>>(rows: usize, parts: impl Iterator<Item = I>) -> Vec<C> {
            let mut codes = Vec::with_capacity(rows.next_multiple_of(WORD_ROWS));
            parts.for_each(|part| codes.extend(part.map(C::truncated)));
            assert_eq!(codes.len(), rows, "each row has a code");
            codes.resize(rows.next_multiple_of(WORD_ROWS), C::default());
            codes
        }

        match max {
            ..=0xff => Self::U8(collect(rows, parts)),
            0x100..=0xffff => Self::U16(collect(rows, parts)),
            0x1_0000..=0xffff_ffff => Self::U32(collect(rows, parts)),
            _ => Self::U64(collect(rows, parts)),
        }
    }

    pub fn bytes(&self) -> usize {
        each_width!(self, codes => size_of_val(&codes[..]))
    }

    /// Converts the codes of some rows.
    #[inline]
    pub fn gather<T>(&self, rows: &BatchRows<'_>, convert: impl Fn(u64) -> T) -> Vec<T> {
        fn gather<C: Code, T>(codes: &[C], rows: &BatchRows<'_>, convert: impl Fn(u64) -> T) -> Vec<T> {
            match rows {
                BatchRows::Adjacent(rows) => codes[rows.clone()].iter().map(|code| convert((*code).into())).collect(),
                BatchRows::Listed(rows) => rows.iter().map(|row| convert(codes[*row as usize].into())).collect(),
            }
        }
        each_width!(self, codes => gather(codes, rows, convert))
    }

    /// Keeps the rows whose code is between `low` and `high`, including both.
    pub fn keep_between(&self, mask: &mut RowMask, low: u64, high: u64) {
        fn keep<C: Code>(words: &mut [u64], codes: &[C], low: u64, high: u64) {
            match low <= high.min(C::MAX) {
                true => keep_between(words, codes, C::truncated(low), C::truncated(high.min(C::MAX))),
                false => words.fill(0),
            }
        }
        each_width!(self, codes => keep(&mut mask.words, codes, low, high));
    }

    /// Keeps the rows whose code passes. The test also gets the meaningless codes of NULLs.
    #[inline]
    pub fn keep_where(&self, mask: &mut RowMask, passes: impl Fn(u64) -> bool) {
        fn keep<C: Code>(mask: &mut RowMask, codes: &[C], passes: impl Fn(u64) -> bool) {
            mask.keep_where(0, codes, |code| passes((*code).into()));
        }
        each_width!(self, codes => keep(mask, codes, passes));
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn keep_between<C: Code>(words: &mut [u64], codes: &[C], low: C, high: C) {
    for (word, codes) in words.iter_mut().zip(codes.as_chunks::<WORD_ROWS>().0) {
        if *word != 0 {
            *word &= passing_bits(codes, |code| (low <= *code) & (*code <= high));
        }
    }
}

/// It first writes one byte for each value, because the compiler does that with vector instructions.
#[inline(always)]
fn passing_bits<T>(values: &[T; WORD_ROWS], passes: impl Fn(&T) -> bool) -> u64 {
    let mut flags = [0_u8; WORD_ROWS];
    for (flag, value) in flags.iter_mut().zip(values) {
        *flag = u8::from(passes(value));
    }
    let bytes =
        flags.as_chunks::<8>().0.iter().map(|flags| u64::from_le_bytes(*flags).wrapping_mul(COLLECTING_FACTOR) >> 56);
    bytes.enumerate().fold(0, |word, (at, bits)| word | bits << (8 * at))
}

impl RowMask {
    pub fn all(rows: usize) -> Self {
        let mut words = vec![u64::MAX; rows / WORD_ROWS];
        words.extend((!rows.is_multiple_of(WORD_ROWS)).then(|| (1 << (rows % WORD_ROWS)) - 1));
        Self { words, rows }
    }

    pub fn none(rows: usize) -> Self {
        Self { words: vec![0; rows.div_ceil(WORD_ROWS)], rows }
    }

    #[inline]
    pub fn insert(&mut self, row: usize) {
        self.words[row / WORD_ROWS] |= 1 << (row % WORD_ROWS);
    }

    #[inline]
    pub fn contains(&self, row: usize) -> bool {
        self.words[row / WORD_ROWS] >> (row % WORD_ROWS) & 1 == 1
    }

    /// Keeps only the rows of `other`.
    pub fn intersect(&mut self, other: &Self) {
        self.words.iter_mut().zip(&other.words).for_each(|(word, other)| *word &= other);
    }

    pub fn count(&self) -> usize {
        self.words.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// The rows that are left. `None` means all.
    pub fn bits(&self) -> Option<BooleanBuffer> {
        (self.count() < self.rows).then(|| BooleanBuffer::new(Buffer::from_vec(self.words.clone()), 0, self.rows))
    }

    /// The share of the blocks of `block_rows` rows in which a row is left.
    pub fn block_share(&self, block_rows: usize) -> f32 {
        let blocks = self.words.chunks(block_rows.div_ceil(WORD_ROWS).max(1));
        let count = blocks.len().max(1);
        blocks.filter(|words| words.iter().any(|word| *word != 0)).count() as f32 / count as f32
    }

    pub fn keep(&mut self, rows: &BooleanBuffer) {
        assert_eq!(rows.len(), self.rows, "a selection has one bit for each row");
        self.words.iter_mut().zip(rows.bit_chunks().iter_padded()).for_each(|(word, other)| *word &= other);
    }

    pub fn clear(&mut self) {
        self.words.fill(0);
    }

    /// Adds the rows of `other`.
    pub fn add(&mut self, other: &Self) {
        self.words.iter_mut().zip(&other.words).for_each(|(word, other)| *word |= other);
    }

    /// Tests the rows from `first` on, which is a multiple of 64. There is one of `values` for each.
    #[inline]
    pub fn keep_where<T>(&mut self, first: usize, values: &[T], passes: impl Fn(&T) -> bool) {
        for (word, values) in self.words[first / WORD_ROWS..].iter_mut().zip(values.chunks(WORD_ROWS)) {
            match values.first_chunk() {
                Some(all) if word.count_ones() > u64::BITS / 2 => *word &= passing_bits(all, &passes),
                _ => {
                    let mut untested = *word;
                    while untested != 0 {
                        let row = untested.trailing_zeros();
                        *word &= !(u64::from(!passes(&values[row as usize])) << row);
                        untested &= untested - 1;
                    }
                }
            }
        }
    }
}
