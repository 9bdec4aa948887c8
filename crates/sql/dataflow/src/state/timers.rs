//! Timers that tell an operator when a key has rows that it can delete.
//!
//! An interval join or a window function needs a row only until a *watermark*, the time before which its input gets no
//! more rows, has passed some time. It sets a timer for that time and the row's key. In each step, it takes the keys
//! whose timers are due, and examines only those. A timer can fire late, which only delays a deletion.

use daybook_kv::TablesBatch;
use daybook_query::ColumnWatermark;

use super::{DueKeys, OperatorState, Size, Sorted, StateError};
use crate::{Arena, Times};

/// Times are rounded up to a multiple of about a second, so that the rows of a key share their timers.
const RESOLUTION_US: i64 = 1 << 20;

pub(crate) struct Timers {
    watermark: ColumnWatermark,
    queue: DueKeys,
}

impl Timers {
    pub fn new(watermark: ColumnWatermark, queue: Sorted) -> Self {
        Self { watermark, queue: DueKeys::new(queue) }
    }

    pub fn set<'a>(&mut self, timers: impl Iterator<Item = (i64, &'a [u8])>) -> Result<(), StateError> {
        let rounded = timers.map(|(time, key)| (time | (RESOLUTION_US - 1), key));
        self.queue.add(Vec::from_iter(rounded.collect::<hashbrown::HashSet<_>>()))
    }

    /// Removes timers before the watermark, and returns the watermark and their keys. One call takes a limited number,
    /// and `has_backlog` says whether others are due.
    pub fn take_due(&mut self, times: &Times) -> Result<(i64, Arena), StateError> {
        let watermark = self.watermark.at(&times.watermarks_us).unwrap_or(i64::MIN);
        Ok((watermark, self.queue.take(watermark)?))
    }
}

impl OperatorState for Timers {
    fn size(&self) -> Size {
        Size { rows: 0, ..self.queue.size() }
    }

    fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), StateError> {
        self.queue.commit_into(batch)
    }

    fn shrink(&mut self) {
        self.queue.shrink();
    }

    fn has_backlog(&self) -> bool {
        self.queue.has_backlog()
    }
}
