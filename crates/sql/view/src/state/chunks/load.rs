//! Notices that many rows have been loaded into a table, so that its columnar files (*chunks*) are written to the
//! column cache before the first query needs them. `schedule.rs` and `work.rs` feed it the number of rows.
//!
//! Each chunk has one range of the keys. If the keys of a load are random, chunks that are written during it would soon
//! be outdated. So the work waits until the table has almost stopped growing. But most loads have ascending keys, and
//! change only the last range. The chunks of such a load are written while it runs. The first change of an earlier
//! range ends that, so a random load wastes about one chunk.

use std::time::{Duration, Instant};

/// How long a table must stop growing. The smaller it is, the less work is lost if its load continues after all.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(3);
const BYTES_PER_PAUSE_MS: u64 = 512 << 10;
/// After the end of a load, the pause for the next one is at least this many times as long.
const PAUSE_GROWTH: u32 = 4;
/// A load adds at least this fraction of the earlier rows. A table that grows steadily is therefore written only a few times.
const LOAD_DIVISOR: usize = 4;
/// A load has ended if the table grows by less than this fraction during a pause.
const ENDED_DIVISOR: usize = 200;

pub(crate) struct Load {
    /// The fewest rows that the table has had since it was opened, or since the last load was noticed.
    rows_before: usize,
    /// While a load is observed: when the current pause has begun, and the rows at that time.
    pause: Option<(Instant, usize)>,
    pause_length: Duration,
    /// Whether a load is observed that has changed only the last range.
    is_ascending: bool,
    /// Whether a load has ended, and still lacks chunks.
    is_filling: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LoadState {
    None,
    Running,
    /// It is reported once.
    Ended,
    /// From then until [`Load::finish`].
    Filling,
}

impl Load {
    pub fn new(rows: usize) -> Self {
        Self { rows_before: rows, pause: None, pause_length: PAUSE_MIN, is_ascending: false, is_filling: false }
    }

    /// Whether the table, which has `rows` rows now, has gained many. They must be at least `added_min`.
    pub fn has_begun(&mut self, rows: usize, added_min: usize) -> bool {
        self.rows_before = self.rows_before.min(rows);
        rows - self.rows_before >= added_min.max(self.rows_before / LOAD_DIVISOR)
    }

    /// Begins a pause, after which [`Self::state`] checks whether the table has still grown. It has `bytes` now.
    pub fn observe(&mut self, rows: usize, bytes: u64, now: Instant) {
        let is_ascending = self.is_ascending || self.pause.is_none();
        let pause_length = Duration::from_millis(bytes / BYTES_PER_PAUSE_MS).clamp(self.pause_length, PAUSE_MAX);
        *self = Self { is_ascending, pause: Some((now, rows)), pause_length, ..Self::new(rows) };
    }

    /// The time until the current pause ends.
    pub fn pause_left(&self, now: Instant) -> Option<Duration> {
        self.pause.map(|(began, _)| (began + self.pause_length).saturating_duration_since(now))
    }

    pub fn is_running(&self) -> bool {
        self.pause.is_some()
    }

    pub fn is_ascending(&self) -> bool {
        self.is_ascending
    }

    /// Postpones the remaining chunks until the load has ended.
    pub fn postpone(&mut self) {
        self.is_ascending = false;
    }

    /// Call it when no chunk remains to be written.
    pub fn finish(&mut self) {
        self.is_filling = false;
    }

    pub fn state(&mut self, rows: usize, now: Instant) -> LoadState {
        let Some((began, earlier_rows)) = self.pause else {
            return if self.is_filling { LoadState::Filling } else { LoadState::None };
        };
        if now < began + self.pause_length {
            LoadState::Running
        } else if rows > earlier_rows + earlier_rows / ENDED_DIVISOR {
            self.rows_before = rows;
            self.pause = Some((now, rows));
            LoadState::Running
        } else {
            let pause_length = (PAUSE_GROWTH * self.pause_length).min(PAUSE_MAX);
            *self = Self { is_filling: true, pause_length, ..Self::new(rows) };
            LoadState::Ended
        }
    }
}

#[cfg(test)]
mod tests;
