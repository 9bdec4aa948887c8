//! Derives which rows of a relation are *final*, which means that no later input can change them.
//!
//! The result of a materialized view can usually change anywhere, at any time. But if a table is append-only and has a
//! *watermark* (a time up to which it assumes that all records have arrived), old results are settled. For example, in
//! `count(*)` for each hour, the row for 9:00 to 10:00 is final once the watermark has reached 10:00.
//!
//! A [`Finality`] makes two statements about all later changes of a relation: whether they only add rows, and for each
//! time column the value below which no row changes. It is derived for each node of a plan from the inputs of that node
//! (`nodes.rs`). A node without a rule promises nothing, which is always correct.
//!
//! `EMIT ON WINDOW CLOSE`, the deletion of old state, sinks that append, and views of views all use these rules. A
//! promise that is too strong would make a view delete state that it still needs.
//!
//! That value is the *bound* of the column, a `ColumnWatermark`: the least of the watermarks of some tables, each plus
//! an offset. A `WatermarkKey` identifies the watermark of one table. An *event stream* is the ordered history of one
//! entity.

mod joins;
mod nodes;
mod values;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::datatypes::Schema;
use datafusion::common::DFSchema;
use datafusion::logical_expr::Expr;

pub use self::nodes::PlanFinality;
pub(super) use self::nodes::{CLOCK_CAUSE, has_subquery};
use super::lower_bound;
use super::watermark::{ColumnWatermark, WatermarkKey};

/// What is known about the later changes of a relation. Columns are identified by their index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finality {
    /// Why a row can be retracted. `None` if rows are only added.
    change_cause: Option<Arc<str>>,
    /// A sentence that names the first input without a watermark.
    pub(super) missing_watermark: Option<Arc<str>>,
    /// Whether it reads no table, and so never changes.
    is_constant: bool,
    /// The columns that are computed from an event time.
    pub(super) times: BTreeMap<usize, TimeColumn>,
    /// For `[a, b]`: if `a` is not NULL, `b` is not NULL either, and `a >= b + distance`. An operator that bounds `at` therefore
    /// also bounds the `window_end` that was computed from it.
    distances_us: BTreeMap<[usize; 2], i64>,
    /// The columns that are always NULL.
    nulls: BTreeSet<usize>,
    /// For a keyed table: the column at whose value a version begins, and the bound of new versions.
    versions: Option<(usize, ColumnWatermark)>,
    /// Empty unless each row is a different event, and the events of a stream arrive in their order.
    event_columns: BTreeMap<usize, EventColumn>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EventColumn {
    Stream,
    /// The version or the position. A new row has a higher value than all earlier rows of its stream.
    Sequence,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TimeColumn {
    pub watermark: Option<ColumnWatermark>,
    /// Whether it is the start or the end of a window.
    pub is_window: bool,
    /// Whether it can be NULL in a row that has a time in another column, as after an outer join.
    pub is_padded: bool,
    /// Whether a row that has a value here is a matched row of an outer join, and is never retracted.
    pub proves_match: bool,
}

impl Finality {
    /// A relation in which any row can change. `cause` is a sentence for error messages, without a period.
    pub fn changing(cause: impl Into<Arc<str>>) -> Self {
        let cause = Some(cause.into());
        Self { change_cause: cause.clone(), missing_watermark: cause, ..Self::without_times() }
    }

    /// A relation that only gets new rows, of any time. `cause` is a sentence that says that it has no watermark.
    pub fn growing(cause: impl Into<Arc<str>>) -> Self {
        Self { missing_watermark: Some(cause.into()), ..Self::without_times() }
    }

    /// An append-only table whose `column` has a watermark.
    pub fn of_event_time(column: usize, key: WatermarkKey) -> Self {
        let time = TimeColumn { watermark: Some(ColumnWatermark::of_table(key)), ..TimeColumn::default() };
        Self { times: BTreeMap::from([(column, time)]), ..Self::without_times() }
    }

    /// Adds that no new version of a row of this keyed table begins before the watermark of `column`.
    #[must_use]
    pub fn with_versions(self, column: usize, key: WatermarkKey) -> Self {
        Self { versions: Some((column, ColumnWatermark::of_table(key))), ..self }
    }

    /// Adds that the rows with one value of the column `stream` arrive in the ascending order of both `sequences`.
    #[must_use]
    pub fn with_stream_order(self, stream: usize, sequences: [usize; 2]) -> Self {
        let mut event_columns = BTreeMap::from(sequences.map(|column| (column, EventColumn::Sequence)));
        event_columns.insert(stream, EventColumn::Stream);
        Self { event_columns, ..self }
    }

    /// The same result as the readers of the materialized view `name` see it. They may not know its inputs.
    #[must_use]
    pub fn of_view(&self, name: &str) -> Self {
        let about = |fact: &str| Arc::from(format!("materialized view \"{name}\" {fact}"));
        Self {
            change_cause: self.change_cause.as_ref().map(|_| about("can update or delete rows")),
            missing_watermark: self.missing_watermark.as_ref().map(|_| about("has an input without a watermark")),
            is_constant: false,
            versions: None,
            event_columns: BTreeMap::new(),
            ..self.clone()
        }
    }

    /// Whether rows are only added.
    pub fn is_append_only(&self) -> bool {
        self.change_cause.is_none()
    }

    /// Whether the rows are events that are expected to arrive in the order of their streams.
    pub fn has_stream_order(&self) -> bool {
        !self.event_columns.is_empty()
    }

    /// A sentence that says why a row can be retracted. `None` if rows are only added.
    pub fn change_cause(&self) -> Option<&str> {
        self.change_cause.as_deref()
    }

    /// The time before which `column` is complete.
    pub fn watermark(&self, column: usize) -> Option<&ColumnWatermark> {
        self.times.get(&column)?.watermark.as_ref()
    }

    /// All columns that have a watermark.
    pub fn watermarks(&self) -> impl Iterator<Item = (usize, &ColumnWatermark)> {
        self.times.iter().filter_map(|(column, time)| Some((*column, time.watermark.as_ref()?)))
    }

    /// The watermark of an expression over these rows, whose columns have the names in `schema`.
    pub fn watermark_of(&self, time: &Expr, schema: &DFSchema) -> Option<ColumnWatermark> {
        let (column, offset_us) = lower_bound(time, schema)?;
        Some(self.watermark(column)?.shifted(offset_us))
    }

    /// The same rows with other columns. Each is a copy of the given column, or an unknown value.
    #[must_use]
    pub fn select(&self, columns: impl IntoIterator<Item = Option<usize>>) -> Self {
        let mut selected = self.without_columns();
        let mut indexes = BTreeMap::new();
        for (at, column) in columns.into_iter().enumerate() {
            let Some(column) = column else { continue };
            indexes.entry(column).or_insert(at);
            selected.times.extend(self.times.get(&column).map(|time| (at, time.clone())));
            selected.nulls.extend(self.nulls.contains(&column).then_some(at));
            selected.event_columns.extend(self.event_columns.get(&column).map(|kind| (at, *kind)));
        }

        let moved = |([a, b], distance): (&[usize; 2], &i64)| Some(([*indexes.get(a)?, *indexes.get(b)?], *distance));
        selected.distances_us = self.distances_us.iter().filter_map(moved).collect();
        selected
    }

    /// Describes it for `EXPLAIN`. The text is empty if any row can change.
    pub fn describe(&self, schema: &Schema) -> String {
        let complete = self.watermarks().filter_map(|(column, watermark)| {
            Some(format!("{} complete up to {watermark}", schema.fields().get(column)?.name()))
        });
        let growth = self.is_append_only().then(|| "append-only".to_owned());
        Vec::from_iter(growth.into_iter().chain(complete)).join("; ")
    }

    /// Describes all on which the state of a reader can depend. The text is a part of the disk format.
    pub fn identity(&self) -> String {
        let watermarks = self.watermarks().map(|(column, watermark)| format!("{column}: {}", watermark.identity()));
        let distances = self.distances_us.iter().map(|([a, b], distance)| format!("{a} {b} {distance}"));
        let nulls = self.nulls.iter().map(|column| format!("{column} null"));
        Vec::from_iter(watermarks.chain(distances).chain(nulls).chain([self.is_append_only().to_string()])).join(";")
    }

    fn without_times() -> Self {
        Self {
            change_cause: None,
            missing_watermark: None,
            is_constant: false,
            times: BTreeMap::new(),
            distances_us: BTreeMap::new(),
            nulls: BTreeSet::new(),
            versions: None,
            event_columns: BTreeMap::new(),
        }
    }

    fn without_columns(&self) -> Self {
        Self {
            times: BTreeMap::new(),
            distances_us: BTreeMap::new(),
            nulls: BTreeSet::new(),
            event_columns: BTreeMap::new(),
            ..self.clone()
        }
    }

    /// Adds what holds for any operator that also reads `other`.
    fn with_input(mut self, other: &Self) -> Self {
        self.change_cause = self.change_cause.or_else(|| other.change_cause.clone());
        self.missing_watermark = self.missing_watermark.or_else(|| other.missing_watermark.clone());
        self.is_constant &= other.is_constant;
        self
    }

    /// Records that a new input row can retract a row.
    fn retracting(mut self, cause: &str) -> Self {
        if !self.is_constant {
            self.change_cause.get_or_insert_with(|| cause.into());
        }
        self.times.values_mut().for_each(|time| time.proves_match = false);
        self
    }

    /// The same columns after an operator whose changes have only these bounds, and those that follow from them.
    fn bounded_by(&self, mut bounds: Vec<(usize, ColumnWatermark)>) -> Self {
        // The map keeps the last bound of a column, which is the highest.
        bounds.sort_by_key(|(_, bound)| bound.offset_us());
        let bounds = BTreeMap::from_iter(bounds);

        let mut output = self.clone();
        for (column, time) in &mut output.times {
            let distances = self.distances_us.range([*column, 0]..=[*column, usize::MAX]);
            let implied = distances.filter_map(|([_, other], distance)| Some(bounds.get(other)?.shifted(*distance)));
            time.watermark = implied.chain(bounds.get(column).cloned()).max_by_key(ColumnWatermark::offset_us);
            time.proves_match = false;
        }
        output
    }

    /// The same columns after an operator that can change a row of any time.
    fn unbounded(&self, cause: &str) -> Self {
        self.bounded_by(Vec::new()).retracting(cause)
    }

    /// The rows of both, which have the same columns.
    fn union(&self, other: &Self) -> Self {
        let mut both = self.without_columns().with_input(other);
        both.nulls = &self.nulls & &other.nulls;

        for (one, other) in [(self, other), (other, self)] {
            for (column, time) in &one.times {
                let merged = match other.times.get(column) {
                    Some(second) => time.either(second),
                    None if other.nulls.contains(column) => TimeColumn { is_padded: true, ..time.clone() },
                    None if other.is_constant => time.clone(),
                    None => continue,
                };
                both.times.insert(*column, merged);
            }

            for (pair, distance) in &one.distances_us {
                let second = if other.nulls.contains(&pair[0]) { Some(distance) } else { other.distances_us.get(pair) };
                both.distances_us.extend(second.map(|second| (*pair, *distance.min(second))));
            }
        }
        both
    }
}

impl TimeColumn {
    /// A column that has the value of one of the two.
    fn either(&self, other: &Self) -> Self {
        Self {
            watermark: self.watermark.as_ref().zip(other.watermark.as_ref()).map(|(one, other)| one.least(other)),
            is_window: self.is_window && other.is_window,
            is_padded: self.is_padded || other.is_padded,
            proves_match: self.proves_match && other.proves_match,
        }
    }
}
