//! What the filters of a query require of single columns. It selects chunks, and rows within them.
//!
//! Invariant: a condition is true for every row for which the filters are true. It can be true for other rows too, because
//! the plan still applies the filters. Testing it cannot fail, so it may run before a row policy.

mod filters;

use datafusion::arrow::array::BooleanBufferBuilder;
use datafusion::arrow::buffer::BooleanBuffer;

pub(crate) use self::filters::evaluate;
use crate::column_cache::key::{Key, for_each_key};
use crate::column_cache::summary::ColumnSummary;
use crate::column_cache::{CacheError, Chunk};

/// A search for more values is likely to find one in the Bloom filter of every chunk.
const BLOOM_SEARCHES_MAX: usize = 128;
/// Selecting rows decodes one column twice. That saves time only if whole pages of the others are then skipped.
const SELECTED_SHARE_MAX: f64 = 0.01;

/// Both limits are included.
type KeyRange = (Key<'static>, Key<'static>);

#[derive(Debug)]
pub(crate) enum Condition {
    /// Without members it is always true.
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Within(Ranges),
    IsNull(usize),
    IsNotNull(usize),
}

/// The column has a value in one of the ranges.
#[derive(Debug)]
pub(crate) struct Ranges {
    column: usize,
    /// In ascending order, without overlaps.
    ranges: Vec<KeyRange>,
}

impl Condition {
    /// False only if no row of the chunk satisfies the condition.
    pub fn may_match(&self, chunk: &Chunk) -> bool {
        // Only the second pass reads the file.
        self.matches_with(chunk, false) && self.matches_with(chunk, true)
    }

    /// A bit for each row of the chunk that is set if the row can match. `None` if that would omit too few rows.
    pub fn select(&self, chunk: &Chunk) -> Result<Option<BooleanBuffer>, CacheError> {
        let Self::All(members) = self else { return Ok(None) };
        let shares = members.iter().filter_map(|member| match member {
            Self::Within(ranges) => Some((ranges, ranges.share(&chunk.summary().columns[ranges.column]))),
            _ => None,
        });
        let best = shares.min_by(|left, right| left.1.total_cmp(&right.1));

        // Small chunks occur in tests, which must cover this path too.
        let share_max = SELECTED_SHARE_MAX.max(2.0 / chunk.rows() as f64);
        best.filter(|(_, share)| *share <= share_max).map(|(ranges, _)| ranges.select(chunk)).transpose()
    }

    fn matches_with(&self, chunk: &Chunk, uses_bloom_filters: bool) -> bool {
        let columns = &chunk.summary().columns;
        match self {
            Self::All(members) => members.iter().all(|member| member.matches_with(chunk, uses_bloom_filters)),
            Self::Any(members) => members.iter().any(|member| member.matches_with(chunk, uses_bloom_filters)),
            Self::IsNull(column) => columns[*column].nulls > 0,
            Self::IsNotNull(column) => columns[*column].nulls < chunk.rows(),
            Self::Within(ranges) => match ranges.overlapping(&columns[ranges.column]) {
                [] => false,
                found if uses_bloom_filters && found.len() <= BLOOM_SEARCHES_MAX && found.iter().all(is_point) => {
                    chunk.may_contain(ranges.column, &Vec::from_iter(found.iter().map(|(key, _)| key.hash())))
                }
                _ => true,
            },
        }
    }
}

impl Ranges {
    fn new(column: usize, mut ranges: Vec<KeyRange>) -> Self {
        ranges.sort();
        ranges.dedup_by(|later, earlier| {
            let overlaps = later.0 <= earlier.1;
            if overlaps && later.1 > earlier.1 {
                earlier.1 = later.1.clone();
            }
            overlaps
        });
        Self { column, ranges }
    }

    /// Keeps only what is between these limits. A range that would be empty is kept as a point, because NaN can be in it.
    fn restrict(&mut self, (from, to): &KeyRange) {
        for range in &mut self.ranges {
            let start = from.max(&range.0).clone();
            *range = (start.clone(), to.min(&range.1).clone().max(start));
        }
        *self = Self::new(self.column, std::mem::take(&mut self.ranges));
    }

    fn overlapping(&self, column: &ColumnSummary) -> &[KeyRange] {
        let Some((min, max)) = &column.range else { return &[] };
        let rest = &self.ranges[self.ranges.partition_point(|(_, to)| to < min)..];
        &rest[..rest.partition_point(|(from, _)| from <= max)]
    }

    /// The estimated share of the rows that are in the ranges.
    fn share(&self, column: &ColumnSummary) -> f64 {
        let of_range = |range: &KeyRange| match &column.range {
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

    fn select(&self, chunk: &Chunk) -> Result<BooleanBuffer, CacheError> {
        let contains = |key: Key<'_>| match &self.ranges[..] {
            _ if key == Key::NaN => true,
            [(from, to)] => *from <= key && key <= *to,
            ranges => ranges.get(ranges.partition_point(|(_, to)| *to < key)).is_some_and(|(from, _)| *from <= key),
        };

        let mut selected = BooleanBufferBuilder::new(chunk.rows());
        for batch in chunk.read(&[self.column])? {
            let has_keys = for_each_key(batch?.column(0).as_ref(), |key| selected.append(key.is_some_and(contains)));
            assert!(has_keys, "ranges are made only for columns with keys");
        }
        Ok(selected.finish())
    }
}

fn is_point((from, to): &KeyRange) -> bool {
    from == to
}
