//! Runs retention: checks each partition that this node leads, and proposes a new start for those that exceed the age
//! or size limit of their topic. The `Worker` (`cleaner.rs`) calls `retain` periodically, on a thread of its own.
//!
//! A table, a view or a sink *holds* the records that it has not processed. Suppose that the segments before offset
//! 5,000 have expired (`retention.rs` computes that), but a sink has only come to 3,000. The start then advances no
//! further than 3,000. The hold of a running table is `unlimited`. That of a view, a sink or a stalled table is
//! `limited`: it ends for records that are older than the topic allows for such holds.
//!
//! The commands are proposed in groups to the main log, `self.shard`. That also applies to a partition in a further log
//! (a *data shard*), which the leader of that log checks. Each member deletes the files later, when it saves its state.

use std::collections::BTreeSet;

use daybook_catalog::Catalog;
use daybook_command::{ChangeDefinitions, TrimPartition};
use daybook_handle::ShardHandle;
use daybook_types::{Offset, PartitionId, ShardId, TimestampMs, TopicId};

use crate::cleaner::Worker;
use crate::error::CleanerError;
use crate::holds::PartitionHolds;
use crate::retention::{Limits, start_kept};

/// Partitions trimmed by one entry.
const TRIMS_MAX: usize = 500;

/// The partitions of one check.
#[derive(Default)]
struct Checked {
    trimmed: usize,
    /// The number of partitions with expired records that a table, a view or a sink still needs.
    held: usize,
}

impl Worker {
    /// Checks once every partition that this node leads. Returns the number of partitions whose start advanced.
    pub fn retain(&mut self) -> Result<usize, CleanerError> {
        let mut checked = Checked::default();
        if let Some(leader) = self.leader(&self.shard) {
            self.retain_in(&[self.shard.id()], &leader, &mut checked)?;
        }

        let replicas = self.shard.replicas().into_iter().map(|replica| replica.handle);
        let led: Vec<_> = replicas.filter(|replica| replica.leads().is_some()).map(|replica| replica.id()).collect();
        if !led.is_empty() {
            // Otherwise this member could miss a raised limit, or a new sink, table or view.
            self.runtime.block_on(self.shard.catch_up())?;
            self.retain_in(&led, &self.shard, &mut checked)?;
        }

        metrics::gauge!("daybook_retention_held_partitions").set(checked.held as f64);
        Ok(checked.trimmed)
    }

    /// Checks the partitions that are stored in `shards`, and proposes their new starts through `leader`.
    fn retain_in(&self, shards: &[ShardId], leader: &ShardHandle, checked: &mut Checked) -> Result<(), CleanerError> {
        let shard_of = |id| self.shard.placement(id).map_or(self.shard.id(), |placement| placement.shard);
        // The holds depend on the configs, so they must not be older than these.
        let catalog = self.shard.catalog();
        let holds = self.hold_list();
        let lifted = self.lift_retentions(&catalog, leader);

        let mut trims = Vec::new();
        for topic in catalog.topics() {
            let limits = Limits::of(&topic.settings);
            if limits.is_none() || lifted.contains(&topic.id) {
                continue;
            }
            let for_sinks = Limits { age_ms: topic.settings.sink_retention_ms_limit(), ..limits };
            for id in topic.partition_ids().filter(|id| shards.contains(&shard_of(*id))) {
                // Asking for the tables of a topic can be slow, so that is done only if retention would remove records.
                // This first call ignores all holds.
                let Some(expired) = self.start_kept(id, limits, for_sinks, PartitionHolds::default()) else { continue };
                let held = holds.limits.apply(holds.of(topic, id), id, topic.settings.retention_hold_ms_limit());
                let start = self.start_kept(id, limits, for_sinks, held);

                checked.held += usize::from(start < Some(expired));
                trims.extend(start.map(|start| (id, start)));
            }
        }

        let mut trimmed = 0;
        for some in trims.chunks(TRIMS_MAX) {
            let command = |(id, to): &(PartitionId, Offset)| TrimPartition { partition: *id, to: Some(*to) };
            let outcomes = self.runtime.block_on(leader.propose_all(some.iter().map(command).collect()))?;
            for ((id, to), outcome) in some.iter().zip(outcomes) {
                // A refusal: the topic was deleted, or its policy changed.
                if outcome.is_ok() {
                    trimmed += 1;
                    tracing::info!(partition = %id, start = to.0, "retention advanced the start offset of a partition");
                }
            }
        }
        metrics::counter!("daybook_retention_trims_total").increment(trimmed as u64);
        checked.trimmed += trimmed;
        Ok(())
    }

    /// Lets tables lift the default retention of their topics, and returns these topics, for which `catalog` is outdated.
    ///
    /// `CREATE TABLE` normally does that. This is for a table from an earlier release, or whose owner got the right later.
    fn lift_retentions(&self, catalog: &Catalog, leader: &ShardHandle) -> BTreeSet<TopicId> {
        let lifts = self.options.holds.retentions_to_lift(catalog);
        let topics = lifts.keys().copied().collect();

        let changes = Vec::from_iter(lifts.into_values().flatten());
        if !changes.is_empty() {
            // The next check repeats this after a failure. A full disk refuses it, and must not stop the trims.
            let _ = self.runtime.block_on(leader.propose(ChangeDefinitions { expected: Vec::new(), changes }));
        }
        topics
    }

    /// The time to use as the present when deciding whether a record is older than `age_ms`. It is earlier than the
    /// clock if a forward jump of that clock would make records look too old. While the clock is not trusted, it is 0,
    /// so that no record is old.
    pub(crate) fn time_for_age(&self, age_ms: i64) -> TimestampMs {
        let Some(now_ms) = self.clock.trusted_ms() else { return TimestampMs(0) };
        let cutoff = self.shard.expired_before(TimestampMs(now_ms.saturating_sub(age_ms)));
        TimestampMs(cutoff.0.saturating_add(age_ms))
    }

    /// The new start of a partition, if it advances. The records that all readers have processed expire by `limits`.
    /// Those that a view or a sink still holds expire by `for_sinks`. Those that a running table holds never expire.
    fn start_kept(&self, id: PartitionId, limits: Limits, for_sinks: Limits, holds: PartitionHolds) -> Option<Offset> {
        let (start, stable) = self.shard.log(id)?.look(|tail| (tail.start, tail.stable));
        let segments = self.shard.layout(id)?.segments;

        let read_by_tables = holds.unlimited.map_or(stable, |held| held.min(stable));
        let read_by_all = holds.limited.map_or(read_by_tables, |held| held.min(read_by_tables));
        let new_start = |end, limits: Limits| {
            start_kept(&segments, start, end, limits, self.time_for_age(limits.age_ms.unwrap_or(0)))
        };
        new_start(read_by_all, limits).max(new_start(read_by_tables, for_sinks))
    }
}
