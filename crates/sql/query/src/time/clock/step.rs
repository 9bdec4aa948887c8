//! The steps from the clock to a value such as `date_trunc('month', now()) - INTERVAL '1 month'`, and their inversion.
//!
//! A materialized view compares such a value with the time of a row, and must know at which times of the clock the
//! result changes. It takes the time of the row as a *limit*, and inverts the steps from the last to the first.
//!
//! A *crossing* of a limit is an input at which the output of a step reaches the limit, or falls below it again. There can
//! be several: local time goes back when daylight saving ends, and March 28 to 31 all have February 28 a month before them.
//!
//! Invariant: the output is at or above a limit exactly if the input has reached an odd number of its crossings.
//! All values are microseconds since 1970, and a date is its midnight.

use daybook_value::Zone;
use daybook_value::calendar::{DAY_MICROS, SECOND_MICROS, civil, days_of_month, days_since_1970};

/// About 60,000 years. No value of the clock gets that far from 1970, so a limit beyond it is never crossed.
const LIMIT_MAX_US: i64 = 2_000_000_000_000_000_000;
/// The clock of a log has no earlier value.
const FIRST_CLOCK_YEAR: i64 = 2025;
/// A time zone changes its offset at most once within this distance from a time, and by less than this distance.
const NEAR_US: i64 = 2 * DAY_MICROS;

#[derive(Clone, Copy, Debug)]
pub(super) enum ClockOperation {
    AddMicros(i64),
    /// A day that the resulting month does not have becomes its last day.
    AddMonths(i64),
    ToLocal(Zone),
    ToInstant(Zone),
    /// Rounds down to `origin_us` plus a multiple of `size_us`.
    Truncate {
        size_us: i64,
        origin_us: i64,
    },
    /// Rounds down to the start of a period of this many months.
    TruncateMonths(i64),
    /// Subtracts from an instant what its local time has beyond a multiple of `size_us`, which is an hour at most.
    TruncateInstant {
        size_us: i64,
        zone: Zone,
    },
}

impl ClockOperation {
    /// Whether a later input never gives an earlier output.
    pub fn never_decreases(self) -> bool {
        match self {
            Self::AddMicros(_) | Self::Truncate { .. } | Self::TruncateMonths(_) => true,
            Self::AddMonths(_) => false,
            Self::ToLocal(zone) | Self::ToInstant(zone) | Self::TruncateInstant { zone, .. } => {
                zone.offset_spread_us(FIRST_CLOCK_YEAR) == 0
            }
        }
    }

    /// Replaces `limits` by their crossings.
    pub fn invert(self, limits: &mut Vec<i64>) {
        let count = limits.len();
        for at in 0..count {
            match limits[at] {
                limit if limit < -LIMIT_MAX_US => limits.push(i64::MIN),
                limit if limit > LIMIT_MAX_US => {}
                limit => self.push_crossings(limit, limits),
            }
        }
        limits.drain(..count);
        remove_pairs(limits);
    }

    fn push_crossings(self, limit: i64, crossings: &mut Vec<i64>) {
        match self {
            Self::AddMicros(micros) => crossings.push(limit - micros),
            Self::AddMonths(months) => push_month_crossings(limit, months, crossings),
            Self::Truncate { size_us, origin_us } => crossings.push(round_up(limit, size_us, origin_us)),
            Self::TruncateMonths(size) => {
                // Centuries and millennia begin with the year 1.
                let origin = if size >= 1200 { 12 } else { 0 };
                crossings.push(month_start(round_up(month_of(limit - 1) + 1, size, origin)));
            }
            Self::ToLocal(zone) => {
                let output = |time| zone.local(time);
                push_zone_crossings(limit, output, |time| output(time) - time, |offset| limit - offset, crossings);
            }
            Self::ToInstant(zone) => {
                let output = |time| zone.instant(time);
                push_zone_crossings(limit, output, |time| output(time) - time, |offset| limit - offset, crossings);
            }
            Self::TruncateInstant { size_us, zone } => {
                let output = |time: i64| time - zone.local(time).rem_euclid(size_us);
                let offset_at = |time| zone.offset_seconds(time) * SECOND_MICROS;
                push_zone_crossings(limit, output, offset_at, |offset| round_up(limit, size_us, -offset), crossings);
            }
        }
    }
}

/// Adds the crossings of a step that uses the offset of a time zone. `crossing_with` gives the crossing for a fixed offset.
fn push_zone_crossings(
    limit: i64,
    output: impl Fn(i64) -> i64,
    offset_at: impl Fn(i64) -> i64,
    crossing_with: impl Fn(i64) -> i64,
    crossings: &mut Vec<i64>,
) {
    let mut before = limit - NEAR_US;
    let mut after = limit + NEAR_US;
    let old_offset = offset_at(before);
    let new_offset = offset_at(after);
    if old_offset == new_offset {
        crossings.push(crossing_with(old_offset));
        return;
    }

    while after - before > 1 {
        let middle = before.midpoint(after);
        if offset_at(middle) == old_offset { before = middle } else { after = middle }
    }

    // The output can cross the limit once with each offset, and once when the offset changes.
    crossings.extend(Some(crossing_with(old_offset)).filter(|time| *time <= before));
    crossings.extend(Some(crossing_with(new_offset)).filter(|time| *time > after));
    if (output(before) >= limit) != (output(after) >= limit) {
        crossings.push(after);
    }
}

fn push_month_crossings(limit: i64, added_months: i64, crossings: &mut Vec<i64>) {
    let (year, month, day) = civil(limit.div_euclid(DAY_MICROS));
    let time_of_day = limit.rem_euclid(DAY_MICROS);
    let input_month = month_of(limit) - added_months;
    let month_end = month_start(input_month + 1);
    let same_day = month_start(input_month) + (day - 1) * DAY_MICROS;
    crossings.push(month_end.min(same_day + time_of_day));

    // Each further day of a longer month passes through the last day of the shorter month again.
    if day == days_of_month(year, month) {
        let further_days = (1..).map(|days| same_day + days * DAY_MICROS).take_while(|start| *start < month_end);
        crossings.extend(further_days.flat_map(|start| [start, start + time_of_day]));
    }
}

/// Sorts `crossings`, and removes each two that are equal, because they cancel.
fn remove_pairs(crossings: &mut Vec<i64>) {
    crossings.sort_unstable();
    while let Some(at) = crossings.windows(2).position(|pair| pair[0] == pair[1]) {
        crossings.drain(at..at + 2);
    }
}

fn round_up(value: i64, size: i64, origin: i64) -> i64 {
    value + (origin - value).rem_euclid(size)
}

/// The months since the start of the year 0.
fn month_of(time: i64) -> i64 {
    let (year, month, _) = civil(time.div_euclid(DAY_MICROS));
    year * 12 + month - 1
}

fn month_start(months: i64) -> i64 {
    days_since_1970(months.div_euclid(12), months.rem_euclid(12) + 1, 1) * DAY_MICROS
}
