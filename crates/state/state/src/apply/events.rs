//! Applies appends to event streams, and keeps the index of the streams in step with the records.
//!
//! An event is an ordinary record whose key names its stream. An append therefore changes two parts of the state. The
//! index first checks the expected versions and the condition, using the *facts* of each record: its stream, id, type
//! and tags. The partitions then append the batches, and the index notes their offsets. This file also builds the index
//! when an existing topic becomes an event topic.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. Its `streams` is the index,
//! and an *event topic* is a topic that has one. `changed.append(id)` records that a partition has grown, for the next
//! checkpoint and for the views, and `log().wake()` wakes its waiting readers. In a nested `Result`, the outer error is
//! a failure of the disk, and the inner one is the refusal that the proposer gets.

use bytes::Bytes;
use daybook_catalog::{TimestampKind, Topic};
use daybook_command::state_machine::EntryId;
use daybook_command::{AppendEvents, EventsAppended, EventsRefusal, IndexRecords};
use daybook_kv::KvError;
use daybook_record::event::{BatchFactsFault, Facts};
use daybook_record::{BatchHeader, records_for_apply};
use daybook_types::{Offset, TimestampMs};

use crate::apply::derived::leader_epoch;
use crate::apply::state::ShardState;
use crate::event_stream::{BatchToIndex, Decision, EventStreams, STREAM_KEY_BYTES_MAX};
use crate::partition::{AppendContext, Partition, TransactionOutcome};

/// The facts of a batch that has no offsets yet. The base offset that its producer has chosen is ignored.
pub(crate) fn facts_of(batch: &Bytes) -> Result<Vec<(i64, Facts)>, BatchFactsFault> {
    Facts::of_records(records_for_apply(batch)?.based_at(Offset(0)))
}

/// The length of the first key that is too long to name a stream.
pub(crate) fn too_long_key(facts: &[(i64, Facts)]) -> Option<usize> {
    facts.iter().filter_map(|(_, fact)| Some(fact.stream.as_ref()?.len())).find(|bytes| *bytes > STREAM_KEY_BYTES_MAX)
}

/// Whether a partition appends the batch in every state.
fn is_always_appended(batch: &[u8]) -> bool {
    BatchHeader::read(batch).is_ok_and(|header| {
        header.batch_bytes == batch.len() && !header.has_producer_id() && !header.is_transactional()
    })
}

/// Whether the records of a batch are events; aborted records and transaction markers are not. No transaction is open
/// when a topic becomes an event topic, and none can begin afterwards.
fn counts(partition: &Partition, header: &BatchHeader) -> bool {
    let is_aborted = || partition.log().fate(header.producer_id, header.base_offset) == TransactionOutcome::Aborted;
    !(header.is_control() || header.is_transactional() && is_aborted())
}

/// The leader epoch and the time that an append to `topic` gets in the entry `at`.
pub(crate) fn circumstances(at: EntryId, time: TimestampMs, topic: &Topic) -> AppendContext {
    let log_append_time = topic.settings.timestamp_kind == TimestampKind::LogAppendTime;
    AppendContext { leader_epoch: topic.leader_epoch(leader_epoch(at.term)), time, log_append_time }
}

impl ShardState {
    pub(crate) fn append_events(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        append: &AppendEvents,
    ) -> Result<Result<EventsAppended, EventsRefusal>, KvError> {
        let mut all = Vec::new();
        let mut ends = Vec::with_capacity(append.batches.len());
        for batch in &append.batches {
            let topic = batch.partition.topic;
            if !self.partitions.contains_key(&batch.partition) {
                return Ok(Err(EventsRefusal::UnknownPartition { partition: batch.partition }));
            }
            match self.streams.topic(topic) {
                None => return Ok(Err(EventsRefusal::NotEventTopic { topic })),
                Some(found) if !found.is_ready() => return Ok(Err(EventsRefusal::Indexing { topic })),
                Some(_) => {}
            }
            let Ok(facts) = facts_of(&batch.batch) else { return Ok(Err(EventsRefusal::DamagedBatch)) };
            // An append cannot be undone, so a batch that its partition could refuse is rejected before the first
            // change.
            let may_fail_later = !is_always_appended(&batch.batch);
            if may_fail_later || too_long_key(&facts).is_some() {
                return Ok(Err(EventsRefusal::DamagedBatch));
            }

            all.extend(facts);
            ends.push(all.len());
        }

        let decided = match self.streams.decide(append, &all)? {
            Decision::Take(decided) => decided,
            Decision::Repeat(answer) => return Ok(Ok(answer)),
            Decision::Refuse(refusal) => return Ok(Err(refusal)),
        };

        let mut to_index = Vec::with_capacity(append.batches.len());
        let mut begin = 0;
        for (batch, end) in append.batches.iter().zip(ends) {
            let id = batch.partition;
            let topic = self.derived.catalog.read().topic_by_id(id.topic).cloned();
            let (Some(topic), Some(partition)) = (topic, self.partitions.get_mut(&id)) else {
                return Ok(Err(EventsRefusal::UnknownPartition { partition: id }));
            };
            // Batches without a producer sequence are never refused, and they were parsed above.
            let Ok((appended, _)) = partition.append(&batch.batch, circumstances(at, time, &topic)) else {
                return Ok(Err(EventsRefusal::DamagedBatch));
            };
            self.changed.append(id);
            let facts = &all[begin..end];
            to_index.push(BatchToIndex { topic: id.topic, partition: id.index, base: appended.base_offset, facts });
            begin = end;
        }

        // An imported stream keeps its original versions, which can have gaps.
        self.streams.skip_versions(append, &decided)?;
        let first = self.streams.index_batches(&to_index)?;
        // The append is complete now.
        for batch in &append.batches {
            if let Some(partition) = self.partitions.get(&batch.partition) {
                partition.log().wake();
            }
        }
        Ok(Ok(EventStreams::appended(&decided, first, all.len())))
    }

    /// Makes the index agree with the topic's config.
    pub(crate) fn sync_stream_index(&mut self, topic: &Topic) {
        match (topic.settings.streams, self.streams.topic(topic.id)) {
            (true, None) => {
                let ends = topic.partition_ids().filter_map(|id| {
                    let partition = self.partitions.get(&id)?;
                    let (start, end) = partition.log().look(|tail| (tail.start, tail.end));
                    Some((id.index, start, end))
                });
                self.streams.add_topic(topic.id, ends);
            }
            (false, Some(_)) => self.streams.drop_topic(topic.id),
            _ => {}
        }
    }

    /// Applies `IndexRecords`, which adds one existing batch of a converted topic to the index. Apply cannot read the
    /// files, so the command carries the batch. It is ignored unless it begins at the `pending` offset, up to which the
    /// partition is indexed. Unreadable records are not indexed; the proposer has already reported them.
    pub(crate) fn index_records(&mut self, index: &IndexRecords) -> Result<(), KvError> {
        let id = index.partition;
        if self.streams.pending(id.topic, id.index) != Some(index.from) || index.to <= index.from {
            return Ok(());
        }
        let Some(partition) = self.partitions.get(&id) else { return Ok(()) };
        let end = partition.log().look(|tail| tail.end);
        if !index.batch.is_empty()
            && let Ok(facts) = Facts::of_batch(&index.batch)
            && let Ok(header) = BatchHeader::read(&index.batch)
            && counts(partition, &header)
        {
            let base = header.base_offset;
            let offsets = index.from..end;
            let due: Vec<(i64, Facts)> =
                facts.into_iter().filter(|(delta, _)| offsets.contains(&base.plus(*delta))).collect();
            self.streams.index_batches(&[BatchToIndex { topic: id.topic, partition: id.index, base, facts: &due }])?;
        }
        self.streams.advance(id.topic, id.index, index.to, index.to >= end);
        partition.log().wake();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
