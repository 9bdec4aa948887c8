//! The deletions that a keyed input remembers, in the order in which they can be forgotten.

use super::{Cache, LastRow, Sorted, StateError, split_time, time_prefix};
use crate::{Arena, KeyedChange};

/// Limits the uncommitted state that one call adds.
const FORGOTTEN_MAX: usize = 256 * 1024;

/// For each partition: the offset followed by the key, with the timestamp as the value.
pub(crate) struct Deletions(pub Sorted);

impl Deletions {
    pub fn push(&mut self, change: &KeyedChange, key: &[u8]) -> Result<(), StateError> {
        let row = [&time_prefix(change.offset), key].concat();
        self.0.put(&change.partition.to_be_bytes(), &row, 1, &time_prefix(change.time_ms))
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
