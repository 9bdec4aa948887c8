//! Buffers the changes of one range of a relation's keys that its files in the column cache (its *chunks*) lack.
//!
//! A chunk cannot be modified. So each later insertion or removal of a row is appended to this log in memory, and a
//! scan combines the chunks with it. This is not the log of the shard.
//!
//! The log only grows, and a sealed segment is never changed. A scan can therefore share the segments instead of
//! copying them.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use hashbrown::hash_table::Entry;
use hashbrown::{HashMap, HashTable};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::range_chunks::Remaining;

const SEGMENT_BYTES: usize = 64 * 1024;
/// The weight and two lengths.
const HEAD_BYTES: usize = 16;

/// For a scan at an earlier LSN: by how much the number of copies of each row has changed since. The scan undoes that.
pub(crate) type LaterChanges = HashMap<Box<[u8]>, i64>;

#[derive(Default)]
pub(crate) struct ChangeLog {
    sealed: Vec<Bytes>,
    open: Vec<u8>,
    pub entries: usize,
    pub bytes: usize,
    /// The number of added rows minus that of the removed ones.
    pub growth: i64,
    /// Set from the first scan until the next change.
    resolved: Option<SharedResolved>,
}

/// What a log and the chunks of its range amount to. The first scan computes it.
pub(crate) type SharedResolved = Arc<Mutex<Option<Arc<Resolved>>>>;

/// The rows that remain of the chunks, and encoded ones with their counts.
pub(crate) struct Resolved {
    pub remaining: Remaining,
    pub added: Vec<(Bytes, i64)>,
}

/// A log as of one moment.
pub(crate) struct SharedLog {
    pub segments: Vec<Bytes>,
    pub entries: usize,
    pub resolved: SharedResolved,
}

pub(crate) struct LogEntry<'a> {
    pub storage_key: &'a [u8],
    pub row: &'a [u8],
    /// The number of added copies of the row. It is negative for a removal.
    pub weight: i64,
}

/// What remains of some changes when equal rows are combined. All counts are positive.
#[derive(Default)]
pub(crate) struct NetChanges {
    pub added: Vec<(Bytes, i64)>,
    pub removed: Vec<(Bytes, i64)>,
}

impl ChangeLog {
    pub fn push(&mut self, LogEntry { storage_key, row, weight }: LogEntry<'_>) {
        self.open.put_i64(weight);
        self.open.put_u32(storage_key.len() as u32);
        self.open.put_u32(row.len() as u32);
        self.open.put_slice(storage_key);
        self.open.put_slice(row);

        self.resolved = None;
        self.entries += 1;
        self.bytes += HEAD_BYTES + storage_key.len() + row.len();
        self.growth += weight;
        if self.open.len() >= SEGMENT_BYTES {
            self.seal();
        }
    }

    /// All changes so far. Later ones are in later segments.
    pub fn segments(&mut self) -> &[Bytes] {
        self.seal();
        &self.sealed
    }

    pub fn share(&mut self) -> SharedLog {
        let resolved = Arc::clone(self.resolved.get_or_insert_default());
        SharedLog { segments: self.segments().to_vec(), entries: self.entries, resolved }
    }

    /// Whether it has changed since the last scan, so that the next one has to read it.
    pub fn is_new(&self) -> bool {
        self.resolved.is_none()
    }

    fn seal(&mut self) {
        if !self.open.is_empty() {
            self.sealed.push(std::mem::take(&mut self.open).into_boxed_slice().into());
        }
    }
}

impl<'a> FromIterator<LogEntry<'a>> for ChangeLog {
    fn from_iter<I: IntoIterator<Item = LogEntry<'a>>>(entries: I) -> Self {
        let mut log = Self::default();
        entries.into_iter().for_each(|entry| log.push(entry));
        log
    }
}

impl NetChanges {
    /// The changes in `segments`, without the `later` ones.
    pub fn of(segments: &[Bytes], later: &LaterChanges) -> Self {
        // Growing would move all entries several times.
        let mut sums = Vec::<(&[u8], Option<&Bytes>, i64)>::with_capacity(entries(segments).count() + later.len());
        let mut indexes = HashTable::<u32>::with_capacity(sums.capacity());
        let logged = segments
            .iter()
            .flat_map(|segment| entries_of(segment).map(move |entry| (entry.row, Some(segment), entry.weight)));
        for (row, segment, weight) in logged.chain(later.iter().map(|(row, weight)| (&row[..], None, -weight))) {
            let row_at = |index: &u32| sums[*index as usize].0;
            match indexes.entry(xxh3_64(row), |index| row_at(index) == row, |index| xxh3_64(row_at(index))) {
                Entry::Occupied(known) => sums[*known.get() as usize].2 += weight,
                Entry::Vacant(vacant) => {
                    vacant.insert(sums.len() as u32);
                    sums.push((row, segment, weight));
                }
            }
        }

        drop(indexes);
        let with_room =
            |sign: i64| Vec::with_capacity(sums.iter().filter(|(_, _, weight)| weight.signum() == sign).count());
        let mut changes = Self { added: with_room(1), removed: with_room(-1) };
        for (row, segment, weight) in sums.into_iter().filter(|(_, _, weight)| *weight != 0) {
            let row = segment.map_or_else(|| Bytes::copy_from_slice(row), |segment| segment.slice_ref(row));
            let list = if weight > 0 { &mut changes.added } else { &mut changes.removed };
            list.push((row, weight.abs()));
        }
        changes
    }
}

pub(super) fn entries(segments: &[Bytes]) -> impl Iterator<Item = LogEntry<'_>> {
    segments.iter().flat_map(|segment| entries_of(segment))
}

fn entries_of(mut segment: &[u8]) -> impl Iterator<Item = LogEntry<'_>> {
    std::iter::from_fn(move || {
        let weight = segment.try_get_i64().ok()?;
        let key_bytes = segment.try_get_u32().ok()?;
        let row_bytes = segment.try_get_u32().ok()?;
        let storage_key = segment.split_off(..key_bytes as usize)?;
        Some(LogEntry { storage_key, row: segment.split_off(..row_bytes as usize)?, weight })
    })
}
