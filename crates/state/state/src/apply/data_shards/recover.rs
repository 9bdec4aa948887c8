//! Continues a data shard that has lost its majority from one remaining replica, for `daybook cluster recover-shard`.
//!
//! A *data shard* is a Raft group that stores the records of some partitions, and *stages* each new batch under a
//! number. The *main shard*, the group of all members, *orders* the batch: it queues a numbered *decision* with its
//! offsets. Trims and changes of topics are decisions too. The data shard *places* (carries out) the decisions in their
//! order, and the main shard then forgets them. So a replica that was behind can need decisions that no longer exist.
//!
//! For example, a partition ends at offset 100 in the remaining replica, and at 130 in the main shard, which keeps
//! running. The queue still has the decision for 120 to 129, and the replica has staged that batch.
//!
//! 1. The main shard applies `RecoverShard`. That makes this replica the only voter, and queues a decision `Recover`.
//! 2. The member of the replica takes a [`RecoveryPlan`] from its state of the main shard: the queued decisions, and an
//!    *outline* with the present state of the partitions, which replaces the forgotten decisions.
//! 3. It closes the replica, and calls [`RecoveryPlan::carry_out`] on its state. That fills 100 to 119 with a batch
//!    without records, appends the staged batch at 120, and returns 100 to 119 as lost.
//!
//! A report of the loss runs the same plan on a copy of that state.
//!
//! Invariant: afterwards the replica has the partitions of the main shard with the same ends, and has every record that
//! was in its own log with a decision, or in a decision that the main shard still had.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use daybook_catalog::Catalog;
use daybook_command::{CompactedTo, Decision, LostOffsets, MemberId, RecoverShard, ShardRefusal, Stamp};
use daybook_types::{BatchNumber, DecisionNumber, Lsn, Offset, PartitionId, ProducerId, ShardId, Term, TimestampMs};

use super::spread::topic_decision;
use crate::apply::{DerivedState, ShardState};
use crate::partition::{OrderProgress, PartitionLog, Placement};

/// A recovery skips this many batch numbers, so that apply can recognize the orders of a former leader.
pub const SKIPPED_BATCHES: u64 = 1 << 40;
/// The lost replicas can have held elections of which neither the main shard nor the remaining replica knows.
const SKIPPED_TERMS: u64 = 1000;

/// The partitions of a data shard, as the main shard had them at about one time.
#[derive(Debug)]
pub struct ShardOutline {
    shard: ShardId,
    catalog: Arc<Catalog>,
    partitions: BTreeMap<PartitionId, PartitionOutline>,
}

#[derive(Debug)]
struct PartitionOutline {
    log: Arc<PartitionLog>,
    placement: Placement,
    offsets: Range<Offset>,
    compacted_to: Offset,
    /// The first offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
}

/// All that a replica needs from the main shard to continue alone.
#[derive(Debug)]
pub struct RecoveryPlan {
    outline: ShardOutline,
    /// From `progress.placed` on. They include every change that the outline shows, unless it was placed.
    decisions: Vec<Decision>,
    pub progress: OrderProgress,
    /// The term of the data shard that the main shard has recorded.
    pub term: Term,
    time: TimestampMs,
}

impl DerivedState {
    /// The number of the decision that recovers a data shard, and its replica, until that has reported its completion.
    pub fn pending_recovery(&self, shard: ShardId) -> Option<(DecisionNumber, MemberId)> {
        let queue = self.queue(shard)?;
        let order = queue.lock();
        order.decisions.range(0..u64::MAX).find_map(|(number, decision)| match decision {
            Decision::Recover { replica, .. } => Some((DecisionNumber(number), *replica)),
            _ => None,
        })
    }

    /// The first half of [`Self::recovery_plan`]. Apply may continue meanwhile.
    pub fn shard_outline(&self, shard: ShardId) -> ShardOutline {
        let outline = |id: PartitionId| {
            let log = self.log(id)?;
            let placement = log.look(|tail| tail.placement).filter(|placement| placement.shard == shard)?;
            let (offsets, compacted_to) = log.look(|tail| (tail.start..tail.end, tail.compaction.to));
            let producers = log.producers().into_iter();
            let open = producers.filter_map(|(producer, window)| Some((producer, window.open_from()?))).collect();
            Some((id, PartitionOutline { log, placement, offsets, compacted_to, open }))
        };

        let catalog = self.catalog();
        let partitions = catalog.topics().flat_map(|topic| topic.partition_ids()).filter_map(outline).collect();
        ShardOutline { shard, catalog, partitions }
    }

    /// Adds the pending decisions to an outline. The entry that was being applied while the outline was taken must be
    /// complete by now. `None` if the shard does not exist.
    pub fn recovery_plan(&self, outline: ShardOutline, time: TimestampMs) -> Option<RecoveryPlan> {
        let queue = self.queue(outline.shard)?;
        let order = queue.lock();
        let decisions = order.decisions.range(0..u64::MAX).map(|(_, decision)| decision.clone()).collect();
        Some(RecoveryPlan { outline, decisions, progress: order.progress(), term: order.term, time })
    }
}

impl ShardState {
    /// Applies `RecoverShard` in the main shard. It is stale if the replica is not in the map, if the next batch to
    /// order is not `recover.ordered`, or if another recovery is pending.
    pub(crate) fn recover_shard(
        &mut self,
        lsn: Lsn,
        time: TimestampMs,
        recover: &RecoverShard,
    ) -> Result<(), ShardRefusal> {
        let &RecoverShard { shard, replica, .. } = recover;
        let mut map = self.derived.copy_shard_map();
        let info = map.find(shard)?;
        if !info.is_formed {
            return Err(ShardRefusal::Invalid);
        }

        let is_planned = info.replica_on(replica.node) == Some(replica);
        let queue = self.queue(shard);
        let ordered = queue.lock().ordered;
        if !is_planned || ordered != recover.ordered || self.derived.pending_recovery(shard).is_some() {
            return Err(ShardRefusal::Stale);
        }

        let term = Term(info.term().max(recover.term).0.saturating_add(SKIPPED_TERMS));
        let mut order = queue.lock();
        order.decisions.push(Decision::Recover { replica, ordered, term: info.term() });
        order.ordered = ordered.plus(SKIPPED_BATCHES);
        order.term = term;
        drop(order);

        let catalog = self.derived.catalog();
        for topic in recover.damaged.iter().filter(|topic| catalog.topic_by_id(**topic).is_some()) {
            // Readers of the past, such as views and `AS OF`, learn from this that the topic has lost records.
            self.derived.removals.write().of(*topic).trimmed = lsn;
        }

        map.keep_only(shard, replica, term);
        map.end_jobs(time);
        self.publish_shard_map(map);
        Ok(())
    }
}

impl RecoveryPlan {
    /// Whether a recovery is decided that `replica` has not carried out.
    pub fn is_due(&self, replica: &ShardState) -> bool {
        self.unplaced(replica).iter().any(|decision| matches!(decision, Decision::Recover { .. }))
    }

    /// Leaves `replica` with all decisions placed and nothing staged, and returns the offsets that it lacks. It must have
    /// applied its whole log, which ends in `last_term`. `None` if it cannot be from this history.
    pub fn carry_out(&self, replica: &mut ShardState, last_term: Term) -> Option<LostOffsets> {
        (replica.counters.placed <= self.progress.decided).then_some(())?;
        let decisions = self.unplaced(replica);
        self.match_staged(replica, decisions, last_term);
        self.match_topics(replica)?;

        let mut lost = LostOffsets::new();
        for (number, decision) in decisions.iter().enumerate() {
            self.place_if_possible(replica, decision, &decisions[number..], &mut lost);
        }
        for (id, outline) in &self.outline.partitions {
            let epoch = outline.placement.epoch(self.term);
            let stamp = Stamp { offset: outline.offsets.end, epoch, time: self.time, log_append_time: false };
            self.skip_lost(replica, *id, stamp, &[], &mut lost);
        }
        self.remove_records(replica, decisions);

        replica.counters.placed = self.progress.decided;
        replica.derived.staged.lock().batches.restart_at(self.progress.ordered.0);

        lost.sort_by_key(|(id, offsets)| (*id, offsets.start));
        let still_stored = |(id, offsets): (PartitionId, Range<Offset>)| {
            let start = offsets.start.max(replica.partitions.get(&id)?.stored().start);
            (start < offsets.end).then_some((id, start..offsets.end))
        };
        Some(lost.into_iter().filter_map(still_stored).collect())
    }

    /// The decisions of the plan that `replica` has not placed. `counters.placed` is the number of its next decision.
    fn unplaced(&self, replica: &ShardState) -> &[Decision] {
        let placed = replica.counters.placed.0.saturating_sub(self.progress.placed.0);
        self.decisions.get(placed as usize..).unwrap_or_default()
    }

    /// Keeps only the staged batches to which `decisions` refer, or that follow those. `Append` and `Discard` each
    /// consume the oldest staged batch, and `ordered` is the number of the first batch without a decision. So counting
    /// back from it gives the batch that the first of them needs. `restart_at` discards all staged batches.
    fn match_staged(&self, replica: &ShardState, decisions: &[Decision], last_term: Term) {
        let before_recovery = decisions.iter().find_map(|decision| match decision {
            Decision::Recover { ordered, term, .. } => Some((*ordered, *term)),
            _ => None,
        });
        let (ordered, term) = before_recovery.unwrap_or((self.progress.ordered, self.term));
        let decided = decisions.iter().filter(|decision| matches!(decision, Decision::Append(_) | Decision::Discard));
        let first = BatchNumber(ordered.0.saturating_sub(decided.count() as u64));

        let mut staged = replica.derived.staged.lock();
        staged.batches.forget_below(first.0);
        // A later leader can have staged other batches under these numbers.
        if last_term < term || staged.batches.numbers().start != first.0 {
            staged.batches.restart_at(0);
        }
    }

    /// Replaces the decisions about topics that the main shard has forgotten.
    fn match_topics(&self, replica: &mut ShardState) -> Option<()> {
        let ShardOutline { catalog, partitions, .. } = &self.outline;
        let lsn = replica.applied;
        let is_used = |id| {
            catalog.topic_by_id(id).is_some_and(|topic| topic.partition_ids().any(|id| partitions.contains_key(&id)))
        };

        for topic in replica.derived.catalog().topics().filter(|topic| !is_used(topic.id)) {
            replica.place(lsn, &Decision::Delete(topic.id))?;
        }
        replica.place(lsn, &Decision::Defaults(catalog.topic_defaults()))?;
        for topic in catalog.topics().filter(|topic| is_used(topic.id)) {
            replica.place(lsn, &topic_decision(topic))?;
        }

        for (id, outline) in partitions {
            if !replica.partitions.contains_key(id) {
                replica.place(lsn, &Decision::Open { partition: *id, from: outline.placement.from })?;
            }
        }
        Some(())
    }

    /// Places `decision`, after filling the lost offsets before its `stamp`, which has the offset that the main shard
    /// has assigned. `Inline` carries its batch itself, and `Marker` ends a transaction. A decision has no effect if
    /// its batch is missing, or if the outline has already made its change. `rest` begins with `decision`.
    fn place_if_possible(
        &self,
        replica: &mut ShardState,
        decision: &Decision,
        rest: &[Decision],
        lost: &mut LostOffsets,
    ) {
        let target = match decision {
            Decision::Append(stamp) => {
                let staged = replica.derived.staged.lock();
                staged.batches.range(0..u64::MAX).next().map(|(_, batch)| (batch.partition, *stamp))
            }
            Decision::Inline { append, stamp } => Some((append.partition, *stamp)),
            Decision::Marker { partition, stamp, .. } => Some((*partition, *stamp)),
            Decision::Trim { .. } | Decision::Compact { .. } => return,
            _ => None,
        };

        if let Some((id, stamp)) = target {
            self.skip_lost(replica, id, stamp, rest, lost);
        }
        let _ = replica.place(replica.applied, decision);
    }

    /// Extends a partition to `stamp.offset`. `rest` are the decisions that are still to be placed.
    fn skip_lost(
        &self,
        replica: &mut ShardState,
        id: PartitionId,
        stamp: Stamp,
        rest: &[Decision],
        lost: &mut LostOffsets,
    ) {
        let Some(partition) = replica.partitions.get_mut(&id) else { return };
        let end = partition.stored().end;
        if end >= stamp.offset {
            return;
        }

        // The marker of a transaction that is open in the replica can be among the lost offsets. This returns whether
        // that transaction has committed, or `None` if it needs no new marker.
        let lost_outcome = |of: ProducerId, first: Offset| {
            let outline = self.outline.partitions.get(&id)?;
            let is_open = outline.open.get(&of).is_some_and(|from| *from <= first);
            let commits = outline.log.look(|tail| tail.aborted.of_record(of, first).is_none());
            let next_marker = rest.iter().find_map(|decision| match decision {
                Decision::Marker { partition, producer, commits, .. } if *partition == id && *producer == of => {
                    Some(*commits)
                }
                _ => None,
            });
            // A later marker with the same outcome can also end it, even if it belongs to the next transaction.
            (!is_open && next_marker != Some(commits)).then_some(commits)
        };

        partition.skip_lost(stamp.offset, stamp.into(), lost_outcome);
        replica.changed.append(id);
        lost.push((id, end..stamp.offset));
    }

    /// Trims and compacts, which needs the final ends of the partitions.
    fn remove_records(&self, replica: &mut ShardState, decisions: &[Decision]) {
        let lsn = replica.applied;
        for decision in decisions {
            match *decision {
                Decision::Trim { partition, to } => _ = replica.advance_start(lsn, partition, Some(to)),
                Decision::Compact { compacted, time, grace_ms } => {
                    // The replica's files can still have the records of aborted transactions. `done_to` says up to
                    // where the files are compacted, so 0 keeps the replica from forgetting these transactions.
                    let compacted = CompactedTo { done_to: Offset(0), ..compacted };
                    let _ = replica.advance_compaction(lsn, time, &compacted, grace_ms);
                }
                _ => {}
            }
        }

        for (&partition, outline) in &self.outline.partitions {
            let _ = replica.advance_start(lsn, partition, Some(outline.offsets.start));
            if replica.partitions.get(&partition).is_some_and(|own| own.compaction().bounds.to < outline.compacted_to) {
                let compacted = CompactedTo { partition, to: outline.compacted_to, done_to: Offset(0) };
                // The time of the lost compaction is unknown, so the longest grace period keeps the tombstones.
                let _ = replica.advance_compaction(lsn, self.time, &compacted, i64::MAX);
            }
        }
    }
}
