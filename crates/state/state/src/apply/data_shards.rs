//! Applies the commands that create, move and abandon data shards.
//!
//! The *main shard* is the Raft group of all members, so each member stores all its records. To store more, a topic can
//! be *spread* over *data shards*, which are further Raft groups of three members. The main shard still assigns all
//! offsets. It sends them to a data shard as numbered *decisions*, which wait in `queue(shard)` until the data shard
//! has *placed* them, that is, carried them out. The main shard also keeps the *map* of all data shards and their
//! members.
//!
//! For example, `PlanShard` with generation 0 creates shard 1 on the members 1, 2 and 3. A later *plan* with the
//! members 1, 2 and 4 moves one replica, and starts a *job* that tracks this move. The leader of shard 1 sends
//! `ReportShard` with its term and its progress, and the job ends when the plan is completed. If all three replicas are
//! lost, `AbandonShard` gives up their records, and assigns the partitions to another data shard.
//!
//! `dispatch.rs` calls these methods of `ShardState`, the state machine that applies the log. Each changes a copy of
//! the map, and then publishes it in `DerivedState`, which other threads read. `spread` assigns partitions, `order`
//! makes the decisions, and `replica` is the side of the data shard.

mod align;
mod jobs;
mod order;
mod recover;
mod replica;
mod spread;

use std::sync::Arc;

use daybook_catalog::{Members, ShardMap};
use daybook_command::state_machine::EntryId;
use daybook_command::{
    AbandonShard, Decision, LostOffsets, PlaceDecisions, PlanShard, PutSpreadShare, ReportShard, ShardRefusal,
    SpreadShareRefusal,
};
use daybook_kv::KvError;
use daybook_types::{DecisionNumber, NodeId, PartitionId, ShardId, TimestampMs};
use tokio::sync::watch;

use crate::partition::{DecisionQueue, OrderProgress, Placement};

pub use self::align::{Mismatch, MismatchKind};
pub use self::recover::{RecoveryPlan, SKIPPED_BATCHES, ShardOutline};
pub use self::replica::StageProgress;
pub(crate) use self::replica::Staged;
use crate::apply::{DerivedState, ShardState};

impl DerivedState {
    /// Watches the data shards.
    pub fn shard_map(&self) -> watch::Receiver<Arc<ShardMap>> {
        self.shard_map.subscribe()
    }

    /// Where the records of the partition `id` are stored. `None` unless the partition exists and is spread.
    pub fn placement(&self, id: PartitionId) -> Option<Placement> {
        self.log(id)?.look(|tail| tail.placement)
    }

    /// Watches what the main shard knows about the progress of `shard`. `None` if the data shard was never planned.
    pub fn order_progress(&self, shard: ShardId) -> Option<watch::Receiver<OrderProgress>> {
        Some(self.queue(shard)?.progress())
    }

    /// The decision `from`, and the following ones that fit in `bytes_max`. `None` if that decision has not been made,
    /// or is known to be placed.
    pub fn decisions(&self, shard: ShardId, from: DecisionNumber, bytes_max: usize) -> Option<PlaceDecisions> {
        self.queue(shard)?.read(from, bytes_max)
    }

    pub fn has_data_shards(&self) -> bool {
        !self.queues.read().is_empty()
    }

    pub(crate) fn queue(&self, shard: ShardId) -> Option<Arc<DecisionQueue>> {
        self.queues.read().get(&shard).cloned()
    }

    pub(crate) fn copy_shard_map(&self) -> ShardMap {
        ShardMap::clone(&self.shard_map.borrow())
    }

    /// Wakes the watchers only if the map differs.
    pub(crate) fn set_shard_map(&self, map: ShardMap) {
        if **self.shard_map.borrow() != map {
            self.shard_map.send_replace(Arc::new(map));
        }
    }
}

impl ShardState {
    /// Changes the members, and gives or takes the replicas that their new roles require.
    pub(crate) fn change_members<T>(&mut self, change: impl FnOnce(&mut Members) -> T) -> T {
        let answer = change(Arc::make_mut(&mut self.derived.members_mut()));
        self.publish_shard_map(self.derived.copy_shard_map());
        answer
    }

    /// Makes `map` the current map. It first adds the replicas of the *standbys*, the members in a second region that
    /// have a copy of every shard. `last_incarnation` is the counter that gives each new replica its identity.
    pub(crate) fn publish_shard_map(&mut self, mut map: ShardMap) {
        let before = Arc::clone(&self.derived.shard_map.borrow());
        map.assign_standbys(&before, self.derived.members().roles(), &mut self.counters.last_incarnation);
        self.derived.set_shard_map(map);
    }

    /// Applies `PlanShard`. A new shard also gets its queue, whose first decision has the default configs of topics.
    pub(crate) fn plan_shard(&mut self, time: TimestampMs, plan: &PlanShard) -> Result<(), ShardRefusal> {
        let mut map = self.derived.copy_shard_map();
        map.plan(plan, &mut self.counters.last_incarnation)?;
        map.start_move(plan.shard, &self.derived.shard_map.borrow(), time);
        map.end_jobs(time);

        if plan.generation == 0 {
            self.derived.queues.write().insert(plan.shard, Arc::default());
            self.queue(plan.shard).push(Decision::Defaults(self.derived.catalog().topic_defaults()));
        }
        self.publish_shard_map(map);
        Ok(())
    }

    pub(crate) fn report_shard(&mut self, time: TimestampMs, report: &ReportShard) -> Result<(), ShardRefusal> {
        let mut map = self.derived.copy_shard_map();
        map.report(report)?;
        map.end_jobs(time);

        self.queue(report.shard).lock().term = map.find(report.shard)?.term();
        self.publish_shard_map(map);
        Ok(())
    }

    /// Marks a member as *draining*, which means that its replicas must move away, or removes that mark.
    pub(crate) fn set_draining(&mut self, time: TimestampMs, node: NodeId, is_draining: bool) {
        let mut map = self.derived.copy_shard_map();
        if is_draining && !map.shards.is_empty() && !self.derived.members().is_removed(node) {
            map.draining.insert(node);
        } else {
            map.draining.remove(&node);
        }

        map.start_removal(node, time);
        map.end_jobs(time);
        self.publish_shard_map(map);
    }

    /// Gives up a data shard with all its records, and assigns its partitions to a successor. Returns the lost offsets.
    pub(crate) fn abandon_shard(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        abandon: AbandonShard,
    ) -> Result<LostOffsets, ShardRefusal> {
        let mut map = self.derived.copy_shard_map();
        map.abandon(abandon)?;
        map.end_jobs(time);

        let catalog = self.derived.catalog();
        let all = catalog.topics().flat_map(|topic| topic.partition_ids());
        let affected: Vec<_> = all.filter(|id| self.shard_of(*id) == Some(abandon.shard)).collect();

        // An abort writes markers to other partitions too, so all aborts precede the first trim.
        affected.iter().for_each(|id| self.abort_all_in(at, time, *id));

        let mut lost = Vec::new();
        for &id in &affected {
            let partition = &self.partitions[&id];
            let stored = partition.stored();
            // Records from before the topic was spread are in the main shard, and survive. Only the offsets from
            // `placement.from` on are then lost. Any other partition is trimmed to its end.
            let keeps_earlier = partition.has_unspread_records();
            let start =
                partition.placement().filter(|_| keeps_earlier).map_or(stored.start, |placement| placement.from);

            if start < stored.end {
                lost.push((id, start..stored.end));
                self.derived.removals.write().of(id.topic).trimmed = at.lsn;
            }
            if !keeps_earlier {
                // `None` trims to the end.
                self.advance_start(at.lsn, id, None).expect("an existing partition can be trimmed to its end");
            }
        }

        for ids in affected.chunk_by(|a, b| a.topic == b.topic) {
            let topic = catalog.topic_by_id(ids[0].topic).expect("the partitions were taken from this catalog");
            self.assign(topic, &ids.iter().map(|id| (*id, abandon.successor)).collect::<Vec<_>>());
        }

        self.queue(abandon.shard).lock().decisions.forget_below(u64::MAX);
        self.derived.set_shard_map(map);
        Ok(lost)
    }

    /// Stores the state of a share group for a partition in a data shard, with its dead letters, if any. It is refused
    /// unless it comes from the leader of that shard in the term that the map records.
    pub(crate) fn put_spread_share(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        PutSpreadShare { shard, term, put, read_at, letters }: &PutSpreadShare,
    ) -> Result<Result<(), SpreadShareRefusal>, KvError> {
        let recorded = self.derived.shard_map.borrow().find(*shard).map(|info| info.term());
        let exists = self.partitions.contains_key(&put.partition);
        let is_elsewhere = exists && self.shard_of(put.partition) != Some(*shard);

        Ok(match (recorded, letters) {
            (Err(refusal), _) => Err(SpreadShareRefusal::Shard(refusal)),
            (Ok(recorded), _) if recorded != *term || is_elsewhere => {
                Err(SpreadShareRefusal::Shard(ShardRefusal::Stale))
            }
            (Ok(_), Some(letters)) => {
                self.write_dead_letters(at, time, put, *read_at, letters)?.map_err(SpreadShareRefusal::Share)
            }
            (Ok(_), None) => self.derived.share_groups.write().put(put, |_| exists).map_err(SpreadShareRefusal::Share),
        })
    }

    fn shard_of(&self, id: PartitionId) -> Option<ShardId> {
        Some(self.partitions.get(&id)?.placement()?.shard)
    }

    fn queue(&self, shard: ShardId) -> Arc<DecisionQueue> {
        self.derived.queue(shard).expect("every planned shard has a queue")
    }
}

#[cfg(test)]
mod tests;
