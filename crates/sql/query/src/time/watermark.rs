//! Identifies the watermarks of tables, and describes the bounds that a plan derives from them.
//!
//! The *watermark* of a table is the time up to which it assumes that all records have arrived. It omits records that
//! arrive with an earlier time. A computed column inherits a bound from it, such as "the watermark of `orders` minus 15
//! minutes". A plan has only this formula, because the value advances while a view runs. All times are microseconds
//! since 1970.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use daybook_value::calendar::SECOND_MICROS;

/// Identifies the watermark of a table in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatermarkKey {
    pub topic: Arc<str>,
    /// The hash of the `WATERMARK` clause.
    pub clause: u64,
    /// The LSN at which the table was created.
    pub created: u64,
    /// The name of the table, for messages.
    pub table: Arc<str>,
}

/// A lower bound for a timestamp column. Every row that is inserted or retracted later has at least this value, or NULL.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ColumnWatermark {
    /// The bound is the minimum over these tables of the table's watermark plus the offset. It has at least one table.
    offsets_us: BTreeMap<WatermarkKey, i64>,
}

impl ColumnWatermark {
    pub(super) fn of_table(key: WatermarkKey) -> Self {
        Self { offsets_us: BTreeMap::from([(key, 0)]) }
    }

    /// Computes the bound from the watermarks of the tables. `None` until all of its tables have one.
    pub fn at(&self, watermarks_us: &BTreeMap<WatermarkKey, i64>) -> Option<i64> {
        let bound = |(key, offset): (_, &i64)| Some(watermarks_us.get(key)?.saturating_add(*offset));
        self.offsets_us.iter().map(bound).min().flatten()
    }

    /// The watermarks on which the bound depends.
    pub fn keys(&self) -> impl Iterator<Item = &WatermarkKey> {
        self.offsets_us.keys()
    }

    /// The least offset. Of two bounds of a window, the one with the greater offset is reached first.
    pub fn offset_us(&self) -> i64 {
        self.offsets_us.values().copied().min().unwrap_or_default()
    }

    /// Describes the bound for the fingerprint of a view, so the text is a part of the disk format. It has neither the
    /// names of the tables, which can change, nor their LSNs, which are unknown before a commit.
    pub fn identity(&self) -> String {
        let parts = self.offsets_us.iter().map(|(key, offset)| format!("{} {} {offset}", key.topic, key.clause));
        Vec::from_iter(parts).join(",")
    }

    pub(super) fn greatest_offset_us(&self) -> i64 {
        self.offsets_us.values().copied().max().unwrap_or_default()
    }

    pub(super) fn shifted(&self, by_us: i64) -> Self {
        let shifted = self.offsets_us.iter().map(|(key, offset)| (key.clone(), offset.saturating_add(by_us)));
        Self { offsets_us: shifted.collect() }
    }

    /// The lower of two bounds.
    #[must_use]
    pub fn least(&self, other: &Self) -> Self {
        let mut offsets_us = self.offsets_us.clone();
        for (key, offset) in &other.offsets_us {
            offsets_us.entry(key.clone()).and_modify(|known| *known = *offset.min(known)).or_insert(*offset);
        }
        Self { offsets_us }
    }
}

/// Offsets are rounded to milliseconds, which hides the microsecond between `<` and `<=`.
impl fmt::Display for ColumnWatermark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.offsets_us.iter().map(|(WatermarkKey { table, .. }, offset_us)| {
            let rounded_us = (offset_us.unsigned_abs() + 500) / 1000 * 1000;
            let sign = if *offset_us < 0 { '-' } else { '+' };
            match rounded_us {
                0 => format!("watermark({table})"),
                _ => format!("watermark({table}) {sign} {} s", rounded_us as f64 / SECOND_MICROS as f64),
            }
        });

        match &Vec::from_iter(parts)[..] {
            [only] => out.write_str(only),
            all => write!(out, "least({})", all.join(", ")),
        }
    }
}
