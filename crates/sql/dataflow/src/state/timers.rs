//! The keys whose state must be examined when a watermark passes a time.

use daybook_kv::TablesBatch;

use super::{DueKeys, Size, Sorted, State, StateError};
use crate::closing::CLOSED_KEYS_MAX;
use crate::time::ColumnWatermark;
use crate::{Arena, Times};

/// Times are rounded up to a multiple of about a second, so that the rows of a key share their timers.
const RESOLUTION_US: i64 = 1 << 20;

pub(crate) struct Timers {
    watermark: ColumnWatermark,
    queue: DueKeys,
}

impl Timers {
    pub fn new(watermark: ColumnWatermark, queue: Sorted) -> Self {
        Self { watermark, queue: DueKeys(queue) }
    }

    pub fn set<'a>(&mut self, timers: impl Iterator<Item = (i64, &'a [u8])>) -> Result<(), StateError> {
        let rounded = timers.map(|(time, key)| (time | (RESOLUTION_US - 1), key));
        self.queue.add(Vec::from_iter(rounded.collect::<hashbrown::HashSet<_>>()))
    }

    /// Removes the timers before the watermark. Returns the watermark and their keys.
    pub fn take_due(&mut self, times: &Times) -> Result<(i64, Arena), StateError> {
        let watermark = self.watermark.at(times).unwrap_or(i64::MIN);
        Ok((watermark, self.queue.take(watermark, CLOSED_KEYS_MAX)?))
    }
}

impl State for Timers {
    fn size(&self) -> Size {
        Size { rows: 0, ..self.queue.0.size() }
    }

    fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), StateError> {
        self.queue.0.commit_into(batch)
    }

    fn shrink(&mut self) {
        self.queue.0.shrink();
    }
}
