//! The *feed*, with which the node tells the SQL process what its last entries have changed.
//!
//! After each write, a table needs the new ends of its partitions and the new records, and a SQL write needs the ends of
//! all partitions. A request for each would wake two threads. So the node sends one [`Update`] after an entry that has
//! changed a watched topic, and the SQL process answers such requests from what it has got, in [`Recent`].
//!
//! The feed only saves requests. It has few steps and only small batches, and a reader that needs more asks the node.
//!
//! Invariant: [`Recent`] gives an answer only if the counters in shared memory show that it is current.
//!
//! A *cut* has the end and the open transactions of each partition at one LSN, and a *step* has the partitions that one
//! entry has changed.

use std::collections::VecDeque;
use std::ops::Range;

use daybook_handle::{Answer, BatchRange, Cut, Query, ShardHandle};
use daybook_state::apply::{ChangeCounters, Metadata, Steps, StepsUpdate};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

/// The steps that the SQL process keeps.
const STEPS_MAX: usize = 4096;
/// If an update has more steps, the readers of its topics are probably behind, and read many batches at once.
const STEPS_WITH_BATCHES_MAX: usize = 16;
/// The size of a batch is known only after it was read, so its records are counted first.
const BATCH_RECORDS_MAX: i64 = 64;
const UPDATE_BYTES_MAX: usize = 32 * 1024;
/// With [`UPDATE_BYTES_MAX`], this limits their memory to 4 MiB.
const KEPT_BATCHES_MAX: usize = 128;

/// What has changed after an LSN.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Update {
    pub steps: StepsUpdate,
    /// The value of [`removals`] before the batches were read.
    removals: u64,
    batches: Vec<NewBatches>,
}

/// What one step has added to a partition.
#[derive(Debug, Serialize, Deserialize)]
struct NewBatches {
    partition: PartitionId,
    offsets: Range<Offset>,
    batches: BatchRange,
}

/// What the SQL process has learned from the updates.
#[derive(Debug)]
pub(crate) struct Recent {
    counters: ChangeCounters,
    steps: Steps,
    /// The last cut of all partitions that was requested. Writes ask for it often, and it is as large as the catalog.
    latest: Option<Cut>,
    removals: u64,
    /// Oldest first.
    batches: VecDeque<NewBatches>,
}

impl Update {
    /// The changes after `known`, with the small batches of the watched topics. It reads no file.
    pub fn after(known: Option<Lsn>, shard: &ShardHandle, counters: ChangeCounters) -> Self {
        let removals = removals(counters);
        let (steps, appends) = shard.inspect_steps(|all| {
            let update = all.update_after(known);
            let appends = small_appends(all, &update, counters);
            (update, appends)
        });

        let mut room = UPDATE_BYTES_MAX;
        let read = |(partition, offsets): (PartitionId, Range<Offset>)| {
            let is_readable = room > 0 && shard.is_hot(partition, offsets.start);
            let batches = is_readable.then(|| shard.read_batches(partition, offsets.clone(), room))?.ok()?;
            let fits = batches.batches.len() <= room && batches.next_offset == offsets.end;
            room = room.saturating_sub(batches.batches.len());
            fits.then_some(NewBatches { partition, offsets, batches })
        };
        Self { steps, removals, batches: appends.into_iter().filter_map(read).collect() }
    }
}

impl Recent {
    /// Begins with the first update of the feed.
    pub fn new(counters: ChangeCounters, first: Update) -> Self {
        let mut recent =
            Self { counters, steps: Steps::copy(STEPS_MAX), latest: None, removals: 0, batches: VecDeque::new() };
        recent.add(first);
        recent
    }

    pub fn lsn(&self) -> Lsn {
        self.steps.range().1
    }

    pub fn add(&mut self, Update { steps, removals, batches }: Update) {
        self.add_steps(steps);
        if std::mem::replace(&mut self.removals, removals) != removals {
            self.batches.clear();
        }

        self.batches.extend(batches);
        self.batches.drain(..self.batches.len().saturating_sub(KEPT_BATCHES_MAX));
    }

    pub fn add_steps(&mut self, steps: StepsUpdate) {
        self.steps.follow(steps);
        self.latest = None;
    }

    /// `None` if the node must answer.
    pub fn answer(&mut self, query: &Query) -> Option<Answer> {
        let is_current = self.lsn() >= self.counters.applied();
        match query {
            Query::Cut() if is_current => Some(Answer::Cut(self.latest_cut())),
            Query::CutOf(topics) if is_current => Some(Answer::CutOf(Cut::latest(&self.steps, Some(topics)))),
            Query::CutAt(lsn) if is_current => Cut::at(&self.steps, *lsn).map(|cut| Answer::CutAt(Some(cut))),
            // An idle view asks this whenever a statement needs it at a later LSN, and its position can be of any age.
            Query::CutsAfter(lsn, topics, _) if self.are_unchanged(topics, *lsn) => {
                Some(Answer::CutsAfter(Some(vec![])))
            }
            Query::CutsAfter(lsn, topics, max) if self.are_unchanged(topics, self.lsn()) => {
                Cut::all_after(&self.steps, *lsn, topics, *max).map(|cuts| Answer::CutsAfter(Some(cuts.collect())))
            }
            Query::Batches(partition, offsets) if self.removals == removals(self.counters) => {
                let found = self.batches.iter().rfind(|new| new.partition == *partition && new.offsets == *offsets)?;
                Some(Answer::Batches(Ok(found.batches.clone())))
            }
            _ => None,
        }
    }

    /// All partitions at [`Self::lsn`].
    pub fn latest_cut(&mut self) -> Cut {
        self.latest.get_or_insert_with(|| Cut::latest(&self.steps, None)).clone()
    }

    fn are_unchanged(&self, topics: &[TopicId], after: Lsn) -> bool {
        !topics.iter().any(|topic| self.counters.may_have_changed(*topic, after))
    }
}

/// The offsets that each step of `update` has added to a watched partition, if they are few. A partition with an open
/// transaction is omitted, because the transaction can still be aborted.
fn small_appends(all: &Steps, update: &StepsUpdate, counters: ChangeCounters) -> Vec<(PartitionId, Range<Offset>)> {
    let StepsUpdate::Continued { steps, .. } = update else { return Vec::new() };
    let with_partitions = steps.iter().flat_map(|step| step.partitions.iter().map(|(id, cut)| (step.lsn, *id, cut)));
    let watched = with_partitions.filter(|(_, id, cut)| counters.is_watched(id.topic) && cut.open.is_empty());

    let appends = watched.filter_map(|(lsn, id, cut)| Some((id, all.partition_at(id, Lsn(lsn.0 - 1))?.end..cut.end)));
    let small = appends.filter(|(_, offsets)| (1..=BATCH_RECORDS_MAX).contains(&(offsets.end.0 - offsets.start.0)));
    if steps.len() <= STEPS_WITH_BATCHES_MAX { small.collect() } else { Vec::new() }
}

/// A number that increases with each trim, compaction and erasure.
fn removals(counters: ChangeCounters) -> u64 {
    counters.trim_count() + counters.compaction_count() + counters.version(Metadata::Erasures)
}
