//! The changes a view has made lately: for reads as of an earlier LSN, and for whoever follows it.

use std::collections::VecDeque;
use std::sync::Arc;

use daybook_dataflow::ZBatch;
use daybook_types::{Lsn, TimestampMs};

use crate::Retain;

/// What an entry takes besides its rows, about.
const ENTRY_OVERHEAD_BYTES: usize = 160;

/// What a step changed.
#[derive(Clone, Debug)]
pub struct Change {
    pub lsn: Lsn,
    /// When its entry was proposed.
    pub time: TimestampMs,
    /// The LSN after which the step began. Between it and `lsn` the view can't be told if the step is a leap.
    pub after: Lsn,
    pub is_leap: bool,
    pub batch: ZBatch,
}

/// Past changes, oldest first, without a gap.
#[derive(Debug)]
pub(crate) struct Window {
    /// The view can be told back to here.
    oldest: Lsn,
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    retain: Retain,
    /// The LSNs of changes that are on disk; those at the front may be no more in `changes`.
    stored: VecDeque<Lsn>,
    /// What came since the last checkpoint takes, some of which may be gone already.
    dirty_bytes: usize,
}

/// Why there is no way back to an LSN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gone {
    Before { oldest: Lsn },
    Leapt { before: Lsn, after: Lsn },
}

impl Window {
    /// As it was stored, with the last change at or before `lsn`.
    pub fn stored(changes: Vec<Arc<Change>>, lsn: Lsn, retain: Retain) -> Self {
        let oldest = changes.first().map_or(lsn, |first| first.after);
        let bytes = changes.iter().map(|change| bytes_of(change)).sum();
        let stored = changes.iter().map(|change| change.lsn).collect();
        Self { oldest, changes: changes.into(), bytes, retain, stored, dirty_bytes: 0 }
    }

    /// Changes that are not on disk yet.
    pub fn not_stored(&self) -> impl Iterator<Item = &Arc<Change>> {
        let last = self.stored.back().copied();
        self.changes.iter().filter(move |change| last.is_none_or(|last| change.lsn > last))
    }

    /// Changes on disk that are out of bounds by now.
    pub fn stored_and_gone(&self) -> impl Iterator<Item = Lsn> {
        let first = self.changes.front().map(|change| change.lsn);
        self.stored.iter().copied().filter(move |lsn| first.is_none_or(|first| *lsn < first))
    }

    /// What the two above named is done.
    pub fn committed(&mut self) {
        self.stored = self.changes.iter().map(|change| change.lsn).collect();
        self.dirty_bytes = 0;
    }

    pub fn dirty_bytes(&self) -> usize {
        self.dirty_bytes
    }

    pub fn oldest(&self) -> Lsn {
        self.oldest
    }

    /// Nothing before `lsn` can be told any more.
    pub fn restart(&mut self, lsn: Lsn) {
        self.changes.clear();
        (self.bytes, self.dirty_bytes) = (0, 0);
        self.oldest = lsn;
    }

    pub fn push(&mut self, change: Arc<Change>) {
        let bytes = bytes_of(&change);
        (self.bytes, self.dirty_bytes) = (self.bytes + bytes, self.dirty_bytes + bytes);
        self.changes.push_back(change);
        self.trim(TimestampMs::NONE);
    }

    /// Lets go of what is out of bounds; by age too if `now` is known.
    pub fn trim(&mut self, now: TimestampMs) {
        while let Some(first) = self.changes.front() {
            let age_ms = now.0.saturating_sub(first.time.0);
            let is_old = now != TimestampMs::NONE
                && first.time != TimestampMs::NONE
                && u128::try_from(age_ms).is_ok_and(|age_ms| age_ms > self.retain.age.as_millis());
            if !is_old && self.changes.len() <= self.retain.changes && self.bytes <= self.retain.bytes {
                break;
            }
            self.bytes -= bytes_of(first);
            self.oldest = first.lsn;
            self.changes.pop_front();
        }
    }

    /// The changes after `lsn`, oldest first.
    pub fn after(&self, lsn: Lsn) -> Result<impl Iterator<Item = &Arc<Change>>, Gone> {
        if lsn < self.oldest {
            return Err(Gone::Before { oldest: self.oldest });
        }
        let first = self.changes.partition_point(|change| change.lsn <= lsn);
        match self.changes.get(first) {
            Some(next) if next.is_leap && next.after < lsn => Err(Gone::Leapt { before: next.after, after: next.lsn }),
            _ => Ok(self.changes.range(first..)),
        }
    }
}

fn bytes_of(change: &Change) -> usize {
    ENTRY_OVERHEAD_BYTES + change.batch.rows.get_array_memory_size() + change.batch.weights.len() * 8
}
