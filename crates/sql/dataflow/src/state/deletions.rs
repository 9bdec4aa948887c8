//! A queue of the deleted keys that a keyed table still remembers, in the order of their offsets.
//!
//! A deletion cannot be forgotten at once. An older change of its key can still arrive, for example from a transaction
//! that commits later, and must not bring the row back. But remembering all deleted keys would make the state grow
//! without limit. So `LastRows` adds each deletion here, and removes the oldest ones when its owner knows that no such
//! change can follow.
//!
//! A *keyed table* has the last row of each key of a topic, and `LastRows` is the state in which a materialized view
//! keeps these rows. The queue is a `Sorted`, which keeps byte strings in order. Its `put` takes the name of a queue, a
//! string, a count and a value, and removes the string if the count is 0. `time_prefix` and `split_time` encode and
//! decode any `i64` so that its bytes sort, also an offset.

use super::{Cache, LastRow, RowVersion, Sorted, StateError, split_time, time_prefix};
use crate::{Arena, KeyedChange};

/// Limits the uncommitted state that one call adds.
const FORGOTTEN_MAX: usize = 256 * 1024;
/// Limits the time of one call of [`Deletions::take_part`].
const EXAMINED_MAX: usize = 1024;

/// For each partition: the offset followed by the key, with the timestamp as the value.
pub(crate) struct Deletions(pub Sorted);

impl Deletions {
    pub fn push(&mut self, change: &KeyedChange, key: &[u8]) -> Result<(), StateError> {
        let row = [&time_prefix(change.offset), key].concat();
        self.0.append(&change.partition.to_be_bytes(), &row, &time_prefix(change.time_ms))
    }

    /// Adds a deletion of `key` that has left the queue without being forgotten. That happens if it hides a row of the
    /// same key in another partition.
    pub fn push_if_missing(&mut self, key: &[u8], deletion: &RowVersion) -> Result<(), StateError> {
        let queue = deletion.partition.to_be_bytes();
        let row = [&time_prefix(deletion.offset), key].concat();
        if self.0.read(&queue, &row, |_| ())?.is_none() {
            self.0.put(&queue, &row, 1, &time_prefix(deletion.time_ms))?;
        }
        Ok(())
    }

    /// Examines some deletions from `cursor` on and before the offset `end`, and removes those whose keys `is_taken`
    /// accepts. Returns the next cursor, or `None` at the end.
    pub fn take_part(
        &mut self,
        partition: i32,
        (cursor, end): (&[u8], i64),
        mut is_taken: impl FnMut(&[u8]) -> Result<bool, StateError>,
    ) -> Result<Option<Vec<u8>>, StateError> {
        let queue = partition.to_be_bytes();
        let mut part = Arena::default();
        let mut next = None;
        self.0.ascend(&queue, cursor, |deletion| {
            match part.len() < EXAMINED_MAX && split_time(deletion.row).0 < end {
                true => part.push(deletion.row),
                false => next = Some(deletion.row.to_vec()),
            }
            next.is_none()
        })?;

        for row in part.iter() {
            if is_taken(split_time(row).1)? {
                self.0.put(&queue, row, 0, &[])?;
            }
        }
        // The queue is a B+ tree, whose branches can still have copies of the removed keys. After an erasure, none may
        // remain.
        self.0.renew_branches(&queue, cursor, next.as_deref())?;
        Ok(next.filter(|row| split_time(row).0 < end))
    }

    /// Removes the oldest deletions of a partition from `rows`, while `is_final` accepts their offset and timestamp.
    pub fn forget(
        &mut self,
        rows: &mut Cache<LastRow>,
        partition: i32,
        is_final: &dyn Fn(i64, i64) -> bool,
    ) -> Result<(), StateError> {
        let queue = partition.to_be_bytes();
        let mut due = Arena::default();
        let mut first_kept = None;
        self.0.ascend(&queue, &[], |deletion| {
            match due.len() < FORGOTTEN_MAX && is_final(split_time(deletion.row).0, split_time(deletion.value).0) {
                true => due.push(deletion.row),
                false => first_kept = Some(deletion.row.to_vec()),
            }
            first_kept.is_none()
        })?;

        for (offset, key) in due.iter().map(split_time) {
            rows.update(key, |last| last.forget_deletion(partition, offset))?;
        }
        self.0.remove_range(&queue, &[], first_kept.as_deref(), |_| ())
    }
}
