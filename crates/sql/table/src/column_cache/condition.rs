//! A simplified form of the filters of a query, with which a scan skips cached rows.
//!
//! For example, `id BETWEEN 5 AND 9 AND lower(name) = 'ann'` becomes the [`Condition`] "`id` is in the range from 5 to
//! 9". A *chunk* (one file of the column cache) knows the minimum and maximum of each column, and can have Bloom
//! filters. [`Condition::may_match`] uses these to exclude whole chunks, and `rows` and `hot` exclude rows within one.
//! `filters` derives conditions from the plan, and `hints` from a running sort or join.
//!
//! Invariant: a condition is true for every row for which the filters are true. It can be true for other rows too, because
//! the plan still applies the filters. Testing it cannot fail, so it may run before a row policy.

mod filters;
mod hints;
mod hot;
mod key_filter;
mod rows;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};

use daybook_function::Form;
use daybook_search::Requirement;

pub(crate) use self::hints::Hint;
use self::key_filter::{KeyFilter, number_of};
pub(crate) use self::rows::select;
use crate::column_cache::key::Key;
use crate::column_cache::summary::ColumnSummary;
use crate::column_cache::{Chunk, SearchIndex};

/// A search for more values is likely to find one in the Bloom filter of every chunk.
const BLOOM_SEARCHES_MAX: usize = 128;

/// Both limits are included.
type KeyRange = (Key<'static>, Key<'static>);

#[derive(Debug)]
pub(crate) enum Condition {
    /// All members hold. Without members, this is always true.
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Within(Ranges),
    IsNull(usize),
    IsNotNull(usize),
    /// The value of the index has these terms.
    Terms(Arc<SearchIndex>, Requirement),
}

/// The column has a value in one of the ranges.
#[derive(Debug)]
pub(crate) struct Ranges {
    column: usize,
    /// In ascending order, without overlaps.
    ranges: Vec<KeyRange>,
    /// Whether NULL satisfies the condition too.
    includes_null: bool,
    /// Whether few rows are known to match, however wide the ranges are.
    is_rare: bool,
    /// It is made when it is first needed.
    points: OnceLock<Option<KeyFilter>>,
    /// Set if the value must also be a key of a join.
    join: Option<JoinFilter>,
}

#[derive(Debug)]
struct JoinFilter {
    /// Set if the keys are uuids in this form.
    form: Option<Form>,
    keys: KeyFilter,
    tested_rows: AtomicUsize,
    kept_rows: AtomicUsize,
}

impl Condition {
    /// False only if no row of the chunk satisfies the condition.
    pub fn may_match(&self, chunk: &Chunk) -> bool {
        // Only the second pass reads the file.
        self.matches_with(chunk, false) && self.matches_with(chunk, true)
    }

    /// The conditions that every matching row satisfies.
    fn required(&self) -> Vec<&Self> {
        match self {
            Self::All(members) => members.iter().flat_map(Self::required).collect(),
            other => vec![other],
        }
    }

    fn ranges(&self) -> Option<&Ranges> {
        if let Self::Within(ranges) = self { Some(ranges) } else { None }
    }

    /// False only if no row with NULL in this column satisfies the condition.
    fn allows_null(&self, column: usize) -> bool {
        match self {
            Self::All(members) => members.iter().all(|member| member.allows_null(column)),
            Self::Any(members) => members.iter().any(|member| member.allows_null(column)),
            Self::Within(ranges) => ranges.column != column || ranges.includes_null,
            Self::IsNull(_) | Self::Terms(..) => true,
            Self::IsNotNull(other) => *other != column,
        }
    }

    fn matches_with(&self, chunk: &Chunk, uses_bloom_filters: bool) -> bool {
        let columns = &chunk.summary().columns;
        match self {
            Self::All(members) => members.iter().all(|member| member.matches_with(chunk, uses_bloom_filters)),
            Self::Any(members) => members.iter().any(|member| member.matches_with(chunk, uses_bloom_filters)),
            Self::Terms(..) => true,
            Self::IsNull(column) => columns[*column].nulls > 0,
            Self::IsNotNull(column) => columns[*column].nulls < chunk.rows(),
            Self::Within(ranges) if ranges.includes_null && columns[ranges.column].nulls > 0 => true,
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
        Self { column, ranges, includes_null: false, is_rare: false, points: OnceLock::new(), join: None }
    }

    /// `None` unless all ranges are single values.
    fn point_filter(&self) -> Option<&KeyFilter> {
        let numbers = || Vec::from_iter(self.ranges.iter().map(|(key, _)| number_of(key)));
        self.points.get_or_init(|| self.ranges.iter().all(is_point).then(|| KeyFilter::new(&numbers()))).as_ref()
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
        column.range.as_ref().map_or(&[], |(min, max)| self.between(min, max))
    }

    /// The ranges that can have a key from `min` to `max`.
    fn between(&self, min: &Key<'static>, max: &Key<'static>) -> &[KeyRange] {
        let rest = &self.ranges[self.ranges.partition_point(|(_, to)| to < min)..];
        &rest[..rest.partition_point(|(from, _)| from <= max)]
    }
}

fn contains(ranges: &[KeyRange], key: &Key<'_>) -> bool {
    ranges.get(ranges.partition_point(|(_, to)| to < key)).is_some_and(|(from, _)| from <= key)
}

fn is_point((from, to): &KeyRange) -> bool {
    from == to
}
