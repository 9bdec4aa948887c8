//! Tests conditions on the hot columns of a chunk. Such a test costs less than expanding the rows that it excludes, so it
//! is done however many rows it keeps.

use std::sync::atomic::Ordering;

use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::datatypes::Decimal128Type;
use daybook_query::{ScanValue, Variant};

use super::key_filter::{KeyFilter, folded, number_of};
use super::{Condition, JoinFilter, KeyRange, Ranges, contains};
use crate::column_cache::chunk::BATCH_ROWS;
use crate::column_cache::hot::{Codes, HotColumn, RowMask};
use crate::column_cache::key::{Key, for_each_key};
use crate::column_cache::{CacheError, Chunk};

/// With more ranges, one search for each row is faster than one pass for each range.
const PASSES_MAX: usize = 4;
/// The filter of a join is given up if it has tested this many rows, and has kept more than three quarters of them.
const TRIAL_ROWS: usize = 100_000;

impl Condition {
    /// Removes rows that do not satisfy the condition. Returns false if a column that it needs is not hot.
    pub(super) fn test_hot(&self, chunk: &Chunk, rows: &mut RowMask) -> Result<bool, CacheError> {
        match self {
            Self::Within(ranges) => ranges.test_hot(chunk, rows),
            Self::All(members) => members.iter().try_fold(true, |all, member| Ok(member.test_hot(chunk, rows)? && all)),
            Self::Any(members) => {
                let candidates = rows.clone();
                rows.clear();
                members.iter().try_fold(true, |all, member| {
                    let mut passing = candidates.clone();
                    let is_tested = member.test_hot(chunk, &mut passing)?;
                    rows.add(&passing);
                    Ok(is_tested && all)
                })
            }
            Self::Terms(index, requirement) => {
                Ok(chunk.rows_meeting(index, requirement)?.inspect(|found| rows.intersect(found)).is_some())
            }
            Self::IsNull(_) | Self::IsNotNull(_) => Ok(false),
        }
    }
}

impl Ranges {
    fn test_hot(&self, chunk: &Chunk, rows: &mut RowMask) -> Result<bool, CacheError> {
        if let Some(join) = &self.join {
            return join.test_hot(self.column, chunk, rows);
        }

        let summary = &chunk.summary().columns[self.column];
        let ranges = self.overlapping(summary);
        let has_all = |(min, max): &KeyRange| matches!(ranges, [(from, to)] if from <= min && max <= to);
        if summary.nulls == 0 && summary.range.as_ref().is_some_and(has_all) {
            return Ok(true);
        }
        if self.includes_null && summary.nulls > 0 || !chunk.has_codes(self.column) {
            return Ok(false);
        }

        match chunk.hot(&ScanValue::plain(self.column), rows)?.as_deref() {
            Some(HotColumn::Numbers { base, codes, nulls, .. }) => {
                nulls.iter().for_each(|nulls| rows.keep(nulls.inner()));
                match self.point_filter().filter(|_| ranges.len() > PASSES_MAX) {
                    Some(filter) => keep_listed(codes, *base, filter, rows),
                    None => keep_in_ranges(codes, *base, ranges, rows),
                }
            }
            Some(HotColumn::Dictionary { codes, values }) => {
                keep_values(codes, values, |key| contains(ranges, key), rows);
            }
            Some(HotColumn::Plain(_)) | None => return Ok(false),
        }
        Ok(true)
    }
}

impl JoinFilter {
    fn test_hot(&self, column: usize, chunk: &Chunk, rows: &mut RowMask) -> Result<bool, CacheError> {
        let tested = self.tested_rows.load(Ordering::Relaxed);
        if tested >= TRIAL_ROWS && self.kept_rows.load(Ordering::Relaxed) > tested / 4 * 3 {
            return Ok(true);
        }
        if self.form.is_none() && !chunk.has_codes(column) {
            return Ok(false);
        }

        let before = rows.count();
        match chunk.hot(&ScanValue { column, variant: Variant::in_form(self.form) }, rows)?.as_deref() {
            Some(HotColumn::Numbers { base, codes, .. }) => keep_listed(codes, *base, &self.keys, rows),
            Some(HotColumn::Dictionary { codes, values }) => {
                keep_values(codes, values, |key| self.keys.may_contain(number_of(key)), rows);
            }
            Some(HotColumn::Plain(pieces)) if self.form.is_some() => {
                for (at, piece) in pieces.iter().enumerate() {
                    let uuids = piece.as_primitive::<Decimal128Type>().values();
                    rows.keep_where(at * BATCH_ROWS, uuids, |uuid| self.keys.may_contain(folded(*uuid)));
                }
            }
            Some(HotColumn::Plain(_)) | None => return Ok(false),
        }

        self.tested_rows.fetch_add(before, Ordering::Relaxed);
        self.kept_rows.fetch_add(rows.count(), Ordering::Relaxed);
        Ok(true)
    }
}

fn keep_listed(codes: &Codes, base: i64, filter: &KeyFilter, rows: &mut RowMask) {
    codes.keep_where(rows, |code| filter.may_contain(base.wrapping_add(code as i64)));
}

fn keep_in_ranges(codes: &Codes, base: i64, ranges: &[KeyRange], rows: &mut RowMask) {
    let keep = |(from, to): &KeyRange, rows: &mut RowMask| {
        let distance = |key: &Key<'_>| match key {
            Key::Number(number) => number.saturating_sub(base.into()),
            Key::Lowest => i128::MIN,
            _ => i128::MAX,
        };
        match (u64::try_from(distance(from).max(0)), u64::try_from(distance(to).min(u64::MAX.into()))) {
            (Ok(low), Ok(high)) => codes.keep_between(rows, low, high),
            _ => rows.clear(),
        }
    };

    match ranges {
        [only] => keep(only, rows),
        _ if ranges.len() > PASSES_MAX => {
            codes.keep_where(rows, |code| contains(ranges, &Key::Number(base.wrapping_add(code as i64).into())));
        }
        _ => {
            let candidates = rows.clone();
            rows.clear();
            for range in ranges {
                let mut passing = candidates.clone();
                keep(range, &mut passing);
                rows.add(&passing);
            }
        }
    }
}

/// Tests each of the `values` of a dictionary once.
fn keep_values(codes: &Codes, values: &dyn Array, passes: impl Fn(&Key<'_>) -> bool, rows: &mut RowMask) {
    let mut passing = Vec::with_capacity(values.len());
    let has_keys = for_each_key(values, |key| passing.push(key.as_ref().is_some_and(&passes)));
    assert!(has_keys, "a dictionary has texts or bytes");

    let first = passing.iter().position(|passes| *passes);
    match first.zip(passing.iter().rposition(|passes| *passes)) {
        None => rows.clear(),
        Some((first, last)) if !passing[first..last].contains(&false) => {
            codes.keep_between(rows, first as u64, last as u64)
        }
        Some(_) => codes.keep_where(rows, |code| passing[code as usize]),
    }
}
