//! Remembers which ranges of a key or an index have too many entries for a lookup, so that they are not counted again.
//!
//! `WHERE status = 'paid'` can match most rows. Finding that out takes about as long as the scan that follows. A range that
//! had 16,000 entries still has 15,000 after 1,000 changed rows, so the knowledge expires with the changes, and not with time.
//!
//! A range is known only by a hash, so no value of a row is kept here.

use hashbrown::HashMap;
use parking_lot::Mutex;

const RANGES_MAX: usize = 256;
/// Fewer entries are counted quickly.
const ENTRIES_MIN: usize = 64;

#[derive(Default)]
pub(crate) struct WideRanges {
    changed_rows: u64,
    /// For each range, the value of `changed_rows` at which it can be empty.
    known: Mutex<HashMap<u64, u64>>,
}

impl WideRanges {
    pub fn note_changes(&mut self, rows: usize) {
        self.changed_rows += rows as u64;
    }

    /// Notes that `range` has at least this many entries now.
    pub fn note(&self, range: u64, entries: usize) {
        if entries < ENTRIES_MIN {
            return;
        }

        let mut known = self.known.lock();
        if known.len() >= RANGES_MAX {
            known.clear();
        }
        known.insert(range, self.changed_rows + entries as u64);
    }

    /// Whether `range` is certain to have at least three quarters of `entries`.
    pub fn has_about(&self, range: u64, entries: usize) -> bool {
        self.known.lock().get(&range).is_some_and(|empty_at| *empty_at > self.changed_rows + entries as u64 / 4 * 3)
    }
}

#[cfg(test)]
mod tests;
