//! Deletes the state of closed windows.
//!
//! If a part of an operator's key has a watermark, no later input can have a key below it. The output for such a key is
//! final, so its state is deleted without a retraction.

use datafusion::common::cast::as_timestamp_microsecond_array;

use crate::codec::RowCodec;
use crate::state::{DueKeys, State};
use crate::time::ColumnWatermark;
use crate::{DataflowError, Times};

/// The keys that one step deletes, in addition to as many as it has added. Deletions stay in memory until a commit.
pub(crate) const CLOSED_KEYS_MAX: usize = 128 * 1024;

pub(crate) struct Closing {
    /// The encoding of the keys of all the operator's states.
    pub key_codec: RowCodec,
    /// The part of the key that has the watermark.
    pub column: usize,
    pub watermark: ColumnWatermark,
    pub keys: DueKeys,
}

impl Closing {
    /// Call it after the operator has processed the input of the step.
    pub fn step(&mut self, mut states: Vec<&mut dyn State>, times: &Times) -> Result<(), DataflowError> {
        let mut added = 0;
        for keys in states.iter_mut().map(|state| state.take_new_keys()).filter(|keys| !keys.is_empty()) {
            let columns = self.key_codec.decode(keys.iter())?;
            let key_times = as_timestamp_microsecond_array(&columns[self.column])?;
            self.keys.add(key_times.iter().zip(keys.iter()).filter_map(|(time, key)| Some((time?, key))).collect())?;
            added += keys.len();
        }

        let Some(watermark) = self.watermark.at(times) else { return Ok(()) };
        for key in self.keys.take(watermark, CLOSED_KEYS_MAX + added)?.iter() {
            states.iter_mut().try_for_each(|state| state.remove_key(key))?;
        }
        Ok(())
    }
}
