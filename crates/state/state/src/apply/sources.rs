//! Applies the steps of sources. A *step* has the records and events that a source has captured, together with its new
//! position in the database, so a crash neither loses nor repeats a change. This file also has the checks that keep
//! other writers out of the topics of a source.
//!
//! Invariant: only its source appends to a topic that is *mirrored* (copied from Kafka or KurrentDB) or *captured* (it
//! has the rows of a table in PostgreSQL or MySQL).
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. `derived.sources` has the
//! number of each source's last step, its progress, and the topics that it captures. `self.streams` is the index of the
//! *event topics*, whose keys name event streams. `advance.end` ends the Kafka transaction in which a source has
//! written a large change over several steps. In a nested `Result`, the outer error is a failure of the disk, and the
//! inner one is the refusal that the proposer gets.

use daybook_catalog::Topic;
use daybook_command::state_machine::EntryId;
use daybook_command::{
    AdvanceCopies, AdvanceRefusal, AdvanceSource, Advanced, DefinitionKind, ReadOnlyTopic, SOURCE_TRANSACTION_PREFIX,
    TopicRefusal,
};
use daybook_kv::KvError;
use daybook_types::{PartitionId, TimestampMs, TopicId, TopicName, TransactionalId};

use crate::apply::state::ShardState;

impl ShardState {
    /// All checks that could refuse a record run first. After that, only a stream can refuse, and only its own events.
    ///
    /// The progress is opaque here. One that begins with a line break is appended to the stored one, so that a step
    /// need not repeat all of it.
    pub(crate) fn advance_source(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        advance: &AdvanceSource,
    ) -> Result<Result<Advanced, AdvanceRefusal>, KvError> {
        if let Err(refusal) = self.check_step(advance) {
            return Ok(Err(refusal));
        }
        if let Some(end) = &advance.end
            && let Err(refusal) = self.end_transaction(at, time, end)
        {
            return Ok(Err(refusal.into()));
        }
        for append in &advance.batches {
            // A batch built by the server has no producer sequence, so it is never refused.
            if let Err(refusal) = self.append(at, time, append)? {
                tracing::error!(source = advance.source, %refusal, "a source's records were refused");
            }
        }
        let mut events = Vec::with_capacity(advance.events.len());
        for append in &advance.events {
            events.push(self.append_events(at, time, append)?);
        }
        let AdvanceSource { source, step, progress, .. } = advance;
        match progress.first() {
            Some(b'\n') => self.derived.sources.write().append(source, *step, progress),
            _ => self.derived.sources.write().advance(source, *step, progress),
        }
        Ok(Ok(Advanced { events }))
    }

    /// Like [`Self::advance_source`], and also records which topics have a `complete` copy of their table, and which
    /// are still being copied.
    pub(crate) fn advance_copies(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        AdvanceCopies { complete, copying, step }: &AdvanceCopies,
    ) -> Result<Result<Advanced, AdvanceRefusal>, KvError> {
        // The copy of a second source would replace the rows of the first.
        let mut names = complete.iter().chain(copying).filter_map(|name| TopicName::new(name).ok());
        if let Err(refusal) = names.try_for_each(|name| self.check_capturing_source(&name, Some(&step.source))) {
            return Ok(Err(refusal.into()));
        }

        let answer = self.advance_source(at, time, step)?;
        if answer.is_ok() {
            let catalog = self.derived.catalog();
            let exists = |topic: &str| catalog.topic(topic).is_some();
            self.derived.sources.write().set_complete(&step.source, complete, copying, at.lsn, exists);
        }
        Ok(answer)
    }

    /// Refuses the partitions of topics that belong to a source or to SQL. `writer` is the source that writes, if any.
    pub(crate) fn check_writer(
        &self,
        partitions: impl IntoIterator<Item = PartitionId>,
        writer: Option<&str>,
    ) -> Result<(), ReadOnlyTopic> {
        let catalog = self.derived.catalog.read();
        let mut topics = partitions.into_iter().filter_map(|id| catalog.topic_by_id(id.topic));
        topics.try_for_each(|topic| self.check_topic_writer(topic, writer))
    }

    /// Refuses a topic that belongs to SQL, or to another source than `writer`. Every writer except SQL must pass this
    /// check.
    pub(crate) fn check_topic_writer(&self, topic: &Topic, writer: Option<&str>) -> Result<(), ReadOnlyTopic> {
        if self.derived.definitions.borrow().is_sql_only(topic.name.as_str()) {
            return Err(ReadOnlyTopic::SqlOnly { topic: topic.name.clone() });
        }
        self.check_topic_source(topic, writer)
    }

    pub(crate) fn check_topic_source(&self, topic: &Topic, writer: Option<&str>) -> Result<(), ReadOnlyTopic> {
        if topic.settings.mirror_of.as_deref() != writer {
            topic.check_not_mirrored()?;
        }
        self.check_capturing_source(&topic.name, writer)
    }

    fn check_capturing_source(&self, topic: &TopicName, writer: Option<&str>) -> Result<(), ReadOnlyTopic> {
        match self.derived.sources.read().capturing(topic.as_str()) {
            Some(source) if Some(source) != writer => {
                Err(ReadOnlyTopic::Captured { topic: topic.clone(), source_name: source.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Refuses a topic that its source would create again after a deletion, with only the later changes.
    pub(crate) fn check_not_captured(&self, id: TopicId) -> Result<(), TopicRefusal> {
        let catalog = self.derived.catalog();
        let Some(topic) = catalog.topic_by_id(id) else { return Ok(()) };

        // Only an import of events is affected, because a mirror of Kafka copies a deleted topic again.
        let exists = |source: &&str| self.derived.definitions.borrow().get(source).is_some();
        let importing = topic.settings.mirror_of.as_deref().filter(|_| topic.settings.streams).filter(exists);

        let sources = self.derived.sources.read();
        let Some(source) = importing.or_else(|| sources.capturing(topic.name.as_str())) else { return Ok(()) };
        Err(TopicRefusal::Captured {
            name: topic.name.clone(),
            source_name: source.to_owned(),
            is_import: importing.is_some(),
        })
    }

    /// Refuses more partitions for a captured topic. An update omits the large values that it has not changed, so it must
    /// be in the same partition as the earlier records of its row.
    pub(crate) fn check_keys_may_move(&self, id: TopicId) -> Result<(), TopicRefusal> {
        let catalog = self.derived.catalog();
        let Some(topic) = catalog.topic_by_id(id) else { return Ok(()) };

        let sources = self.derived.sources.read();
        let Some(source) = sources.capturing(topic.name.as_str()) else { return Ok(()) };
        Err(TopicRefusal::CapturedPartitions { name: topic.name.clone(), source_name: source.to_owned() })
    }

    pub(crate) fn check_next_step(&self, source: &str, step: u64) -> Result<(), AdvanceRefusal> {
        if self.derived.definitions.borrow().get(source).is_none_or(|found| found.kind != DefinitionKind::Source) {
            return Err(AdvanceRefusal::UnknownSource { source_name: source.to_owned() });
        }
        self.derived.sources.read().check(source, step)
    }

    fn check_step(&self, advance: &AdvanceSource) -> Result<(), AdvanceRefusal> {
        self.check_next_step(&advance.source, advance.step)?;

        let of_events = advance.events.iter().flat_map(|events| &events.batches).map(|batch| batch.partition);
        for partition in advance.batches.iter().map(|append| append.partition).chain(of_events.clone()) {
            self.check_writer([partition], Some(&advance.source))?;
            if !self.partitions.contains_key(&partition) {
                return Err(AdvanceRefusal::UnknownPartition { partition });
            }
        }
        for topic in of_events.map(|partition| partition.topic) {
            match self.streams.topic(topic) {
                None => return Err(AdvanceRefusal::NotEventTopic { topic }),
                Some(found) if !found.is_ready() => return Err(AdvanceRefusal::Indexing { topic }),
                Some(_) => {}
            }
        }
        Ok(())
    }
}

/// The source that writes under a transactional id, if any.
pub(crate) fn source_of(id: &TransactionalId) -> Option<&str> {
    id.0.strip_prefix(SOURCE_TRANSACTION_PREFIX)
}

#[cfg(test)]
mod tests;
