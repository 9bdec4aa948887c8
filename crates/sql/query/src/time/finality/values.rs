//! Passes watermarks through a projection. A *watermark* of a column is the time below which no row changes any more.
//!
//! If `at` is complete up to 10:00, then `at + INTERVAL '1 hour'` is complete up to 11:00, and the windows computed
//! from `at` get a bound too. This file recognizes such expressions. Any other computed column has no watermark.
//!
//! A `Finality` has these watermarks for the columns of one node. It also knows which columns are always NULL, which
//! identify the stream and the order of an event, and the least *distance* between two time columns, such as one hour
//! from `window_start` to `window_end`. `lower_bound` returns a column and an offset whose sum is at most an
//! expression.
//!
//! `Finality` is defined in `finality.rs`. These facts are its fields `times`, `nulls`, `event_columns` and
//! `distances_us`, all by the index of the column. `without_columns` empties the four, and keeps what is known about
//! whole rows. An entry `[a, b]` in `distances_us` means `a >= b + distance`.

use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::{Expr, ExprSchemable};

use super::{EventColumn, Finality, TimeColumn};
use crate::time::intervals::shifted_time;
use crate::time::{constant_length_us, has_zone, lower_bound};

/// Distances are kept for each pair of columns, so only this many columns have them.
const RELATED_COLUMNS_MAX: usize = 16;
const WINDOW_FUNCTIONS: [&str; 6] = ["tumble", "tumble_end", "hop", "cumulate", "date_bin", "date_trunc"];

impl Finality {
    /// The finality of a projection of these rows, whose columns have the names in `schema`.
    #[must_use]
    pub fn project(&self, values: &[Expr], schema: &DFSchema) -> Self {
        let mut output = self.without_columns();
        for (at, value) in values.iter().enumerate() {
            output.nulls.extend(self.is_null(value, schema).then_some(at));
            output.times.extend(self.time_of(value, schema).map(|time| (at, time)));
            output.event_columns.extend(self.event_column(value, schema).map(|kind| (at, kind)));
        }

        let related = Vec::from_iter(output.times.keys().copied().take(RELATED_COLUMNS_MAX));
        for &a in &related {
            for &b in related.iter().filter(|b| **b != a) {
                let distance = self.distance_us(&values[a], &values[b], schema);
                output.distances_us.extend(distance.map(|distance| ([a, b], distance)));
            }
        }
        output
    }

    /// What is known about `value` as a time column. `None` unless it is computed from one in a recognized way.
    pub(super) fn time_of(&self, value: &Expr, schema: &DFSchema) -> Option<TimeColumn> {
        if self.times.is_empty() {
            return None;
        }

        let (column, offset_us) = lower_bound(value, schema)?;
        let time = self.times.get(&column)?;
        let is_window =
            |part: &Expr| Ok(matches!(part, Expr::ScalarFunction(call) if WINDOW_FUNCTIONS.contains(&call.name())));
        Some(TimeColumn {
            watermark: time.watermark.as_ref().map(|watermark| watermark.shifted(offset_us)),
            is_window: time.is_window || value.exists(is_window).ok()?,
            ..*time
        })
    }

    pub(super) fn event_column(&self, value: &Expr, schema: &DFSchema) -> Option<EventColumn> {
        if self.event_columns.is_empty() {
            return None;
        }

        let column = schema.maybe_index_of_column(without_alias(value).try_as_col()?)?;
        self.event_columns.get(&column).copied()
    }

    fn is_null(&self, value: &Expr, schema: &DFSchema) -> bool {
        match without_alias(value) {
            Expr::Literal(constant, _) => constant.is_null(),
            Expr::Cast(cast) => self.is_null(&cast.expr, schema),
            Expr::Column(column) if !self.nulls.is_empty() => {
                schema.maybe_index_of_column(column).is_some_and(|column| self.nulls.contains(&column))
            }
            _ => false,
        }
    }

    /// An amount for which `a >= b + amount`.
    fn distance_us(&self, a: &Expr, b: &Expr, schema: &DFSchema) -> Option<i64> {
        if let Some((window, a_us)) = position_in_window(a)
            && let Some((other_window, b_us)) = position_in_window(b)
            && window == other_window
        {
            return a_us.checked_sub(b_us);
        }

        let (a_column, a_us) = lower_bound(a, schema)?;
        let (b_column, b_us) = upper_bound(b, schema)?;
        let between_us = if a_column == b_column { 0 } else { *self.distances_us.get(&[a_column, b_column])? };
        a_us.checked_add(between_us)?.checked_sub(b_us)
    }
}

/// A timestamp column and an offset whose sum is at least `time`.
///
/// For example, `tumble_end(at, size)` gives `at` and `size`. A conversion between a local time and an instant gives
/// `None`, because its offset depends on the zone. `daybook_range_key` wraps the sort key of a `RANGE` frame.
pub(super) fn upper_bound(time: &Expr, schema: &DFSchema) -> Option<(usize, i64)> {
    let is_instant = zone_of(time, schema)?;
    let (inner, offset_us) = match (without_alias(time), shifted_time(without_alias(time), schema)) {
        (_, Some((inner, (_, greatest_us)))) => (inner, greatest_us),
        (Expr::Column(column), _) => return Some((schema.maybe_index_of_column(column)?, 0)),
        (Expr::Cast(cast), _) => (&*cast.expr, 0),
        (Expr::ScalarFunction(call), _) => match (call.name(), &call.args[..]) {
            ("tumble" | "daybook_range_key", [time, ..]) | ("date_bin" | "date_trunc", [_, time]) => (time, 0),
            ("tumble_end" | "hop_end", [time, size, ..]) => (time, constant_length_us(size)?),
            _ => return None,
        },
        _ => return None,
    };

    let (column, inner_us) = upper_bound(inner, schema).filter(|_| zone_of(inner, schema) == Some(is_instant))?;
    Some((column, inner_us.checked_add(offset_us)?))
}

/// Whether `time` has a time zone. `None` if it is not a timestamp.
pub(super) fn zone_of(time: &Expr, schema: &DFSchema) -> Option<bool> {
    has_zone(&time.get_type(schema).ok()?)
}

pub(super) fn without_alias(value: &Expr) -> &Expr {
    if let Expr::Alias(alias) = value { without_alias(&alias.expr) } else { value }
}

/// For a bound of a tumbling window: the arguments that define the window, and the distance from its start.
fn position_in_window(bound: &Expr) -> Option<(&[Expr], i64)> {
    let Expr::ScalarFunction(call) = without_alias(bound) else { return None };
    match call.name() {
        "tumble" => Some((&call.args, 0)),
        "tumble_end" => Some((&call.args, constant_length_us(call.args.get(1)?)?)),
        _ => None,
    }
}
