//! The distances of pgvector between *points*, which are its vectors as floats.
//!
//! Views store distances, so each must have the same bits on every processor. Its terms are therefore added in their order,
//! with single precision. One such sum cannot use vector instructions, so [`Metric::distances`] computes eight at a time.

use daybook_text::{SqlError, sqlstate};
use multiversion::multiversion;

use crate::Result;

/// The floats in one vector register of AVX2.
const LANES: usize = 8;

type Float = [u8; 4];

/// The bytes of the elements of a vector, followed by the sum of their squares. This form is never stored.
#[derive(Clone, Copy)]
pub struct Point<'a> {
    elements: &'a [Float],
    squares: f32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    L1,
    L2,
    /// One minus the cosine of the angle. It is NaN if a point has only zeros.
    Cosine,
    Product,
    NegativeProduct,
}

impl<'a> Point<'a> {
    /// Appends the bytes that [`Self::of_bytes`] reads.
    pub fn write(elements: &[f32], out: &mut Vec<u8>) {
        let squares = elements.iter().fold(0.0_f32, |sum, element| sum + element * element);
        out.extend(elements.iter().flat_map(|element| element.to_le_bytes()));
        out.extend(squares.to_le_bytes());
    }

    /// No bytes give a point without dimensions.
    #[inline]
    pub fn of_bytes(bytes: &'a [u8]) -> Self {
        let (squares, elements) = bytes.as_chunks().0.split_last().unwrap_or((&[0; 4], &[]));
        Self { elements, squares: f32::from_le_bytes(*squares) }
    }

    pub fn dimensions(self) -> usize {
        self.elements.len()
    }

    /// Loads the elements into the cache of the processor.
    #[inline]
    pub(crate) fn touch(self) {
        const CACHE_LINE_BYTES: usize = 64;
        let bytes = self.elements.as_flattened().iter().step_by(CACHE_LINE_BYTES);
        std::hint::black_box(bytes.fold(0, |all, byte| all | byte));
    }

    fn check(self, other: Self) -> Result<()> {
        if self.dimensions() == other.dimensions() {
            return Ok(());
        }
        let message = format!("different vector dimensions {} and {}", self.dimensions(), other.dimensions());
        Err(SqlError::new(sqlstate::DATA_EXCEPTION, message))
    }
}

/// Calls a function for sums with the term of a metric, which is then inlined.
macro_rules! with_term {
    ($metric:expr, $sum:ident($($argument:expr),*)) => {
        match $metric {
            Metric::L1 => $sum($($argument),*, |own: f32, other: f32| (own - other).abs()),
            Metric::L2 => $sum($($argument),*, |own: f32, other: f32| (own - other) * (own - other)),
            _ => $sum($($argument),*, |own: f32, other: f32| own * other),
        }
    };
}

impl Metric {
    pub fn distance(self, one: Point<'_>, other: Point<'_>) -> Result<f64> {
        one.check(other)?;
        let [sum] = with_term!(self, ordered_sums([one.elements], other.elements));
        Ok(self.of_sum(sum, one, other))
    }

    /// The distance of each of the `points` from `other`.
    pub fn distances(self, points: &[Point<'_>], other: Point<'_>) -> Result<Vec<f64>> {
        points.iter().try_for_each(|point| point.check(other))?;
        let mut distances = Vec::with_capacity(points.len());
        for group in points.chunks(LANES) {
            let rows: [_; LANES] = std::array::from_fn(|at| group[at.min(group.len() - 1)].elements);
            let sums = with_term!(self, ordered_sums(rows, other.elements));
            distances.extend(group.iter().zip(sums).map(|(point, sum)| self.of_sum(sum, *point, other)));
        }
        Ok(distances)
    }

    /// Like [`Self::distance`] except in the last digits, and several times as fast. The dimensions must be equal.
    pub(crate) fn estimate(self, one: Point<'_>, other: Point<'_>) -> f32 {
        self.of_sum(with_term!(self, unordered_sum(one.elements, other.elements)), one, other) as f32
    }

    #[inline]
    fn of_sum(self, sum: f32, one: Point<'_>, other: Point<'_>) -> f64 {
        let sum = f64::from(sum);
        let distance = match self {
            Self::L1 | Self::Product => sum,
            Self::L2 => sum.sqrt(),
            Self::Cosine => 1.0 - (sum / (f64::from(one.squares) * f64::from(other.squares)).sqrt()).clamp(-1.0, 1.0),
            Self::NegativeProduct => -sum,
        };
        // A NaN can have a sign, with which Arrow would sort it before all numbers.
        if distance.is_nan() { f64::NAN } else { distance }
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn ordered_sums<const N: usize, F: Fn(f32, f32) -> f32>(rows: [&[Float]; N], other: &[Float], term: F) -> [f32; N] {
    let (blocks, rest) = other.as_chunks::<LANES>();
    let row_blocks = rows.map(|row| &row.as_chunks::<LANES>().0[..blocks.len()]);

    let mut sums = [0.0; N];
    for (at, block) in blocks.iter().enumerate() {
        let mut terms = [[0.0; LANES]; N];
        for (terms, row) in terms.iter_mut().zip(row_blocks) {
            for lane in 0..LANES {
                terms[lane] = term(f32::from_le_bytes(row[at][lane]), f32::from_le_bytes(block[lane]));
            }
        }
        for lane in 0..LANES {
            for (sum, terms) in sums.iter_mut().zip(&terms) {
                *sum += terms[lane];
            }
        }
    }

    for (sum, row) in sums.iter_mut().zip(rows) {
        for (own, other) in row[blocks.len() * LANES..].iter().zip(rest) {
            *sum += term(f32::from_le_bytes(*own), f32::from_le_bytes(*other));
        }
    }
    sums
}

#[multiversion(targets("x86_64+avx2"))]
fn unordered_sum<F: Fn(f32, f32) -> f32>(one: &[Float], other: &[Float], term: F) -> f32 {
    const WIDTH: usize = 4 * LANES;
    let term = |own: &Float, other: &Float| term(f32::from_le_bytes(*own), f32::from_le_bytes(*other));
    let (own_blocks, own_rest) = one.as_chunks::<WIDTH>();
    let (blocks, rest) = other.as_chunks::<WIDTH>();

    let mut sums = [0.0; WIDTH];
    for (own, other) in own_blocks.iter().zip(blocks) {
        for lane in 0..WIDTH {
            sums[lane] += term(&own[lane], &other[lane]);
        }
    }
    let lanes = (0..LANES).map(|at| (sums[at] + sums[at + LANES]) + (sums[at + 2 * LANES] + sums[at + 3 * LANES]));
    lanes.chain(own_rest.iter().zip(rest).map(|(own, other)| term(own, other))).sum()
}
