//! A *cut* translates one LSN into offsets: for each partition, where it ended and which transactions were open.
//! Queries and views use cuts to read several partitions as of the same moment.
//!
//! A record is visible at a cut if it is below its partition's end at that cut, is not a control record, and does not
//! belong to a transaction that is aborted or open at the cut. A transaction therefore becomes fully visible at the LSN
//! of its commit, even while an older one is open.
//!
//! The state keeps the changes of the partition ends for the recent entries in memory, and calls them *steps*. All cuts
//! here are computed from those.
//!
//! The reads extend `ShardHandle` (`handle.rs`), a member's access to the replicated log, whose `derived` is the
//! applied state. There, `steps.range()` is the oldest and the latest remembered LSN, and `steps.at(lsn, topics)` gives
//! the partitions of these topics at one of them, or all partitions for `None`.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_state::apply::{Cuts, StepChanges, Steps};
use daybook_state::partition::PartitionCut;
use daybook_types::codec::Codec;
use daybook_types::{Lsn, PartitionId, PartitionIndex, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::handle::ShardHandle;

const FORMAT_VERSION: u8 = 1;

/// Partitions as of one LSN. Clones are cheap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct Cut {
    pub lsn: Lsn,
    /// The log's clock at this LSN, if known.
    pub time: TimestampMs,
    partitions: Arc<Cuts>,
}

impl Cut {
    /// The cut before the first entry.
    pub fn empty() -> Self {
        Self { lsn: Lsn(0), time: TimestampMs::NONE, partitions: Arc::default() }
    }

    pub fn new(lsn: Lsn, time: TimestampMs, partitions: BTreeMap<PartitionId, PartitionCut>) -> Self {
        Self { lsn, time, partitions: Arc::new(partitions) }
    }

    /// All partitions at the end of `steps`, or those of `topics`.
    pub fn latest(steps: &Steps, topics: Option<&[TopicId]>) -> Self {
        let (_, latest) = steps.range();
        Self::new(latest, steps.time_at(latest), steps.at(latest, topics).unwrap_or_default())
    }

    /// All partitions as of `lsn`, if `steps` have it.
    pub fn at(steps: &Steps, lsn: Lsn) -> Option<Self> {
        Some(Self::new(lsn, steps.time_at(lsn), steps.at(lsn, None)?))
    }

    /// See [`ShardHandle::cuts_after`]. The cuts are built while the result is read, which no longer needs `steps`.
    pub fn all_after(
        steps: &Steps,
        lsn: Lsn,
        topics: &[TopicId],
        max: usize,
    ) -> Option<impl Iterator<Item = Self> + use<>> {
        let mut partitions = steps.at(lsn.min(steps.range().1), Some(topics))?;
        let cut = move |StepChanges { lsn, time, partitions: changed }| {
            partitions.extend(changed);
            Self::new(lsn, time, partitions.clone())
        };
        Some(steps.changes_after(lsn, topics, max).into_iter().map(cut))
    }

    /// One partition as of this cut, or `None` if it did not exist or is not part of the cut.
    pub fn partition(&self, id: PartitionId) -> Option<&PartitionCut> {
        self.partitions.get(&id)
    }

    /// Ascending by topic and number.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &PartitionCut)> {
        self.partitions.iter().map(|(id, cut)| (*id, cut))
    }

    /// The partitions of one topic, ascending.
    pub fn of_topic(&self, topic: TopicId) -> impl Iterator<Item = (PartitionId, &PartitionCut)> {
        let first = PartitionIndex(i32::MIN);
        let last = PartitionIndex(i32::MAX);
        let range = PartitionId { topic, index: first }..=PartitionId { topic, index: last };
        self.partitions.range(range).map(|(id, cut)| (*id, cut))
    }

    /// The same cut, restricted to these partitions.
    pub fn of(&self, partitions: impl IntoIterator<Item = PartitionId>) -> Self {
        let found = |id| self.partition(id).map(|cut| (id, cut.clone()));
        Self::new(self.lsn, self.time, partitions.into_iter().filter_map(found).collect())
    }
}

impl ShardHandle {
    /// All partitions now, exactly as of one LSN.
    pub fn cut(&self) -> Cut {
        self.inspect_steps(|steps| Cut::latest(steps, None))
    }

    /// The partitions of `topics` now, exactly as of one LSN.
    pub fn cut_of(&self, topics: &[TopicId]) -> Cut {
        self.inspect_steps(|steps| Cut::latest(steps, Some(topics)))
    }

    /// All partitions as of `lsn`. `None` if it isn't applied yet or no longer remembered.
    pub fn cut_at(&self, lsn: Lsn) -> Option<Cut> {
        self.inspect_steps(|steps| Cut::at(steps, lsn))
    }

    /// All partitions as of the latest LSN whose entries were all proposed at `time` or before.
    pub fn cut_at_time(&self, time: TimestampMs) -> Option<Cut> {
        let lsn = self.derived.inspect_steps(|steps| steps.lsn_at_time(time))?;
        self.cut_at(lsn)
    }

    /// Cuts of `topics` after `lsn`: one per LSN at which any of them changed, oldest first, at most `max`. `None` if
    /// the history after `lsn` is no longer available; continue from [`Self::cut_of`].
    pub fn cuts_after(&self, lsn: Lsn, topics: &[TopicId], max: usize) -> Option<Vec<Cut>> {
        self.inspect_steps(|steps| Cut::all_after(steps, lsn, topics, max)).map(Iterator::collect)
    }

    /// Calls `look` with the recent steps. Apply is blocked meanwhile, so keep it short.
    pub fn inspect_steps<T>(&self, look: impl FnOnce(&Steps) -> T) -> T {
        self.derived.inspect_steps(look)
    }
}
