//! The clock and the watermarks of a step. All times are microseconds since 1970.

use std::collections::BTreeMap;

use crate::SourceId;

/// The times that a dataflow has reached. They never decrease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// The value of `now()`.
    pub clock_us: i64,
    /// No later step gives a source a row whose event time is before its watermark.
    pub watermarks_us: BTreeMap<SourceId, i64>,
}

/// A lower bound for a timestamp column. In later steps, every inserted or retracted row has at least this value, or NULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColumnWatermark {
    /// The bound is the minimum over these sources of the source's watermark plus the offset.
    offsets_us: BTreeMap<SourceId, i64>,
}

impl ColumnWatermark {
    pub fn of_source(source: SourceId) -> Self {
        Self { offsets_us: BTreeMap::from([(source, 0)]) }
    }

    pub fn shifted(&self, by_us: i64) -> Self {
        let shifted = self.offsets_us.iter().map(|(source, offset)| (*source, offset.saturating_add(by_us)));
        Self { offsets_us: shifted.collect() }
    }

    /// The lower of two bounds.
    pub fn least(&self, other: &Self) -> Self {
        let mut offsets_us = self.offsets_us.clone();
        for (source, offset) in &other.offsets_us {
            offsets_us.entry(*source).and_modify(|known| *known = *offset.min(known)).or_insert(*offset);
        }
        Self { offsets_us }
    }

    /// Of two bounds of a window, the one with the greater offset is reached first.
    pub fn offset_us(&self) -> Option<i64> {
        self.offsets_us.values().copied().min()
    }

    /// `None` until all of its sources have a watermark.
    pub fn at(&self, times: &Times) -> Option<i64> {
        let bound = |(source, offset): (_, &i64)| Some(times.watermarks_us.get(source)?.saturating_add(*offset));
        self.offsets_us.iter().map(bound).min().flatten()
    }
}
