//! Notices that a table has been loaded, so that it gets its chunks before the first query (decision 305).
//!
//! Chunks that are written during a load would soon be outdated. So the work waits until the table has almost stopped growing.

use std::time::{Duration, Instant};

/// How long the growth of a table is observed.
const PAUSE: Duration = Duration::from_secs(3);
/// A load adds at least this fraction of the earlier rows. A table that grows steadily is therefore written only a few times.
const LOAD_DIVISOR: usize = 4;
/// A load has ended if the table grows by less than this fraction during a pause.
const ENDED_DIVISOR: usize = 200;

pub(super) struct Load {
    /// The fewest rows that the table has had since it was opened, or since the last load was noticed.
    rows_before: usize,
    /// While a load is observed: when the current pause has begun, and the rows at that time.
    pause: Option<(Instant, usize)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum LoadState {
    None,
    /// Ask again after this time.
    Running(Duration),
    /// It is reported once.
    Ended,
}

impl Load {
    pub fn new(rows: usize) -> Self {
        Self { rows_before: rows, pause: None }
    }

    /// Whether the table, which has `rows` rows now, has gained many. They must be at least `added_min`.
    pub fn has_begun(&mut self, rows: usize, added_min: usize) -> bool {
        self.rows_before = self.rows_before.min(rows);
        rows - self.rows_before >= added_min.max(self.rows_before / LOAD_DIVISOR)
    }

    pub fn observe(&mut self, rows: usize, now: Instant) {
        *self = Self { rows_before: rows, pause: Some((now, rows)) };
    }

    pub fn state(&mut self, rows: usize, now: Instant) -> LoadState {
        let Some((began, earlier_rows)) = self.pause else { return LoadState::None };
        if now < began + PAUSE {
            LoadState::Running(began + PAUSE - now)
        } else if rows > earlier_rows + earlier_rows / ENDED_DIVISOR {
            self.observe(rows, now);
            LoadState::Running(PAUSE)
        } else {
            *self = Self::new(rows);
            LoadState::Ended
        }
    }
}

#[cfg(test)]
mod tests;
