//! Remembers the hashes of the keys that the latest SQL transactions have written to a partition.
//!
//! A transaction must not commit if another one has written the same key meanwhile. Its session compares the keys up to
//! some offset, but more records can arrive before the commit is applied, and the state machine (*apply*) cannot decode
//! records. For example, two sessions have both checked up to offset 40, and write the keys 1 and 2. The first commit
//! appends offset 40, and leaves the hash of key 1 here. The second has another hash, so it is accepted too.
//!
//! If the hashes of some records are not known, for example because a Kafka producer wrote them, the lookup says so.

use std::collections::VecDeque;

use daybook_types::Offset;
use daybook_types::codec::Codec;

/// Enough for the transactions that are in flight at one time. It affects which commits are accepted, so it can change
/// only with a new version of the rules of apply.
const HASHES_MAX: usize = 1024;
const FORMAT_VERSION: u8 = 1;

/// Includes the key of every record that became visible from `start` up to `end`.
///
/// It also includes the keys of all SQL transactions that end after the first item.
#[derive(Debug, Default, Codec)]
#[codec(version = FORMAT_VERSION)]
pub(crate) struct RecentKeys {
    start: Offset,
    end: Offset,
    /// Each with the end of the partition after its transaction, ascending by that.
    hashes: VecDeque<(Offset, u32)>,
}

impl RecentKeys {
    /// Returns key hashes that include those of all records from `start` up to the partition's `end`. `None` if some
    /// are unknown.
    pub fn between(&self, start: Offset, end: Offset) -> Option<impl Iterator<Item = u32>> {
        (end == self.end && (self.start..=end).contains(&start)).then(|| self.after(start))
    }

    /// Returns key hashes that include those of all SQL transactions that have ended after `start`. `None` if some are
    /// unknown.
    pub fn of_sql_after(&self, start: Offset) -> Option<impl Iterator<Item = u32>> {
        self.hashes.front().is_none_or(|(first, _)| *first <= start).then(|| self.after(start))
    }

    /// Adds a transaction that has appended its records, or its marker, from `start` up to `end`.
    pub fn push(&mut self, start: Offset, end: Offset, hashes: &[u32]) {
        if hashes.is_empty() || hashes.len() > HASHES_MAX {
            // The item only marks where the known keys begin.
            *self = Self { start: end, end, hashes: [(end, 0)].into() };
            return;
        }
        if start != self.end {
            self.start = start;
        }

        self.end = end;
        self.hashes.extend(hashes.iter().map(|hash| (end, *hash)));
        let excess = self.hashes.len().saturating_sub(HASHES_MAX);
        self.start = self.hashes.drain(..excess).next_back().map_or(self.start, |(offset, _)| offset.max(self.start));
    }

    /// Passes the records of an open transaction, which become visible only with its marker. Returns whether it has changed.
    pub fn pass_uncommitted(&mut self, start: Offset, end: Offset) -> bool {
        let is_next = self.end == start;
        if is_next {
            self.end = end;
        }
        is_next
    }

    fn after(&self, start: Offset) -> impl Iterator<Item = u32> {
        self.hashes.iter().rev().take_while(move |(offset, _)| *offset > start).map(|(_, hash)| *hash)
    }
}
