//! Deletes the state that an operator keeps for time windows which have closed.
//!
//! Suppose that a view counts orders for each hour, and that the watermark of its table passes 13:00. No later row can
//! belong to the hour before that, so its count is final. In general, if a part of an operator's key has a watermark,
//! no later input can have a key below it. The state of such a key is deleted without a retraction, so the row stays in
//! the result, and the state does not grow with time.
//!
//! `compile/time.rs` attaches a `Closing` to each such operator, and the dataflow runs it after the operator.
//!
//! The *watermark* of a table is the time before which it gets no more rows. A *dataflow* is the graph of incremental
//! operators (*nodes*) that maintains a materialized view, and a *step* is one update of it. A *retraction* removes a
//! row from the result.

use datafusion::common::cast::as_timestamp_microsecond_array;
use daybook_query::ColumnWatermark;

use crate::codec::RowCodec;
use crate::state::{DueKeys, OperatorState};
use crate::{DataflowError, Times};

pub(crate) struct Closing {
    /// The encoding of the keys of all the operator's states.
    pub key_codec: RowCodec,
    /// The part of the key that has the watermark.
    pub column: usize,
    pub watermark: ColumnWatermark,
    /// A stored queue of the keys that have state, ordered by their time.
    pub keys: DueKeys,
}

impl Closing {
    /// Call it after the operator has processed the input of the step.
    pub fn step(&mut self, mut states: Vec<&mut dyn OperatorState>, times: &Times) -> Result<(), DataflowError> {
        for keys in states.iter_mut().map(|state| state.take_new_keys()).filter(|keys| !keys.is_empty()) {
            let columns = self.key_codec.decode(keys.iter())?;
            let key_times = as_timestamp_microsecond_array(&columns[self.column])?;
            self.keys.add(key_times.iter().zip(keys.iter()).filter_map(|(time, key)| Some((time?, key))).collect())?;
        }

        let Some(watermark) = self.watermark.at(&times.watermarks_us) else { return Ok(()) };
        for key in self.keys.take(watermark)?.iter() {
            states.iter_mut().try_for_each(|state| state.remove_key(key))?;
        }
        Ok(())
    }
}
