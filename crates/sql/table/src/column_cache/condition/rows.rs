//! Selects the rows of a *chunk* (one file of the column cache) that can satisfy the conditions of a scan. The scan
//! then reads the other columns only for these rows. The result is one bit for each row, and three tests narrow it, the
//! cheapest first:
//!
//! 1. If a column is ordered, the minimum and maximum of each block of rows exclude blocks without any read.
//! 2. A condition on a text column with few values, such as `name = 'purchase'`, is tested once for each value of its
//!    dictionary.
//! 3. The most selective of the other conditions is tested for each remaining row, if it is expected to match at most 1
//!    % of the rows.
//!
//! The selection can include rows that do not match, because the plan still applies its filters.
//!
//! This file extends `Ranges` (`condition.rs`), the condition that one `column` has a value in one of its sorted
//! `ranges`, or is NULL if `includes_null` is set. The limits are *keys*: values in a form that sorts as SQL does. A
//! *point* is a range with one value. `is_rare` says that few rows are known to match. `required_ranges` are those that
//! every matching row must satisfy, and `overlapping` omits the ranges outside the minimum and maximum of a chunk.
//! These statistics are in the chunk's *summary*, which is in memory.

use datafusion::arrow::array::{Array, ArrowPrimitiveType, AsArray, BooleanBufferBuilder};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::{DataType, Int32Type, Int64Type};

use super::{Condition, KeyRange, Ranges, is_point};
use crate::column_cache::key::{Key, for_each_key};
use crate::column_cache::pages::ROWS_PER_SELECTED_MIN;
use crate::column_cache::summary::ColumnSummary;
use crate::column_cache::{CacheError, Chunk};

/// Testing each row decodes one column twice. That saves time only if few rows remain.
const SELECTED_SHARE_MAX: f64 = 0.01;
/// The dictionary is tested again for each batch, so it must be much shorter than one.
const DICTIONARY_VALUES_MAX: usize = 512;
/// With this many bits for each value, a [`PointFilter`] passes less than 1 % of the other values.
const FILTER_BITS_PER_POINT: usize = 128;
/// 2^64 divided by the golden ratio. The high bits of its products spread consecutive numbers evenly (Fibonacci hashing).
const HASH_FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;

/// Spares most rows the search in a long list of values.
struct PointFilter {
    words: Vec<u64>,
    /// Reduces a hash to the position of a bit.
    shift: u32,
}

/// A bit for each row of the chunk that is set if the row can satisfy all `conditions`. `None` if that omits too few rows.
pub(crate) fn select(conditions: &[&Condition], chunk: &Chunk) -> Result<Option<BooleanBuffer>, CacheError> {
    let required = Vec::from_iter(conditions.iter().flat_map(|condition| condition.required_ranges()));
    let mut rows = required.iter().filter_map(|ranges| ranges.in_blocks(chunk)).reduce(|left, right| &left & &right);

    let mut untested = Vec::new();
    for ranges in required {
        match ranges.test_dictionary(chunk, rows.as_ref())? {
            // Skipping rows is faster than decoding them only if few remain. A result that keeps more is not used.
            Some(passing) if passing.count_set_bits() * ROWS_PER_SELECTED_MIN <= passing.len() => {
                rows = Some(among(rows, passing));
            }
            Some(_) => {}
            None => untested.push(ranges),
        }
    }

    // Small chunks occur in tests, which must cover this path too.
    let share_max = SELECTED_SHARE_MAX.max(2.0 / chunk.rows() as f64);
    let shares = untested.iter().map(|ranges| (ranges, ranges.share(&chunk.summary().columns[ranges.column])));
    match shares.min_by(|left, right| left.1.total_cmp(&right.1)) {
        Some((ranges, share)) if share <= share_max => ranges.test_rows(chunk, rows).map(Some),
        _ => Ok(rows),
    }
}

/// Keeps those of `rows`, or of all rows, that pass. `passing` has one bit for each of them.
fn among(rows: Option<BooleanBuffer>, passing: BooleanBuffer) -> BooleanBuffer {
    let Some(rows) = rows else { return passing };
    assert_eq!(rows.count_set_bits(), passing.len(), "each selected row has been tested");

    let mut selected = BooleanBufferBuilder::new(rows.len());
    let mut tested = 0;
    for (start, end) in rows.set_slices() {
        selected.append_n(start - selected.len(), false);
        selected.append_buffer(&passing.slice(tested, end - start));
        tested += end - start;
    }
    selected.append_n(rows.len() - selected.len(), false);
    selected.finish()
}

impl Ranges {
    /// The rows of the blocks whose limits overlap a range. `None` if the column has no such limits.
    fn in_blocks(&self, chunk: &Chunk) -> Option<BooleanBuffer> {
        let summary = chunk.summary();
        let column = &summary.columns[self.column];
        if column.blocks.is_empty() || self.includes_null && column.nulls > 0 {
            return None;
        }

        let mut rows = BooleanBufferBuilder::new(summary.rows);
        for (min, max) in &column.blocks {
            let overlaps = !self.between(&Key::Number((*min).into()), &Key::Number((*max).into())).is_empty();
            rows.append_n(summary.block_rows.min(summary.rows - rows.len()), overlaps);
        }
        Some(rows.finish())
    }

    /// The estimated share of the rows that are in the ranges.
    fn share(&self, column: &ColumnSummary) -> f64 {
        let of_range = |range: &KeyRange| match &column.range {
            _ if self.is_rare => 0.0,
            _ if is_point(range) => 1.0 / column.distinct.max(1) as f64,
            Some((min @ Key::Number(first), max @ Key::Number(last))) => match (min.max(&range.0), max.min(&range.1)) {
                (Key::Number(from), Key::Number(to)) => {
                    (to.abs_diff(*from) as f64 + 1.0) / (last.abs_diff(*first) as f64 + 1.0)
                }
                _ => 1.0,
            },
            _ => 1.0,
        };
        self.overlapping(column).iter().map(of_range).sum()
    }

    /// Those of `rows`, or of all rows, whose value is in a range.
    fn test_rows(&self, chunk: &Chunk, rows: Option<BooleanBuffer>) -> Result<BooleanBuffer, CacheError> {
        let ranges = self.overlapping(&chunk.summary().columns[self.column]);
        let filter = PointFilter::of(ranges);
        let passes = |key: Key<'_>| match (ranges, &filter) {
            _ if matches!(key, Key::NaN) => true,
            ([(from, to)], _) => *from <= key && key <= *to,
            (_, Some(filter)) if !filter.may_contain(hash_of(&key)) => false,
            _ => contains(ranges, &key),
        };

        let mut passing = BooleanBufferBuilder::new(chunk.rows());
        for batch in chunk.read_rows(&[self.column], rows.clone())? {
            let batch = batch?;
            let values = batch.column(0).as_ref();
            match (values.data_type(), filter.as_ref().filter(|_| !self.includes_null)) {
                (DataType::Int32, Some(filter)) => passing.append_buffer(&filter.find::<Int32Type>(values, ranges)),
                (DataType::Int64, Some(filter)) => passing.append_buffer(&filter.find::<Int64Type>(values, ranges)),
                _ => {
                    let test = |key: Option<Key<'_>>| passing.append(key.map_or(self.includes_null, passes));
                    let has_keys = for_each_key(values, test);
                    assert!(has_keys, "ranges are made only for columns with keys");
                }
            }
        }
        Ok(among(rows, passing.finish()))
    }

    /// For each of `rows`, or of all rows, whether its value is in a range. `None` unless the column has only a few texts.
    fn test_dictionary(
        &self,
        chunk: &Chunk,
        rows: Option<&BooleanBuffer>,
    ) -> Result<Option<BooleanBuffer>, CacheError> {
        let column = &chunk.summary().columns[self.column];
        let has_rows = rows.is_none_or(|rows| rows.count_set_bits() > 0);
        let has_few_values = (2..=DICTIONARY_VALUES_MAX).contains(&column.distinct);
        if !has_rows || !has_few_values || self.includes_null || self.share(column) > 0.5 {
            return Ok(None);
        }
        let Some(batches) = chunk.read_as_dictionary(self.column, rows.cloned())? else { return Ok(None) };

        let mut passing = BooleanBufferBuilder::new(chunk.rows());
        for batch in batches {
            let batch = batch?;
            let texts = batch.column(0).as_dictionary::<Int32Type>();
            let mut is_wanted = Vec::new();
            for_each_key(texts.values().as_ref(), |key| {
                is_wanted.push(key.is_some_and(|key| contains(&self.ranges, &key)))
            });

            let positions = texts.keys().values();
            let passes =
                BooleanBuffer::collect_bool(texts.len(), |row| is_wanted.get(positions[row] as usize) == Some(&true));
            passing.append_buffer(&texts.nulls().map_or_else(|| passes.clone(), |known| &passes & known.inner()));
        }
        Ok(Some(passing.finish()))
    }
}

fn contains(ranges: &[KeyRange], key: &Key<'_>) -> bool {
    ranges.get(ranges.partition_point(|(_, to)| to < key)).is_some_and(|(from, _)| from <= key)
}

impl PointFilter {
    /// `None` unless all ranges are single values.
    fn of(ranges: &[KeyRange]) -> Option<Self> {
        if !ranges.iter().all(is_point) {
            return None;
        }

        let bits = (ranges.len().max(1) * FILTER_BITS_PER_POINT).next_power_of_two();
        let mut filter = Self { words: vec![0; bits / 64], shift: u64::BITS - bits.ilog2() };
        for (key, _) in ranges {
            let bit = hash_of(key) >> filter.shift;
            filter.words[bit as usize / 64] |= 1 << (bit % 64);
        }
        Some(filter)
    }

    /// For each integer in `values`, whether it is one of the `points` from which the filter was made. Most keys of joins are
    /// integers, and this loop is several times as fast as one that makes a [`Key`] for each row.
    fn find<T: ArrowPrimitiveType<Native: Into<i128>>>(
        &self,
        values: &dyn Array,
        points: &[KeyRange],
    ) -> BooleanBuffer {
        let numbers: &[T::Native] = values.as_primitive::<T>().values();
        let mut found = BooleanBufferBuilder::new(numbers.len());
        found.append_n(numbers.len(), false);
        for (row, number) in numbers.iter().enumerate() {
            let number: i128 = (*number).into();
            if self.may_contain(hash_of_number(number))
                && values.is_valid(row)
                && contains(points, &Key::Number(number))
            {
                found.set_bit(row, true);
            }
        }
        found.finish()
    }

    #[inline]
    fn may_contain(&self, hash: u64) -> bool {
        let bit = hash >> self.shift;
        self.words[bit as usize / 64] & (1 << (bit % 64)) != 0
    }
}

/// The hash for a [`PointFilter`]. For a number, it is cheaper than the one in the stored Bloom filters.
fn hash_of(key: &Key<'_>) -> u64 {
    if let Key::Number(number) = key { hash_of_number(*number) } else { key.hash() }
}

#[inline]
fn hash_of_number(number: i128) -> u64 {
    (number as u64).wrapping_mul(HASH_FACTOR)
}
