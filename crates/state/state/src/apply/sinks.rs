//! Applies `UpdateSink`, with which a sink stores its progress.
//!
//! A *sink* delivers changes to a target, and must know after a crash where to continue. So it stores its position in
//! the log, and the state machine keeps that in `derived.sinks`. If the target is a topic of this cluster, the same
//! command also has the records or events.
//!
//! For example, a sink has read its input up to LSN 500, and sends this position with ten records. `update_sink` checks
//! the command, and then stores both, so a crash neither loses nor repeats the records. If the sink was dropped
//! meanwhile, or the command comes from an earlier run of it, neither is stored.
//!
//! This file also leaves a warning in the progress of the sinks when a restore has lost entries, or when a topic is
//! deleted before they have delivered it.

use std::collections::BTreeSet;

use daybook_catalog::Topic;
use daybook_command::state_machine::EntryId;
use daybook_command::{AppendEvents, DefinitionKind, SinkChange, SinkRefusal, UpdateSink};
use daybook_kv::KvError;
use daybook_types::{Lsn, Offset, TimestampMs};

use crate::apply::state::ShardState;

impl ShardState {
    /// The outer error is a failure of the disk, and the inner one is the refusal that the sink gets.
    pub(crate) fn update_sink(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        update: &UpdateSink,
    ) -> Result<Result<u64, SinkRefusal>, KvError> {
        let mut checked = self.check_sink(update);
        if let (Ok(()), SinkChange::AppendEvents { read_at, events, .. }) = (&checked, &update.change) {
            checked = self.append_events_of_sink(at, time, *read_at, events)?;
        }
        let answer = checked.and_then(|()| self.derived.sinks.write().update(&update.sink, at.lsn, &update.change));
        if matches!(update.change, SinkChange::Flush | SinkChange::Retry { .. } | SinkChange::Skip { .. }) {
            self.derived.publish_sink_request(&update.sink);
        }

        for append in update.batches().iter().filter(|_| answer.is_ok()) {
            // A batch built by the server has no producer sequence, so it is never refused.
            if let Err(refusal) = self.append(at, time, append)? {
                tracing::error!(sink = update.sink, %refusal, "a sink's records were refused");
            }
        }
        Ok(answer)
    }

    /// Unlike records, events can be refused. So they are appended first, and the position is stored only with them.
    /// They are also refused if records were erased from their topic after the sink has read its input at `read_at`,
    /// because they could bring that data back.
    fn append_events_of_sink(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        read_at: Lsn,
        events: &AppendEvents,
    ) -> Result<Result<(), SinkRefusal>, KvError> {
        let partitions = events.batches.iter().map(|batch| batch.partition);
        if let Err(read_only) = self.check_writer(partitions.clone(), None) {
            return Ok(Err(read_only.into()));
        }

        let topics = BTreeSet::from_iter(partitions.map(|partition| partition.topic));
        if topics.into_iter().any(|topic| self.refuse_after_erasure(at.lsn, time, topic, read_at)) {
            return Ok(Err(SinkRefusal::Erased));
        }
        Ok(self.append_events(at, time, events)?.map(drop).map_err(SinkRefusal::Events))
    }

    /// Refuses an update from a dropped sink, even if a later one has the same name (`created` differs), or from an
    /// earlier run. Also refuses records for a topic that is internal, has event streams, or belongs to a source or to
    /// SQL.
    fn check_sink(&self, update: &UpdateSink) -> Result<(), SinkRefusal> {
        let found = self.derived.definitions.borrow().get(&update.sink).map(|found| (found.kind, found.created));
        if found != Some((DefinitionKind::Sink, update.created)) {
            return Err(SinkRefusal::UnknownSink);
        }

        let catalog = self.derived.catalog();
        for partition in update.batches().iter().map(|append| append.partition) {
            self.check_writer([partition], None)?;
            let topic = catalog.topic_by_id(partition.topic).filter(|_| self.partitions.contains_key(&partition));
            if topic.is_none_or(|topic| topic.settings.streams || topic.settings.internal) {
                return Err(SinkRefusal::NotWritable { partition });
            }
        }
        self.derived.sinks.read().check(&update.sink, &update.change)
    }

    /// Call it after a restore or a promotion. The records after the current ends were lost, so a sink must not trust a
    /// position in its target that lies beyond them.
    pub(crate) fn warn_sinks_of_lost_entries(&self) {
        let catalog = self.derived.catalog();
        self.derived.sinks.write().note_lost_entries(self.applied, |topic| {
            catalog.topic_by_id(topic).map(|topic| self.end_offsets_of(topic)).unwrap_or_default()
        });
    }

    /// A sink cannot find this loss by itself, because the partitions are gone when it looks.
    pub(crate) fn warn_sinks_of_deletion(&self, topic: &Topic) {
        self.derived.sinks.write().note_deleted_topic(topic.id, &self.end_offsets_of(topic));
    }

    fn end_offsets_of(&self, topic: &Topic) -> Vec<Offset> {
        topic.partition_ids().filter_map(|id| Some(self.partitions.get(&id)?.cut().end)).collect()
    }
}
