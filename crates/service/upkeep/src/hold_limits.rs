//! Limits how long a sink or a view can keep records from being removed.
//!
//! Such a reader *holds* the records that it has not processed, so retention waits for it. A sink that is paused
//! permanently must not fill the disk. So the hold of a record ends a fixed time after it was written.
//!
//! The timestamp of a record cannot show that time, because an import writes records that are already old. The history
//! for `AS OF` can: it has the end that each partition had at an earlier time.

use std::cell::RefCell;
use std::collections::BTreeMap;

use daybook_handle::{Cut, NearestCut, PastPosition, ShardHandle};
use daybook_types::{PartitionId, TimestampMs};

use crate::holds::PartitionHolds;

/// Applies limits as of one moment.
#[derive(Debug)]
pub(crate) struct HoldLimits {
    shard: ShardHandle,
    /// A *cut* has the end offsets of all partitions at one moment. They are cached by their ages, because finding one
    /// can decode the whole history.
    past_cuts: RefCell<BTreeMap<i64, Cut>>,
}

impl HoldLimits {
    pub fn new(shard: &ShardHandle) -> Self {
        Self { shard: shard.clone(), past_cuts: RefCell::default() }
    }

    /// Ends the holds of the records that were written more than `hold_ms` ago. `holds.limited` is the first offset
    /// that a view or a sink needs. The holds of running tables have no limit, and stay as they are.
    pub fn apply(&self, holds: PartitionHolds, id: PartitionId, hold_ms: Option<i64>) -> PartitionHolds {
        let Some((from, hold_ms)) = holds.limited.zip(hold_ms) else { return holds };
        let mut past_cuts = self.past_cuts.borrow_mut();
        let cut = past_cuts.entry(hold_ms).or_insert_with(|| self.cut_before(hold_ms));
        PartitionHolds { limited: Some(cut.partition(id).map_or(from, |cut| cut.end.max(from))), ..holds }
    }

    /// A cut that is at least `age_ms` old. It is empty, so that no hold ends, if the history does not reach back that
    /// far, or while the clock is not trusted for deleting data by age.
    fn cut_before(&self, age_ms: i64) -> Cut {
        let Some(now_ms) = self.shard.clock().trusted_ms() else { return Cut::empty() };
        let time = self.shard.expired_before(TimestampMs(now_ms.saturating_sub(age_ms)));
        match self.shard.nearest_cut(PastPosition::Time(time)) {
            NearestCut::Exact(cut) | NearestCut::Earlier(cut) => cut,
            NearestCut::BeforeHistory { .. } => Cut::empty(),
        }
    }
}
