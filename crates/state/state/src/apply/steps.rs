//! Remembers how the recent entries have changed the partitions, so that readers can see all partitions as of one LSN.
//!
//! A query that joins two topics must not see a transaction in one and miss it in the other. It needs a *cut*: the end
//! and the open transactions of each partition at one LSN. So for each entry, a *step* has the new cuts of the
//! partitions that it changed. For example, if LSN 7 moves a partition to offset 10 and LSN 9 to offset 12, its cut at
//! LSN 8 ends at 10. Views advance from one step to the next.
//!
//! Nothing is stored per record, and the oldest steps are dropped to bound the memory. This is not replicated state.
//! After a restart, it begins with the steps that are still exact in the stored history (`as_of_history.rs`), so that a
//! table which is behind the checkpoint can repeat them.

use std::collections::{BTreeMap, VecDeque};

use daybook_types::{Lsn, PartitionId, PartitionIndex, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::partition::PartitionCut;

/// Maximum entries in the history: seconds under the heaviest load, days under light load.
pub const STEPS_MAX: usize = 131_072;
/// Changes of partitions that are remembered over all steps.
const CHANGES_MAX: usize = 262_144;
/// An update has at most this many steps and changes more than there are partitions.
const UPDATE_CHANGES_MAX: usize = 256;

/// Partitions at one LSN.
pub type Cuts = BTreeMap<PartitionId, PartitionCut>;

/// The new cuts of the partitions that an entry changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepChanges {
    pub lsn: Lsn,
    pub time: TimestampMs,
    pub partitions: Vec<(PartitionId, PartitionCut)>,
}

/// What a copy of the steps needs to reach the LSN `to`.
#[derive(Debug, Serialize, Deserialize)]
pub enum StepsUpdate {
    /// All steps after the end of the copy.
    Continued { to: Lsn, steps: Vec<StepChanges> },
    /// The copy is too far behind, or has a deleted partition. It begins again with these partitions.
    Restarted { to: Lsn, time: TimestampMs, partitions: Cuts },
}

/// The retained history.
#[derive(Debug)]
pub struct Steps {
    /// The oldest LSN for which cuts are available.
    from: Lsn,
    /// The clock at `from`; none if that isn't known.
    from_time: TimestampMs,
    /// The LSN up to which steps were noted.
    to: Lsn,
    /// The entries after `from` that changed partitions or the clock.
    steps: VecDeque<RecentStep>,
    /// The partitions they changed, in the same order.
    changed: VecDeque<PartitionId>,
    partitions: BTreeMap<PartitionId, History>,
    steps_max: usize,
    /// A copy that ends at this LSN or earlier can have a partition that was deleted.
    forgot_at: Lsn,
}

#[derive(Clone, Copy, Debug)]
struct RecentStep {
    lsn: Lsn,
    time: TimestampMs,
    /// Number of items in `changed` that belong to this step.
    changes: u32,
}

/// A partition's cuts.
#[derive(Debug, Default)]
struct History {
    /// The cut at `Steps::from`; `None` if the partition did not exist yet.
    before: Option<PartitionCut>,
    /// Later cuts, by LSN.
    after: VecDeque<(Lsn, PartitionCut)>,
}

impl Steps {
    /// Starts the history at `from` with the given cuts.
    pub(crate) fn new(from: Lsn, partitions: impl Iterator<Item = (PartitionId, PartitionCut)>) -> Self {
        let history = |cut| History { before: Some(cut), after: VecDeque::new() };
        Self {
            from,
            from_time: TimestampMs::NONE,
            to: from,
            steps: VecDeque::new(),
            changed: VecDeque::new(),
            partitions: partitions.map(|(id, cut)| (id, history(cut))).collect(),
            steps_max: STEPS_MAX,
            forgot_at: Lsn(0),
        }
    }

    /// An empty copy, for another process. It keeps `steps_max` of the steps that [`Self::follow`] adds.
    pub fn copy(steps_max: usize) -> Self {
        Self::new(Lsn(0), std::iter::empty()).with_steps_max(steps_max)
    }

    pub(crate) fn with_clock(self, from_time: TimestampMs) -> Self {
        Self { from_time, ..self }
    }

    /// Extends the steps to a checkpoint at `lsn` with these partitions. `None` if the steps do not lead to them.
    pub(crate) fn up_to_checkpoint(mut self, lsn: Lsn, clock: TimestampMs, partitions: &Cuts) -> Option<Self> {
        for (id, cut) in partitions {
            self.partitions.entry(*id).or_insert_with(|| History { before: Some(cut.clone()), after: VecDeque::new() });
        }

        if self.to > lsn || self.time_at(self.to) != clock {
            return None;
        }
        self.to = lsn;
        (self.at(lsn, None)? == *partitions).then_some(self)
    }

    fn with_steps_max(mut self, steps_max: usize) -> Self {
        self.steps_max = steps_max;
        self
    }

    /// Forgets all steps, and keeps the current cuts.
    pub(crate) fn forget_steps(&mut self) {
        while !self.steps.is_empty() {
            self.forget_oldest();
        }
    }

    /// Records the new cuts of the partitions that an entry changed. Each partition must appear once.
    pub(crate) fn note(
        &mut self,
        lsn: Lsn,
        time: TimestampMs,
        changes: impl Iterator<Item = (PartitionId, PartitionCut)>,
    ) {
        self.to = lsn;
        let before = self.changed.len();
        for (id, cut) in changes {
            self.partitions.entry(id).or_default().after.push_back((lsn, cut));
            self.changed.push_back(id);
        }
        let changes = (self.changed.len() - before) as u32;
        if changes > 0 || time > self.steps.back().map_or(self.from_time, |last| last.time) {
            // Make room first. One step beyond the limit would double the capacity, and a ring uses all of its memory.
            while !self.steps.is_empty() && (self.steps.len() >= self.steps_max || self.changed.len() > CHANGES_MAX) {
                self.forget_oldest();
            }
            self.steps.push_back(RecentStep { lsn, time, changes });
        }
    }

    /// Removes a deleted partition from all cuts, including earlier ones.
    pub(crate) fn forget(&mut self, partition: PartitionId) {
        self.partitions.remove(&partition);
        self.forgot_at = self.to;
    }

    /// The update for a copy that ends at `known`, or that is empty.
    pub fn update_after(&self, known: Option<Lsn>) -> StepsUpdate {
        let to = self.to;
        let continued = known.filter(|known| *known >= self.from && *known > self.forgot_at);
        match continued.and_then(|known| self.few_steps_after(known)) {
            Some(steps) => StepsUpdate::Continued { to, steps },
            None => {
                let partitions = self.at(to, None).unwrap_or_default();
                StepsUpdate::Restarted { to, time: self.time_at(to), partitions }
            }
        }
    }

    /// Applies an update to a copy. Updates can arrive in any order, if each is for an LSN that the copy had reached.
    pub fn follow(&mut self, update: StepsUpdate) {
        if update.to() < self.to {
            return;
        }

        match update {
            StepsUpdate::Continued { to, steps } => {
                let known = self.to;
                for step in steps.into_iter().filter(|step| step.lsn > known) {
                    self.note(step.lsn, step.time, step.partitions.into_iter());
                }
                self.to = to;
            }
            StepsUpdate::Restarted { to, time, partitions } => {
                *self = Self::new(to, partitions.into_iter()).with_clock(time).with_steps_max(self.steps_max);
            }
        }
    }

    /// One partition at an `lsn` within [`Self::range`]. `None` if it did not exist.
    pub fn partition_at(&self, id: PartitionId, lsn: Lsn) -> Option<&PartitionCut> {
        self.partitions.get(&id)?.at(lsn)
    }

    /// The oldest and the latest LSN for which cuts are available.
    pub fn range(&self) -> (Lsn, Lsn) {
        (self.from, self.to)
    }

    /// The partitions at `lsn`, all or those of `topics`. `None` if that is out of range.
    pub fn at(&self, lsn: Lsn, topics: Option<&[TopicId]>) -> Option<Cuts> {
        if lsn < self.from || lsn > self.to {
            return None;
        }
        let cut_of = |(id, history): (&PartitionId, &History)| Some((*id, history.at(lsn)?.clone()));
        Some(match topics {
            None => self.partitions.iter().filter_map(cut_of).collect(),
            Some(topics) => topics.iter().flat_map(|topic| self.of_topic(*topic)).filter_map(cut_of).collect(),
        })
    }

    /// Changes to `topics` after `after`, one item per LSN in ascending order, at most `max`.
    pub fn changes_after(&self, after: Lsn, topics: &[TopicId], max: usize) -> Vec<StepChanges> {
        let mut found: BTreeMap<Lsn, Vec<(PartitionId, PartitionCut)>> = BTreeMap::new();
        for (id, history) in topics.iter().flat_map(|topic| self.of_topic(*topic)) {
            let first = history.after.partition_point(|(lsn, _)| *lsn <= after);
            for (lsn, cut) in history.after.range(first..).take(max) {
                if found.len() >= max && found.last_key_value().is_some_and(|(last, _)| lsn > last) {
                    break;
                }
                found.entry(*lsn).or_default().push((*id, cut.clone()));
                if found.len() > max {
                    found.pop_last();
                }
            }
        }
        let step = |(lsn, partitions)| StepChanges { lsn, time: self.time_at(lsn), partitions };
        found.into_iter().map(step).collect()
    }

    /// The first LSN of the history at which the clock is at least `time`, with the clock there.
    pub fn clock_reaches(&self, time: TimestampMs) -> Option<(Lsn, TimestampMs)> {
        if self.from_time >= time {
            return Some((self.from, self.from_time));
        }
        self.steps.get(self.steps.partition_point(|step| step.time < time)).map(|step| (step.lsn, step.time))
    }

    /// The clock at `lsn`.
    pub fn time_at(&self, lsn: Lsn) -> TimestampMs {
        match self.steps.partition_point(|step| step.lsn <= lsn) {
            0 => self.from_time,
            after => self.steps[after - 1].time,
        }
    }

    /// The latest LSN whose entries were all proposed at `time` or before. `None` if that is no longer known.
    pub fn lsn_at_time(&self, time: TimestampMs) -> Option<Lsn> {
        match self.steps.iter().position(|step| step.time > time) {
            None => Some(self.to),
            Some(0) if self.from_time == TimestampMs::NONE || self.from_time > time => None,
            Some(first_later) => Some(Lsn(self.steps[first_later].lsn.0 - 1)),
        }
    }

    /// `None` if the steps after `known` are larger than a cut of all partitions.
    fn few_steps_after(&self, known: Lsn) -> Option<Vec<StepChanges>> {
        let mut room = self.partitions.len() + UPDATE_CHANGES_MAX;
        let mut changed = self.changed.iter().rev();
        let mut found = Vec::new();
        for RecentStep { lsn, time, changes } in self.steps.iter().rev().take_while(|step| step.lsn > known) {
            room = room.checked_sub(1 + *changes as usize)?;
            let ids = changed.by_ref().take(*changes as usize);
            let partitions = ids.filter_map(|id| Some((*id, self.partition_at(*id, *lsn)?.clone()))).collect();
            found.push(StepChanges { lsn: *lsn, time: *time, partitions });
        }
        found.reverse();
        Some(found)
    }

    fn of_topic(&self, topic: TopicId) -> impl Iterator<Item = (&PartitionId, &History)> {
        let first = PartitionIndex(i32::MIN);
        let last = PartitionIndex(i32::MAX);
        self.partitions.range(PartitionId { topic, index: first }..=PartitionId { topic, index: last })
    }

    fn forget_oldest(&mut self) {
        let Some(step) = self.steps.pop_front() else { return };
        self.from = step.lsn;
        self.from_time = step.time;
        for id in self.changed.drain(..step.changes as usize) {
            // A deleted partition has no history, or that of a recreated partition.
            let Some(history) = self.partitions.get_mut(&id) else { continue };
            while history.after.front().is_some_and(|(lsn, _)| *lsn <= step.lsn) {
                history.before = history.after.pop_front().map(|(_, cut)| cut);
            }

            // Otherwise each partition that was once busy would keep the memory for a whole history.
            if history.after.capacity() > 4 * history.after.len() {
                history.after.shrink_to(2 * history.after.len());
            }
        }
    }
}

impl StepsUpdate {
    /// The LSN at which a copy ends after this update.
    pub fn to(&self) -> Lsn {
        let (Self::Continued { to, .. } | Self::Restarted { to, .. }) = self;
        *to
    }
}

impl History {
    fn at(&self, lsn: Lsn) -> Option<&PartitionCut> {
        match self.after.partition_point(|(changed, _)| *changed <= lsn) {
            0 => self.before.as_ref(),
            after => self.after.get(after - 1).map(|(_, cut)| cut),
        }
    }
}

#[cfg(test)]
mod tests;
