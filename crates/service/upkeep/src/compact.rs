//! Compacts a partition, which removes every record that a later record of the same key has superseded. Each member
//! does that for its own files: its `Worker` (`cleaner.rs`) calls `compact` repeatedly, on a thread of its own.
//!
//! Suppose that the files are compacted up to offset 100, and the key `a` has records at 40, 120 and 180. The offsets
//! from 100 on are *dirty*. A table, a view or a sink *holds* the records that it still needs, here those from 200 on.
//! The order of the steps makes it safe to stop at any point:
//!
//! 1. The offsets 100 to 199 are read into a *key map*, which has the latest offset of each key: 180 for `a`.
//! 2. The leader writes its *decision* to the log: the partition will be compacted up to 200. From then on, every
//!    member may drop superseded records below that offset.
//! 3. The segments are rewritten without 40 and 120. A checkpoint, which saves the state of the log with its list of
//!    segments, then installs them in place of the old ones. `Takeover` waits for that.
//! 4. The files record that they are compacted up to 200, in a checkpoint that includes all rewritten segments.
//!
//! After a crash, compaction resumes from the offset recorded in the files. A tombstone is removed only below that
//! offset, where no earlier record of its key remains.
//!
//! The topics are in the main log, `self.shard`. The files of a partition can belong to that or to a further log, a
//! *data shard*. `holder` is the one that has them, and has nothing to do with the holds of readers.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_catalog::{Topic, TopicSettings};
use daybook_command::{CompactedTo, CompactionBounds};
use daybook_handle::{ReadError, ShardHandle};
use daybook_record::{batches, decode};
use daybook_segment::{PartitionFiles, RewriteError, RewriteFilter, Rewritten};
use daybook_state::partition::PartitionLog;
use daybook_types::{Offset, PartitionId};

use crate::cleaner::Worker;
use crate::compaction_filter::{Bounds, CompactionFilter, is_aborted};
use crate::compaction_plan::{Compactable, Dirty, Plan, groups, plan};
use crate::early_compaction::fills_segment;
use crate::error::CleanerError;
use crate::holds::HoldList;
use crate::key_map::KeyMap;
use crate::key_ranges::KeyRanges;
use crate::omitted_values::OmittedValues;
use crate::retention::{Limits, start_kept};
use crate::rewrite::{Pace, Stop, Takeover};

/// Bytes per read while the key map is built.
pub(crate) const READ_BYTES: usize = 1024 * 1024;
/// Number of retries, and the delay between them, for a segment that another task is rewriting.
const BUSY_TRIES_MAX: usize = 50;
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before a failed compaction of a partition is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// How long and how often the leader of a data shard checks whether the decision, which is made in the main shard, has
/// reached its own replica.
const BOUNDS_WAIT_MAX: Duration = Duration::from_secs(10);
const BOUNDS_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often, and at which interval, a decision checks whether the views have reported after a change of the definitions.
const REPORT_TRIES_MAX: usize = 100;
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

/// The result of a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    pub partition: PartitionId,
    /// How far its files are compacted now.
    pub to: Offset,
    pub keys: usize,
    pub segments: usize,
    pub records_removed: u64,
    pub bytes_before: u64,
    pub bytes_after: u64,
}

/// A partition that needs compaction.
struct Due {
    /// The shard that has its files.
    holder: ShardHandle,
    topic: Arc<Topic>,
    partition: PartitionId,
    plan: Plan,
}

impl Worker {
    /// Compacts the partition that needs it most, if any. A failure is logged, and that partition is skipped for a
    /// while.
    pub fn compact(&mut self) -> Result<Option<Compacted>, CleanerError> {
        let Some((due, holds)) = self.most_due() else { return Ok(None) };
        let topic = &due.topic;
        let partition = due.partition;

        metrics::gauge!("daybook_compaction_running").set(1.0);
        let began = Instant::now();
        let result = self.compact_partition(&due, &holds);
        metrics::gauge!("daybook_compaction_running").set(0.0);
        let done = match result {
            Ok(done) => done,
            // A replica that has closed or has no leader must not interrupt the work for other shards.
            Err(error) if error.is_end() && !due.holder.is_data_shard() => return Err(error),
            Err(error) => {
                if !error.is_end() {
                    metrics::counter!("daybook_compactions_total", "result" => "failed").increment(1);
                    tracing::error!(%partition, topic = %topic.name, %error, "a partition can't be compacted; trying again later");
                }
                self.failed.insert(partition, Instant::now());
                return Ok(Some(Compacted { partition, ..Compacted::default() }));
            }
        };
        self.failed.remove(&partition);
        metrics::counter!("daybook_compactions_total", "result" => "finished").increment(1);
        metrics::counter!("daybook_compaction_records_removed_total").increment(done.records_removed);
        // A batch that is compressed again without some of its records can be larger than before.
        let bytes_freed = done.bytes_before.saturating_sub(done.bytes_after);
        metrics::counter!("daybook_compaction_bytes_freed_total").increment(bytes_freed);
        metrics::histogram!("daybook_compaction_seconds").record(began.elapsed().as_secs_f64());
        tracing::info!(
            %partition, topic = %topic.name, to = done.to.0, keys = done.keys, segments = done.segments, removed = done.records_removed,
            bytes_before = done.bytes_before, bytes_after = done.bytes_after, elapsed = ?began.elapsed(), "compacted a partition"
        );
        Ok(Some(done))
    }

    /// Returns the partition that needs compaction most, and the readers that its plan has considered.
    fn most_due(&mut self) -> Option<(Due, HoldList)> {
        self.failed.retain(|_, since| since.elapsed() < RETRY_INTERVAL);
        let mut most: Option<Due> = None;
        let mut count = 0;
        // The holds depend on the configs, so they must not be older than these.
        let catalog = self.shard.catalog();
        let holds = self.hold_list();
        for topic in catalog.topics().filter(|topic| topic.settings.is_compacted()) {
            for partition in topic.partition_ids().filter(|id| !self.failed.contains_key(id)) {
                let Some(holder) = self.only_holder(partition) else { continue };
                let Some(plan) = self.plan(&holder, topic, partition, &holds) else { continue };
                count += 1;
                let is_more = most.as_ref().is_none_or(|due| {
                    (plan.is_resumed, plan.dirty_ratio) > (due.plan.is_resumed, due.plan.dirty_ratio)
                });
                if is_more {
                    most = Some(Due { holder, topic: Arc::clone(topic), partition, plan });
                }
            }
        }
        metrics::gauge!("daybook_compaction_partitions_due").set(f64::from(count));
        metrics::gauge!("daybook_compaction_partitions_failed").set(self.failed.len() as f64);
        Some((most?, holds))
    }

    /// The shard on this member that has all records of the partition.
    pub(crate) fn only_holder(&self, partition: PartitionId) -> Option<ShardHandle> {
        let holder = self.shard.holder(partition, self.shard.partition(partition)?.start_offset)?;
        // A placement means that the newer records of the partition are in another shard.
        holder.placement(partition).is_none().then_some(holder)
    }

    /// Chooses the offsets to compact, or returns `None` if nothing is due. A decision that is not carried out yet
    /// comes first. Otherwise only the leader plans: early compaction, or else by Kafka's rule, up to the first held
    /// offset.
    fn plan(&self, holder: &ShardHandle, topic: &Topic, partition: PartitionId, holds: &HoldList) -> Option<Plan> {
        let files = holder.files().get(partition).filter(|files| !self.waits_after_start(&topic.settings, files))?;
        let log = holder.log(partition)?;
        let (start, stable, decided) = log.look(|tail| (tail.start, tail.stable, tail.compaction));
        let compactable = Compactable {
            segments: &files.segments(),
            start,
            stable,
            compacted_to: files.compacted_to(),
            decided_to: decided.to,
            now: self.time_for_age(topic.settings.min_compaction_lag_ms),
        };
        // An unreadable segment is reported when it is compacted.
        let plan_for =
            |compactable| plan(&topic.settings, compactable, |base| files.first_timestamp(base).ok().flatten());
        // A follower only carries out what the leader has decided.
        if compactable.decided_to > compactable.dirty_from() {
            return plan_for(compactable);
        }
        holder.leads()?;
        // The topic of a table can be compacted *early*, before its segments are full (`early_compaction.rs`).
        if let Ok(Some(early)) = self.plan_early(topic, &files, compactable, holds) {
            return Some(early);
        }

        let due = plan_for(compactable)?;
        // Early compaction closes segments before they are full, which must not make Kafka's rule due.
        if topic.settings.compaction_delay_ms.is_some()
            && !fills_segment(&topic.settings, &files, compactable).unwrap_or(true)
        {
            return None;
        }

        match self.first_held(holds, topic, &files) {
            Some(held) if held < due.dirty.to => plan_for(Compactable { stable: held, ..compactable }),
            _ => Some(due),
        }
    }

    /// The first offset that compaction must leave to the readers of a partition. The `limited` hold, which is that of
    /// views and sinks, does not protect records that are older than the topic's limit for such holds.
    fn first_held(&self, holds: &HoldList, topic: &Topic, files: &PartitionFiles) -> Option<Offset> {
        let mut held = holds.limits.apply(holds.of(topic, files.id()), files.id(), topic.settings.hold_ms_limit());
        if let Some(from) = held.limited
            && let Some(age_ms) = topic.settings.compaction_hold_ms_limit()
        {
            let limits = Limits { age_ms: Some(age_ms), bytes: None };
            let now = self.time_for_age(age_ms);
            held.limited = start_kept(&files.segments(), from, Offset(i64::MAX), limits, now).or(held.limited);
        }
        held.first()
    }

    /// Whether a reader that was created after the plan needs records before `to`. Building the key map can take minutes.
    fn has_new_reader(
        &self,
        due: &Due,
        planned: &HoldList,
        files: &PartitionFiles,
        to: Offset,
    ) -> Result<bool, CleanerError> {
        if due.plan.is_resumed {
            return Ok(false);
        }
        if due.holder.is_data_shard() {
            self.runtime.block_on(self.shard.catch_up())?;
        }
        if !planned.is_outdated() {
            return Ok(false);
        }

        // After a change of the definitions, the readers must report their positions again, and hold all records until
        // then. Without this wait, a statement about any other table would discard the key map.
        let mut holds = self.hold_list();
        for _ in 0..REPORT_TRIES_MAX {
            if holds.is_reported() {
                break;
            }
            self.stop.sleep(REPORT_INTERVAL)?;
            holds = self.hold_list();
        }
        Ok(self.first_held(&holds, &due.topic, files).is_some_and(|held| held < to))
    }

    /// Takes the four steps. The result is empty if the partition is gone, a new reader needs its records, or there is
    /// no decision.
    fn compact_partition(&mut self, due: &Due, holds: &HoldList) -> Result<Compacted, CleanerError> {
        let Due { holder, topic, plan, .. } = due;
        let partition = due.partition;
        let gone = Compacted { partition, ..Compacted::default() };
        let (Some(files), Some(log)) = (holder.files().get(partition), holder.log(partition)) else {
            return Ok(gone);
        };

        let stop = self.stop.or_closed(holder.status());
        let mut pace = Pace::new(self.options.bytes_per_second_max, stop.clone());
        let mut takeover = Takeover::new(holder.clone(), self.runtime.clone(), stop.clone());
        // Segments of an earlier rewrite still wait for their checkpoint. Install them first, so that this pass reads
        // them.
        if files.has_unpublished_rewrites() {
            takeover.add(&files, 0);
            takeover.wait()?;
        }

        let omitted = OmittedValues::new(&topic.settings);
        let earlier_ranges = self.key_ranges.take_if(|(id, _)| *id == partition);
        let mut ranges = earlier_ranges.map(|(_, ranges)| ranges).unwrap_or_default();
        let (keys, to) = self.build_key_map(&files, &log, plan.dirty, &omitted, &mut ranges, &mut pace)?;
        ranges.end_key_map();
        if self.has_new_reader(due, holds, &files, to)? {
            return Ok(gone);
        }

        let Some(decided) = self.decide_bounds(holder, partition, to, files.compacted_to(), &stop)? else {
            return Ok(gone);
        };
        // A table can still need a tombstone that has expired, because it also deletes a row in another partition or
        // with another spelling of its key (`needed_tombstones.rs`).
        let expired = files.compacted_to().min(decided.tombstones_below);
        let (needed_tombstones, tombstones_below) =
            self.needed_tombstones(holder, topic, partition, expired, &mut pace)?;
        let bounds = Bounds {
            log: &log,
            start: log.look(|tail| tail.start),
            from: plan.dirty.from,
            to,
            tombstones_below,
            needed_tombstones: &needed_tombstones,
        };

        let mut done = Compacted { partition, to, keys: keys.len(), ..Compacted::default() };
        for bases in groups(&files.segments(), to, topic.settings.segment_bytes) {
            let mut filter = CompactionFilter {
                settings: &topic.settings,
                keys: &keys,
                ranges: &ranges,
                omitted: &omitted,
                bounds,
                pace: &mut pace,
            };
            let Some(rewritten) = self.rewrite(&files, bases, &topic.settings, &mut filter)? else { continue };
            done.bytes_before += rewritten.bytes_before;
            done.bytes_after += rewritten.bytes_after;
            done.records_removed += rewritten.records_removed;
            metrics::counter!("daybook_compaction_bytes_read_total").increment(rewritten.bytes_before);
            if rewritten.is_replaced {
                done.segments += 1;
                metrics::counter!("daybook_compaction_bytes_written_total").increment(rewritten.bytes_after);
                takeover.add(&files, rewritten.bytes_before);
                takeover.wait_if_much()?;
            }
        }

        // Keep the ranges of keys if another pass is likely, so that it can skip batches. A pass that has removed
        // nothing can be the start of a table's first copy that is still running.
        if to < plan.dirty.to || self.key_ranges.is_none() && done.records_removed == 0 {
            self.key_ranges = Some((partition, ranges));
        }

        files.note_compacted(to);
        takeover.add(&files, 0);
        takeover.wait()?;
        if done.records_removed > 0 {
            self.forget_appends(holder, partition, to, &mut pace)?;
        }
        Ok(done)
    }

    /// Returns the latest offset of each key in `dirty`, or in the prefix that fits into the key map, and the offset
    /// reached.
    ///
    /// `ranges` gets the lowest and highest key of each batch, so that a rewrite can skip the batches without a key of
    /// the map. `omitted` recognizes *partial* records, in which a database has left out unchanged values. Such a
    /// record cannot supersede one that has these values.
    fn build_key_map(
        &self,
        files: &PartitionFiles,
        log: &PartitionLog,
        dirty: Dirty,
        omitted: &OmittedValues,
        ranges: &mut KeyRanges,
        pace: &mut Pace,
    ) -> Result<(KeyMap, Offset), CleanerError> {
        let mut keys = KeyMap::new(self.options.key_map_bytes_max);
        let mut at = dirty.from;
        while at < dirty.to {
            let Some(slice) = files.read(at, READ_BYTES)? else { break };
            if slice.first_offset >= dirty.to {
                break;
            }
            for batch in batches(slice.to_bytes()?) {
                let (header, batch) = batch?;
                if header.base_offset >= dirty.to {
                    break;
                }
                pace.worked(header.batch_bytes as u64)?;
                if !header.is_control() && !is_aborted(log, &header) {
                    let decoded = decode(&batch)?;
                    if let Some(invalid) = &decoded.invalid {
                        daybook_handle::report_invalid("compaction", files.id(), invalid);
                    }

                    ranges.add(&header, &decoded.records);
                    for record in decoded.records {
                        let is_dirty = (dirty.from..dirty.to).contains(&record.offset);
                        let Some(key) = record.key.as_ref().filter(|_| is_dirty) else { continue };
                        let added = match omitted.of(&record) {
                            Some(omitted) => keys.put_partial(key, &omitted, record.offset),
                            None => keys.put(key, record.offset),
                        };
                        if added.is_err() {
                            // Keys of this batch that are already in the map are harmless: their records are kept, and
                            // do supersede earlier ones.
                            let to = header.base_offset.max(dirty.from);
                            return if to > dirty.from {
                                Ok((keys, to))
                            } else {
                                Err(CleanerError::MapTooSmall { partition: files.id(), offset: header.base_offset })
                            };
                        }
                    }
                }
            }
            at = slice.next_offset;
        }
        Ok((keys, dirty.to))
    }

    /// Proposes to compact up to `to`, and returns the bounds that `holder` then has. A follower only reads them.
    /// `done_to` is how far the local files are compacted. Returns `None` if the topic was deleted or is no longer
    /// compacted, or if leadership was lost before the decision.
    fn decide_bounds(
        &self,
        holder: &ShardHandle,
        partition: PartitionId,
        to: Offset,
        done_to: Offset,
        stop: &Stop,
    ) -> Result<Option<CompactionBounds>, CleanerError> {
        let local_bounds = || holder.log(partition).map(|log| log.look(|tail| tail.compaction));
        let Some(leader) = self.leader(holder) else { return Ok(local_bounds().filter(|decided| decided.to >= to)) };

        // Apply forgets aborted transactions below `done_to`. Another member may still have their records, and would
        // then serve them as committed.
        let done_to = holder.compacted_by_all(partition, done_to);
        let answer = self.runtime.block_on(leader.propose(CompactedTo { partition, to, done_to }))?;
        let answer = answer.inspect_err(|refusal| tracing::info!(%partition, %refusal, "a compaction was refused"));
        let Ok(decided) = answer else { return Ok(None) };

        // Readers get the bounds from the shard that has the files, so it must have them before any record is removed.
        let began = Instant::now();
        while local_bounds().is_some_and(|local_bounds| {
            local_bounds.to < decided.to || local_bounds.tombstones_below < decided.tombstones_below
        }) {
            if began.elapsed() > BOUNDS_WAIT_MAX {
                return Err(ReadError::Unavailable { shard: holder.id() }.into());
            }
            stop.sleep(BOUNDS_POLL_INTERVAL)?;
        }
        Ok(local_bounds())
    }

    /// Rewrites the segments that begin in `bases` as one. Returns `None` if they no longer exist.
    pub(crate) fn rewrite(
        &self,
        files: &PartitionFiles,
        bases: Range<Offset>,
        settings: &TopicSettings,
        filter: &mut impl RewriteFilter<Error = CleanerError>,
    ) -> Result<Option<Rewritten>, CleanerError> {
        for _ in 0..BUSY_TRIES_MAX {
            return match files.rewrite_run(bases.clone(), settings.index_interval_bytes.into(), filter) {
                Ok(rewritten) => Ok(rewritten),
                Err(RewriteError::Busy) => {
                    self.stop.sleep(BUSY_INTERVAL)?;
                    continue;
                }
                // The topic was deleted.
                Err(RewriteError::Read(daybook_segment::ReadError::Removed)) => Ok(None),
                Err(RewriteError::RewriteFilter(error)) => Err(error),
                Err(RewriteError::NoRoom { need, free }) => Err(CleanerError::NoRoom { need, free }),
                Err(RewriteError::Read(error)) => Err(error.into()),
                Err(RewriteError::Disk(error)) => Err(error.into()),
            };
        }
        Err(CleanerError::Busy { partition: files.id() })
    }
}
