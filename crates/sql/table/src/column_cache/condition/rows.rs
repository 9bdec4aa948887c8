//! Selects the rows of a *chunk* (one file of the column cache) that can satisfy the conditions of a scan. The scan
//! then reads the other columns only for these rows. The result is one bit for each row, and these tests narrow it, the
//! cheapest first:
//!
//! 1. If a column is ordered, the minimum and maximum of each block of rows exclude blocks without any read.
//! 2. Each condition on a hot column is tested there (`hot.rs`).
//! 3. A condition on a text column with few values, such as `name = 'purchase'`, is tested once for each value of its
//!    dictionary.
//! 4. The most selective of the other conditions is tested for each remaining row, if it is expected to match at most 1
//!    % of the rows.
//!
//! The selection can include rows that do not match, because the plan still applies its filters.
//!
//! This file extends `Ranges` (`condition.rs`), the condition that one `column` has a value in one of its sorted
//! `ranges`, or is NULL if `includes_null` is set. The limits are *keys*: values in a form that sorts as SQL does. A
//! *point* is a range with one value. `is_rare` says that few rows are known to match. `required` are the conditions that
//! every matching row must satisfy, and `overlapping` omits the ranges outside the minimum and maximum of a chunk.
//! These statistics are in the chunk's *summary*, which is in memory.

use datafusion::arrow::array::{Array, ArrowPrimitiveType, AsArray, BooleanBufferBuilder};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::{DataType, Int32Type, Int64Type};

use super::key_filter::{KeyFilter, number_of};
use super::{Condition, KeyRange, Ranges, contains, is_point};
use crate::column_cache::chunk::BATCH_ROWS;
use crate::column_cache::hot::RowMask;
use crate::column_cache::key::{Key, for_each_key};
use crate::column_cache::pages::ROWS_PER_SELECTED_MIN;
use crate::column_cache::summary::ColumnSummary;
use crate::column_cache::{CacheError, Chunk};

/// Testing each row decodes one column twice. That saves time only if few rows remain.
const SELECTED_SHARE_MAX: f64 = 0.01;
/// The dictionary is tested again for each batch, so it must be much shorter than one.
const DICTIONARY_VALUES_MAX: usize = 512;

/// A bit for each row of the chunk that is set if the row can satisfy all `conditions`. `None` if that omits too few rows.
pub(crate) fn select(conditions: &[&Condition], chunk: &Chunk) -> Result<Option<BooleanBuffer>, CacheError> {
    let mut required = Vec::from_iter(conditions.iter().flat_map(|condition| condition.required()));
    let mut mask = RowMask::all(chunk.rows());
    required.iter().filter_map(|condition| condition.ranges()?.in_blocks(chunk)).for_each(|rows| mask.keep(&rows));

    // A range is tested with vector instructions, so it costs less than the keys of a join, or alternatives.
    // An index comes first, because it needs no column and usually leaves few rows.
    required.sort_by_key(|condition| match condition {
        Condition::Terms(..) => 0,
        Condition::Within(ranges) => 1 + usize::from(ranges.join.is_some()),
        _ => 3,
    });
    let mut cold = Vec::new();
    for condition in required {
        if mask.count() > 0 && !condition.test_hot(chunk, &mut mask)? {
            cold.extend(condition.ranges());
        }
    }

    let mut rows = mask.bits();
    if mask.count() == 0 {
        return Ok(rows);
    }
    let mut untested = Vec::new();
    for ranges in cold {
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
        let filter = self.point_filter();
        let passes = |key: Key<'_>| match (ranges, filter) {
            _ if matches!(key, Key::NaN) => true,
            ([(from, to)], _) => *from <= key && key <= *to,
            (_, Some(filter)) if !filter.may_contain(number_of(&key)) => false,
            _ => contains(ranges, &key),
        };

        let mut passing = BooleanBufferBuilder::new(chunk.rows());
        for batch in chunk.read_rows(&[self.column], rows.clone())? {
            let batch = batch?;
            let values = batch.column(0).as_ref();
            match (values.data_type(), filter.filter(|_| !self.includes_null)) {
                (DataType::Int32, Some(filter)) => passing.append_buffer(&find::<Int32Type>(filter, values, ranges)),
                (DataType::Int64, Some(filter)) => passing.append_buffer(&find::<Int64Type>(filter, values, ranges)),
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
        let Some(batches) = chunk.read_as_dictionary(self.column, rows.cloned(), BATCH_ROWS)? else { return Ok(None) };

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

/// For each integer in `values`, whether it is one of the `points` from which the filter was made. Most keys of joins are
/// integers, and this loop is several times as fast as one that makes a [`Key`] for each row.
fn find<T: ArrowPrimitiveType<Native: Into<i64>>>(
    filter: &KeyFilter,
    values: &dyn Array,
    points: &[KeyRange],
) -> BooleanBuffer {
    let numbers: &[T::Native] = values.as_primitive::<T>().values();
    BooleanBuffer::collect_bool(numbers.len(), |row| {
        let number: i64 = numbers[row].into();
        filter.may_contain(number) && values.is_valid(row) && contains(points, &Key::Number(number.into()))
    })
}
