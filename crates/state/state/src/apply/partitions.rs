//! Applies the commands that change one partition: appending a batch, trimming its start, and recording a compaction.
//!
//! `crate::partition` has the rules of a partition by itself. This file adds what depends on other state: the settings
//! of the topic, the index of an event topic, and the list of changes for the next checkpoint. It also creates and
//! removes the partitions of a topic.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. `changed.append(id)` records
//! that a partition has grown, for the next checkpoint and for the views, and `log().wake()` wakes its waiting readers.
//! `circumstances` returns the leader epoch and the time that an append gets. An *event topic* (`settings.streams`) has
//! an index, `self.streams`, of the event streams that its keys name. The *facts* of a record are what that index
//! needs, such as its stream and its expected version. `derived.removals` has the LSN at which each topic last lost
//! records. In a nested `Result`, the outer error is a failure of the disk, and the inner one is the refusal that the
//! proposer gets.

use std::sync::Arc;

use daybook_catalog::Topic;
use daybook_command::state_machine::EntryId;
use daybook_command::{
    AppendBatch, AppendRefusal, Appended, CompactedTo, CompactionBounds, CompactionRefusal, TrimPartition, TrimRefusal,
};
use daybook_kv::KvError;
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs};

use crate::apply::events::{circumstances, facts_of, too_long_key};
use crate::apply::state::{Removed, ShardState};
use crate::event_stream::{BatchToIndex, STREAM_KEY_BYTES_MAX};
use crate::partition::Partition;

impl ShardState {
    pub(crate) fn append(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        append: &AppendBatch,
    ) -> Result<Result<Appended, AppendRefusal>, KvError> {
        let id = append.partition;
        let unknown = AppendRefusal::UnknownPartition { partition: id };
        let Some(topic) = self.derived.catalog.read().topic_by_id(id.topic).map(Arc::clone) else {
            return Ok(Err(unknown));
        };
        let Some(partition) = self.partitions.get_mut(&id) else { return Ok(Err(unknown)) };
        if topic.settings.internal {
            return Ok(Err(AppendRefusal::InternalTopic { name: topic.name.clone() }));
        }

        let circumstances = circumstances(at, time, &topic);
        if !topic.settings.streams {
            let appended = partition.append(&append.batch, circumstances).map(|(appended, count)| {
                if count > 0 {
                    self.changed.append(id);
                    partition.log().wake();
                }
                appended
            });
            return Ok(appended);
        }

        // In an event topic, a retry of an idempotent producer is answered first. Its expected versions would otherwise
        // conflict with its own earlier events.
        match partition.repeated(&append.batch) {
            Ok(None) => {}
            Ok(Some(answer)) => return Ok(Ok(answer)),
            Err(refusal) => return Ok(Err(refusal)),
        }
        let Ok(facts) = facts_of(&append.batch) else {
            return Ok(Err(AppendRefusal::DamagedBatch));
        };

        if let Some(bytes) = too_long_key(&facts) {
            return Ok(Err(AppendRefusal::KeyTooLong { bytes, max: STREAM_KEY_BYTES_MAX }));
        }
        if let Err(refusal) = self.streams.check_expectations(id.topic, &facts)? {
            return Ok(Err(refusal));
        }

        match partition.append(&append.batch, circumstances) {
            Ok((appended, _)) => {
                self.changed.append(id);

                // While the index is being built, new records are indexed after the earlier ones.
                if self.streams.pending(id.topic, id.index).is_none() {
                    let base = appended.base_offset;
                    self.streams.index_batches(&[BatchToIndex {
                        topic: id.topic,
                        partition: id.index,
                        base,
                        facts: &facts,
                    }])?;
                }
                partition.log().wake();
                Ok(Ok(appended))
            }
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    pub(crate) fn trim(&mut self, lsn: Lsn, trim: &TrimPartition) -> Result<Offset, TrimRefusal> {
        let id = trim.partition;
        let (Some(topic), true) =
            (self.derived.catalog.read().topic_by_id(id.topic).cloned(), self.partitions.contains_key(&id))
        else {
            return Err(TrimRefusal::UnknownPartition { partition: id });
        };
        if !topic.settings.cleanup_delete {
            return Err(TrimRefusal::Policy { partition: id });
        }

        self.advance_start(lsn, id, trim.to)
    }

    /// Trims a partition, whatever the policy of its topic.
    pub(crate) fn advance_start(
        &mut self,
        lsn: Lsn,
        id: PartitionId,
        to: Option<Offset>,
    ) -> Result<Offset, TrimRefusal> {
        let partition = self.partitions.get_mut(&id).ok_or(TrimRefusal::UnknownPartition { partition: id })?;
        self.changed.partitions.insert(id);

        // Locked first, so that a reader who has missed records also sees their removal.
        let mut removals = self.derived.removals.write();
        let before = partition.stored().start;
        let start = partition.trim(to)?;
        if start > before {
            removals.of(id.topic).trimmed = lsn;
        }

        self.derived.note_trim();
        Ok(start)
    }

    pub(crate) fn compact(
        &mut self,
        lsn: Lsn,
        time: TimestampMs,
        compacted: &CompactedTo,
    ) -> Result<CompactionBounds, CompactionRefusal> {
        let id = compacted.partition;
        let (Some(topic), Some(partition)) =
            (self.derived.catalog.read().topic_by_id(id.topic).cloned(), self.partitions.get(&id))
        else {
            return Err(CompactionRefusal::UnknownPartition { partition: id });
        };
        // An event topic is never compacted. A *scavenge*, which removes deleted events, sends this command to record
        // that it removes records which a view or a sink has not read. It removes no tombstones, so they never expire.
        if topic.settings.streams {
            return self.advance_compaction(lsn, time, compacted, i64::MAX);
        }
        // With *unspread* records, the partition has older records in this shard, and newer ones in a data shard. That
        // shard would remove tombstones whose older values remain here.
        if !topic.settings.is_compacted() || partition.has_unspread_records() {
            return Err(CompactionRefusal::Policy { partition: id });
        }

        self.advance_compaction(lsn, time, compacted, topic.settings.delete_retention_ms)
    }

    pub(crate) fn advance_compaction(
        &mut self,
        lsn: Lsn,
        time: TimestampMs,
        compacted: &CompactedTo,
        grace_ms: i64,
    ) -> Result<CompactionBounds, CompactionRefusal> {
        let id = compacted.partition;
        let partition = self.partitions.get_mut(&id).ok_or(CompactionRefusal::UnknownPartition { partition: id })?;
        self.changed.partitions.insert(id);

        let bounds = partition.compact(compacted, time, grace_ms)?;
        self.derived.removals.write().of(id.topic).compacted = lsn;
        self.derived.counters.get().inspect(|counters| counters.note_compaction());
        Ok(bounds)
    }

    pub(crate) fn create_partitions(&mut self, ids: impl Iterator<Item = PartitionId>) {
        let mut logs = self.derived.logs.write();
        for id in ids {
            let partition = Partition::create(id);
            logs.insert(id, Arc::clone(partition.log()));
            self.partitions.insert(id, Box::new(partition));
            self.changed.append(id);
        }
    }

    pub(crate) fn delete_partitions(&mut self, topic: &Topic) {
        self.remove_partitions(topic.partition_ids());

        self.streams.drop_topic(topic.id);
        self.changed.row_locks.extend(self.row_locks.remove(&topic.id).map(|_| topic.id));
        self.derived.removals.write().forget(topic.id);
        self.derived.groups.write().forget_topic(topic.id);
        self.derived.share_groups.write().forget_topic(topic.id);
    }

    pub(crate) fn remove_partitions(&mut self, ids: impl IntoIterator<Item = PartitionId>) {
        let mut logs = self.derived.logs.write();
        for id in ids {
            logs.remove(&id);
            self.changed.partitions.remove(&id);
            self.changed.recent_keys.extend(self.recent_keys.remove(&id).map(|_| id));
            self.derived.steps.write().forget(id);
            self.derived.append_lsns.unstored.lock().remove(&id);
            if let Some(partition) = self.partitions.remove(&id) {
                partition.close();
                let producers = partition.producers().into_iter().map(|(id, _)| id).collect();
                let aborted =
                    partition.log().look(|tail| tail.aborted.iter().map(|aborted| aborted.last_offset).collect());
                let was_spread = partition.placement().is_some();
                self.changed.removed.insert(id, Removed { producers, aborted, was_spread });
            }
        }
    }
}
