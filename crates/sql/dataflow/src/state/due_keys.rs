//! A stored queue of keys, ordered by the time at which their state must be examined. With it, an operator finds the
//! state to delete when a *watermark* (the time before which no more rows arrive) advances, without scanning all its
//! keys. One step of the view takes a limited number, and the rest remain as a backlog.
//!
//! The keys that one step adds for one time share a stored row, so a key costs little more than its bytes.
//!
//! The queue is a `Sorted`, a stored B+ tree of byte strings (*rows*) for each key. Only its empty key is used. Each
//! row is a time, encoded so that its bytes sort, followed by keys of the operator.

use daybook_kv::TablesBatch;

use super::{OperatorState, Size, Sorted, StateError, split_time, time_prefix};
use crate::{Arena, varint};

/// The keys in one stored row.
const ROW_KEYS_MAX: usize = 32;
/// The keys that one step examines. Their state is loaded, and its deletion stays in memory until a commit.
const STEP_KEYS_MAX: usize = 16 * 1024;
/// The size of those keys.
const STEP_BYTES_MAX: usize = 1024 * 1024;

pub(crate) struct DueKeys {
    queue: Sorted,
    has_backlog: bool,
}

impl DueKeys {
    pub fn new(queue: Sorted) -> Self {
        Self { queue, has_backlog: false }
    }

    pub fn add(&mut self, mut keys: Vec<(i64, &[u8])>) -> Result<(), StateError> {
        keys.sort_unstable_by_key(|(time, _)| *time);
        for keys in keys.chunk_by(|a, b| a.0 == b.0).flat_map(|keys| keys.chunks(ROW_KEYS_MAX)) {
            let mut row = time_prefix(keys[0].0).to_vec();
            keys.iter().for_each(|(_, key)| varint::put_bytes(&mut row, key));
            self.queue.put(&[], &row, 1, &[])?;
        }
        Ok(())
    }

    /// Removes and returns the earliest keys whose time is before `end`, as many as one step may examine. A key can repeat.
    pub fn take(&mut self, end: i64) -> Result<Arena, StateError> {
        let mut keys = Arena::default();
        let mut bytes = 0;
        let mut first_kept = None;
        self.queue.ascend(&[], &[], |found| {
            let (time, mut rest) = split_time(found.row);
            if time >= end || keys.len() >= STEP_KEYS_MAX || bytes >= STEP_BYTES_MAX {
                first_kept = Some(found.row.to_vec());
                return false;
            }

            bytes += rest.len();
            while let Some(key) = varint::take_bytes(&mut rest) {
                keys.push(key);
            }
            true
        })?;

        self.has_backlog = first_kept.as_ref().is_some_and(|row| split_time(row).0 < end);
        if !keys.is_empty() {
            self.queue.remove_range(&[], &[], first_kept.as_deref(), |_| ())?;
        }
        Ok(keys)
    }
}

impl OperatorState for DueKeys {
    fn size(&self) -> Size {
        self.queue.size()
    }

    fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), StateError> {
        self.queue.commit_into(batch)
    }

    fn shrink(&mut self) {
        self.queue.shrink();
    }

    fn has_backlog(&self) -> bool {
        self.has_backlog
    }
}
