//! Reads ranges of keys from the key-value store of a table or view. A scan (`scan.rs`) uses this for the ranges that
//! have no files in the column cache, and `work.rs` uses it to write those files.
//!
//! The store has the rows of the last checkpoint under their encoded keys, and newer rows are only in memory. For
//! example, the store has the keys 1, 2 and 3, and since then 2 was updated and 4 inserted. `open_ranges` returns 1 and
//! 3 from the store, and 2 and 4 from memory, in the order of the keys. If the scan is for an LSN before that
//! insertion, `weights_after_by_range` reports +1 for row 4, and the scan subtracts it.
//!
//! `keys_between` divides a large range, so that several threads can read it.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::read::snapshot::{Entries, Snapshot};
use crate::state::chunks::change_log::LaterChanges;
use crate::state::chunks::ranges::KeyBounds;
use crate::state::result::{ResultRows, Rows};
use crate::types::error::SnapshotError;

/// The current entries of each range, ascending. They do not change afterwards, and can have no rows.
pub(crate) fn open_ranges(result: &ResultRows, ranges: &[KeyBounds]) -> Vec<Entries> {
    let mut changed = vec![Vec::new(); ranges.len()];
    if !ranges.is_empty() {
        for (storage_key, rows) in result.changed() {
            if let Some(index) = range_of(ranges, storage_key) {
                changed[index].push((Bytes::copy_from_slice(storage_key), rows.clone()));
            }
        }
    }

    let open =
        |(bounds, changed): (&KeyBounds, _)| merged(Box::new(result.stored_range(&bounds.start, &bounds.end)), changed);
    ranges.iter().zip(changed).map(open).collect()
}

/// Up to `count` − 1 ascending keys after `first` and up to `last`, at equal distances.
pub(crate) fn keys_between(first: &[u8], last: &[u8], count: usize) -> Vec<Bytes> {
    let common = first.iter().zip(last).take_while(|(left, right)| left == right).count();
    let [from, to] = [first, last].map(|key| {
        let next_bytes = key[common..].iter().copied().chain(std::iter::repeat(0)).take(8);
        next_bytes.fold(0_u64, |number, byte| (number << 8) | u64::from(byte))
    });

    let distance = to.saturating_sub(from) / count.max(1) as u64;
    let key = |number: u64| Bytes::from([&first[..common], &(from + number * distance).to_be_bytes()].concat());
    (1..count as u64).filter(|_| distance > 0).map(key).collect()
}

impl Snapshot<'_> {
    /// For each of `ranges`, by how much the count of each row has changed after the LSN. A scan subtracts this from the
    /// latest rows.
    pub(crate) fn weights_after_by_range(&self, ranges: &[KeyBounds]) -> Result<Vec<LaterChanges>, SnapshotError> {
        let mut later = vec![LaterChanges::new(); ranges.len()];
        let published = &*self.state;
        for piece in self.later_changes()? {
            let change = self.relation.load_recent_change(published, piece)?;
            let rows = published.window.encoded(&change, &published.codec).map_err(|error| self.unreadable(error))?;
            for (index, weight) in change.batch.weights.iter().enumerate() {
                if let Some(range) = range_of(ranges, &rows.storage_key(index)) {
                    *later[range].entry(rows.row(index).into()).or_default() += weight;
                }
            }
        }
        Ok(later)
    }
}

/// `ranges` must be ascending, and can have gaps.
fn range_of(ranges: &[KeyBounds], storage_key: &[u8]) -> Option<usize> {
    let index = ranges.partition_point(|bounds| bounds.end[..] <= *storage_key);
    ranges.get(index).filter(|bounds| bounds.start[..] <= *storage_key).map(|_| index)
}

/// An entry of `changed` replaces the stored one with the same key.
fn merged(stored: Entries, mut changed: Vec<(Bytes, Rows)>) -> Entries {
    changed.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
    let mut stored = stored.peekable();
    let mut changed = changed.into_iter().peekable();
    Box::new(std::iter::from_fn(move || {
        let order = match (stored.peek(), changed.peek()) {
            (Some(Ok((old, _))), Some((new, _))) => old.cmp(new),
            (Some(_), _) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if order == Ordering::Equal {
            stored.next();
        }
        if order == Ordering::Less { stored.next() } else { changed.next().map(Ok) }
    }))
}
