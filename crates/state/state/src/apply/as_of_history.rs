//! Remembers where all partitions ended at earlier LSNs and times, for queries with `AS OF`.
//!
//! A record has an offset, but no LSN. To read as of LSN 500, a query needs the *cut* of that LSN: the end and the open
//! transactions of each partition. So for each entry, this history has a *step* with the new cuts of the partitions
//! that the entry has changed. The cut at an LSN is the result of all steps up to it. Checkpoints store the history,
//! but the outcome of a command never depends on it.
//!
//! Keeping every step would take too much space, so older ones are combined. Steps are kept in blocks, and a new block
//! has level 0. When a level has too many blocks, its two oldest become one block of the next level, in which
//! neighboring steps are joined. The size therefore grows with the logarithm of the number of entries.
//!
//! For example, a partition ends at offset 10 after LSN 499, at 12 after LSN 500, and at 15 after LSN 501. The last two
//! steps are joined to "LSNs 500 to 501: offset 15". The cuts at 499 and 501 are still exact. A request for LSN 500 now
//! gets the cut at 499, marked as not exact.
//!
//! This file also records when each topic last lost records, because a query as of an earlier LSN could then be
//! incomplete. `steps.rs` has the recent steps in a form that is faster to search.
//!
//! A *checkpoint* is the snapshot of the replicated state on disk, from which a restart continues. The `clock` of a
//! step is the time of the log after that entry. An *event topic* is one whose keys name event streams.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_types::codec::{Codec, DecodeError, Reader};
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};

use crate::apply::{Cuts, Steps};
use crate::partition::PartitionCut;

const FORMAT_VERSION: u8 = 1;
/// A block is full with this many steps and changes of partitions, which take about 60 KB.
const BLOCK_ITEMS: usize = 2048;
const LEVEL_BLOCKS_MAX: usize = 16;
/// Limits the work of one entry. On average, a new block needs one merge.
const MERGES_MAX: usize = 2;

/// All steps that are still known. A clone shares the full blocks.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The full blocks by their first LSN: level and encoded steps. Older blocks have the same or a higher level.
    blocks: BTreeMap<Lsn, (u8, Bytes)>,
    /// The steps after the last full block.
    open: Vec<HistoryStep>,
    open_items: usize,
    /// The blocks that were changed or removed since the last checkpoint.
    changed: BTreeSet<Lsn>,
    applied: Lsn,
}

/// The latest known cut that is not after a requested position.
#[derive(Debug, PartialEq, Eq)]
pub struct PastCut {
    pub lsn: Lsn,
    pub clock: TimestampMs,
    pub partitions: Cuts,
    /// False if entries between this cut and the requested position can be missing.
    pub is_exact: bool,
}

/// For each topic, when it began and when it last lost records.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    pub topics: BTreeMap<TopicId, Removal>,
    pub changed: BTreeSet<TopicId>,
}

/// The entries after which a reader of a topic finds other records than before. LSN 0 means never.
#[derive(Clone, Copy, Debug, Default, Codec)]
pub struct Removal {
    pub trimmed: Lsn,
    pub compacted: Lsn,
    /// The entry that gave the topic its name. Before it, the name belonged to another topic or to none.
    pub created: Lsn,
    /// The entry that made it an event topic, if it is one now.
    pub became_event_topic: Lsn,
}

/// Stands for the set of all event topics. It counts as trimmed when a topic with records leaves the set.
pub const ALL_EVENT_TOPICS: TopicId = TopicId::from_bytes([0; 16]);

/// The effect of the entries from `first` to `last`, inclusive.
#[derive(Clone, Debug, Codec)]
struct HistoryStep {
    first: Lsn,
    last: Lsn,
    clock: TimestampMs,
    changes: Vec<(PartitionId, PartitionCut)>,
}

impl History {
    /// Searches for the cut at `lsn` or at `time`, whichever is earlier. `None` if the history begins later.
    ///
    /// This decodes all earlier blocks, so call it on a clone.
    pub fn find(&self, lsn: Lsn, time: TimestampMs) -> Option<PastCut> {
        let mut partitions = Cuts::new();
        let mut clock = None;
        let full = self.blocks.values().flat_map(|(_, bytes)| steps_of(bytes));

        for step in full.chain(self.open.iter().cloned()) {
            if step.last > lsn || step.clock > time {
                let is_exact = lsn < step.first || step.first == step.last;
                let lsn = lsn.min(Lsn(step.first.0.saturating_sub(1)));
                return Some(PastCut { lsn, clock: clock?, partitions, is_exact });
            }
            partitions.extend(step.changes);
            clock = Some(step.clock);
        }
        Some(PastCut { lsn: lsn.min(self.applied), clock: clock?, partitions, is_exact: true })
    }

    /// Reports each known end of a partition, oldest first, with the times between which its new records were written.
    ///
    /// This decodes all blocks, so call it on a clone.
    pub fn visit_ends(&self, mut visit: impl FnMut(PartitionId, Offset, RangeInclusive<TimestampMs>)) {
        let full = self.blocks.values().flat_map(|(_, bytes)| steps_of(bytes));
        let mut previous = None;

        for step in full.chain(self.open.iter().cloned()).filter(|step| step.clock.0 > 0) {
            let since = previous.replace(step.clock).filter(|_| step.first < step.last).unwrap_or(step.clock);
            step.changes.iter().for_each(|(id, cut)| visit(*id, cut.end, since..=step.clock));
        }
    }

    /// The latest steps, which are all exact. A change is left out unless its partition `existed` at its LSN as it does now.
    pub(crate) fn exact_steps(&self, existed: &dyn Fn(&PartitionId, Lsn) -> bool) -> Option<Steps> {
        let first_exact = self.blocks.iter().find(|(_, (level, _))| *level == 0).map(|(first, _)| *first);
        let first_exact = first_exact.or(self.open.first().map(|step| step.first))?;

        let full = self.blocks.values().flat_map(|(_, bytes)| steps_of(bytes));
        let mut all = full.chain(self.open.iter().cloned()).map(|mut step| {
            step.changes.retain(|(id, _)| existed(id, step.last));
            step
        });

        let mut partitions = Cuts::new();
        let first = all.find(|step| {
            partitions.extend(step.changes.iter().cloned());
            step.first >= first_exact
        })?;

        let mut steps = Steps::new(first.last, partitions.into_iter()).with_clock(first.clock);
        all.for_each(|step| steps.note(step.last, step.clock, step.changes.into_iter()));
        Some(steps)
    }

    /// The first LSN that has a cut.
    pub fn oldest(&self) -> Option<Lsn> {
        self.blocks.keys().next().copied().or(self.open.first().map(|step| step.first))
    }

    /// Adds an entry. Partitions for which `exists` is false are removed from the blocks that are merged.
    pub(crate) fn note(
        &mut self,
        lsn: Lsn,
        clock: TimestampMs,
        changes: Vec<(PartitionId, PartitionCut)>,
        exists: &dyn Fn(&PartitionId) -> bool,
    ) {
        self.applied = lsn;
        if changes.is_empty() && self.open.last().is_some_and(|step| step.clock == clock) {
            return;
        }

        self.open_items += 1 + changes.len();
        self.open.push(HistoryStep { first: lsn, last: lsn, clock, changes });
        self.changed.insert(self.open[0].first);

        if self.open_items >= BLOCK_ITEMS {
            self.blocks.insert(self.open[0].first, (0, encode(0, &self.open)));
            self.open.clear();
            self.open_items = 0;
            for _ in 0..MERGES_MAX {
                self.merge(exists);
            }
        }
    }

    /// Adds a stored block of a checkpoint at `applied`.
    pub(crate) fn restore(&mut self, first: Lsn, bytes: Bytes, applied: Lsn) -> Result<(), DecodeError> {
        let (level, steps) = decode(bytes.clone())?;
        if level == 0 && items(&steps) < BLOCK_ITEMS {
            self.open_items = items(&steps);
            self.open = steps;
        } else {
            self.blocks.insert(first, (level, bytes));
        }

        self.applied = applied;
        Ok(())
    }

    /// The blocks that changed since the last call; `None` for a removed one.
    pub(crate) fn take_changes(&mut self) -> Vec<(Lsn, Option<Bytes>)> {
        let changed = std::mem::take(&mut self.changed);
        let value = |first: Lsn| match self.open.first() {
            Some(step) if step.first == first => Some(encode(0, &self.open)),
            _ => self.blocks.get(&first).map(|(_, bytes)| bytes.clone()),
        };
        changed.into_iter().map(|first| (first, value(first))).collect()
    }

    /// Merges the two oldest blocks of a level that has too many.
    fn merge(&mut self, exists: &dyn Fn(&PartitionId) -> bool) {
        let blocks: Vec<_> = self.blocks.iter().map(|(first, (level, _))| (*first, *level)).collect();
        let crowded = blocks.chunk_by(|a, b| a.1 == b.1).rfind(|level| level.len() > LEVEL_BLOCKS_MAX);
        let Some(&[(older, level), (newer, _), ..]) = crowded else { return };

        let both = [older, newer].into_iter().filter_map(|first| self.blocks.remove(&first));
        let mut steps: Vec<_> = both.flat_map(|(_, bytes)| steps_of(&bytes)).collect();
        steps.iter_mut().for_each(|step| step.changes.retain(|(id, _)| exists(id)));

        // The first step stays, so that the beginning of the history does not move.
        let fixed = usize::from(older == blocks[0].0);
        while steps.len() > fixed + 1 && items(&steps[fixed..]) > BLOCK_ITEMS {
            let mut rest = steps.split_off(fixed).into_iter();
            while let Some(step) = rest.next() {
                steps.push(rest.next().into_iter().fold(step, HistoryStep::followed_by));
            }
        }

        let level = level.saturating_add(1);
        self.blocks.insert(older, (level, encode(level, &steps)));
        self.changed.extend([older, newer]);
    }
}

impl Removals {
    pub fn of(&mut self, topic: TopicId) -> &mut Removal {
        self.changed.insert(topic);
        self.topics.entry(topic).or_default()
    }

    /// Records that `topic` was created or altered at `lsn`, or that it was deleted unless it `exists`.
    pub fn note_change(&mut self, lsn: Lsn, topic: &Topic, exists: bool, has_records: bool) {
        let removal = self.of(topic.id);
        if removal.created == Lsn(0) {
            removal.created = lsn;
        }

        let was_event_topic = removal.became_event_topic > Lsn(0);
        let is_event_topic = exists && topic.settings.streams;
        if is_event_topic != was_event_topic {
            removal.became_event_topic = if is_event_topic { lsn } else { Lsn(0) };
        }
        if was_event_topic && !is_event_topic && has_records {
            self.of(ALL_EVENT_TOPICS).trimmed = lsn;
        }
    }

    pub fn forget(&mut self, topic: TopicId) {
        self.changed.extend(self.topics.remove(&topic).map(|_| topic));
    }
}

impl HistoryStep {
    /// Joins this step with the one after it.
    fn followed_by(self, mut next: Self) -> Self {
        // The sort is stable, so the later cut of a partition remains.
        next.changes.extend(self.changes);
        next.changes.sort_by_key(|(id, _)| *id);
        next.changes.dedup_by_key(|(id, _)| *id);
        Self { first: self.first, ..next }
    }
}

fn items(steps: &[HistoryStep]) -> usize {
    steps.iter().map(|step| 1 + step.changes.len()).sum()
}

fn steps_of(block: &Bytes) -> Vec<HistoryStep> {
    decode(block.clone()).expect("a block was encoded here, or checked when it was restored").1
}

fn encode(level: u8, steps: &[HistoryStep]) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| {
        out.u8(level);
        out.list(steps.iter());
    })
}

fn decode(bytes: Bytes) -> Result<(u8, Vec<HistoryStep>), DecodeError> {
    daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get)
}

#[cfg(test)]
mod tests;
