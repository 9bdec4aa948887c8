//! Keys in the order of the times at which their state must be examined.
//!
//! The keys that one step adds for one time share a stored row, so a key costs little more than its bytes.

use super::{Sorted, StateError, split_time, time_prefix};
use crate::{Arena, varint};

/// The keys in one stored row.
const ROW_KEYS_MAX: usize = 32;

pub(crate) struct DueKeys(pub Sorted);

impl DueKeys {
    pub fn add(&mut self, mut keys: Vec<(i64, &[u8])>) -> Result<(), StateError> {
        keys.sort_unstable_by_key(|(time, _)| *time);
        for keys in keys.chunk_by(|a, b| a.0 == b.0).flat_map(|keys| keys.chunks(ROW_KEYS_MAX)) {
            let mut row = time_prefix(keys[0].0).to_vec();
            keys.iter().for_each(|(_, key)| varint::put_bytes(&mut row, key));
            self.0.put(&[], &row, 1, &[])?;
        }
        Ok(())
    }

    /// Removes and returns the earliest keys whose time is before `end`, about `max` at most. A key can repeat.
    pub fn take(&mut self, end: i64, max: usize) -> Result<Arena, StateError> {
        let (mut keys, mut first_kept) = (Arena::default(), None);
        self.0.ascend(&[], &[], |found| {
            let (time, mut rest) = split_time(found.row);
            if time >= end || keys.len() >= max {
                first_kept = Some(found.row.to_vec());
                return false;
            }

            while let Some(key) = varint::take_bytes(&mut rest) {
                keys.push(key);
            }
            true
        })?;

        if !keys.is_empty() {
            self.0.remove_range(&[], &[], first_kept.as_deref(), |_| ())?;
        }
        Ok(keys)
    }
}
