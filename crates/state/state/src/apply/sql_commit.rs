//! Applies `CommitWrites`, the commit of a SQL transaction.
//!
//! Transactions run without locks, so conflicts are found here, when every member applies the commit from the log. This
//! code (*apply*) cannot decode records. So the session first compares its keys with the records of other writers, and
//! sends a *condition* for each topic: the hashes of its keys, and the offsets up to which it has compared them.
//!
//! For example, a session has updated key 7, and has compared up to offset 100. The partition now ends at 103. If these
//! three records come from SQL commits, `recent_keys` has their hashes, and the commit succeeds unless that of 7 is
//! among them. If it is, or if a Kafka producer has written one of the records, the answer is `Unchecked`. The session
//! then compares the records itself, and fails or tries again.
//!
//! The commit is also refused if a row was locked or a definition has changed since the session read it, or if its
//! input has had an *erasure*, whose removed records the commit could bring back. Apply cannot undo a change, so all
//! checks precede the first one. Then the topics, records and definitions all change at this LSN.
//!
//! A transaction can also *stage* its records before the commit, in a Kafka transaction. `commit.end` then ends that,
//! and its markers make the records visible.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use daybook_catalog::{Catalog, Topic};
use daybook_command::state_machine::EntryId;
use daybook_command::{
    AppendRefusal, CommitRefusal, CommitWrites, CreateTopic, DeleteTopic, KeysUnchanged, ReadOnlyTopic, TopicRefusal,
    TrimPartition,
};
use daybook_record::BatchHeader;
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};

use crate::apply::events::circumstances;
use crate::apply::state::ShardState;
use crate::definition::Definitions;

impl ShardState {
    pub(crate) fn commit_writes(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        commit: &CommitWrites,
    ) -> Result<(), CommitRefusal> {
        for &(topic, read_at) in &commit.reads {
            if self.refuse_after_erasure(at.lsn, time, topic, read_at) {
                return Err(CommitRefusal::Erased { topic });
            }
        }
        // Most commits only require that definitions are unchanged. They must neither copy the definitions nor wake
        // their readers.
        commit.definitions.iter().try_for_each(|definitions| self.check_expected(definitions))?;
        let changed = commit.definitions.as_ref().filter(|definitions| !definitions.changes.is_empty());
        if let Some(definitions) = changed {
            self.check_closed_topics(&self.definitions_after(at, time, definitions)?.definitions, commit)?;
        }
        let catalog = self.catalog_after(commit)?;
        self.check_written_topics(&catalog, commit).map_err(TopicRefusal::from)?;
        self.check_event_times(at.lsn, commit)?;
        self.check_row_locks(time, commit)?;
        commit.locks.iter().try_for_each(|locked| self.check_keys_of_sql(&catalog, &locked.keys))?;
        for condition in &commit.conditions {
            // The transaction's own staged records follow the compared offsets, so only other SQL commits count.
            if commit.staged_topics.contains(&condition.topic) {
                self.check_keys_of_sql(&catalog, condition)?;
            } else {
                self.check_keys(&catalog, condition)?;
            }
        }
        let trims = self.truncations(&catalog, commit)?;
        check_batches(&catalog, commit)?;

        // This is the last step that can refuse.
        if let Some(end) = &commit.end {
            // Staged records become visible with their marker. So the keys are noted at the marker's offset, where
            // later commits will find them.
            let before = self.ends_of_conditions(&catalog, commit);
            self.end_transaction(at, time, end)?;
            for (id, start, hashes) in before {
                let marker = start..self.end_of(id);
                if !marker.is_empty() {
                    self.note_keys(id, marker, hashes);
                }
            }
        }

        self.change_topics(at, time, commit)?;
        trims.iter().for_each(|trim| _ = self.trim(at.lsn, trim));
        self.append_rows(at, time, &catalog, commit)?;
        self.note_row_locks(at.lsn, time, &catalog, commit);
        // A *derivation* records that a topic has data of another one, so that a later erasure can follow the data.
        commit.derivations.iter().for_each(|note| self.note_derivation(note.topic, &note.from));

        // Last, because a view starts as soon as it is defined.
        if let Some(definitions) = changed {
            self.change_all_definitions(at, time, definitions)?;
        }
        Ok(())
    }

    /// Refuses a commit that makes a topic writable only by SQL, as a new unique index does, while another transaction
    /// is open there. The records of that transaction would become visible without a check.
    fn check_closed_topics(&self, after: &Definitions, commit: &CommitWrites) -> Result<(), CommitRefusal> {
        let before = self.definitions();
        let catalog = self.derived.catalog();
        let producer = commit.end.as_ref().map(|end| end.producer.id);

        let closed = after.sql_only_topics().filter(|name| !before.is_sql_only(name));
        for topic in closed.filter_map(|name| catalog.topic(name)) {
            let partitions = topic.partition_ids().filter_map(|id| self.partitions.get(&id));
            if partitions.flat_map(|partition| partition.cut().open).any(|(open, _)| Some(open) != producer) {
                return Err(CommitRefusal::Unchecked { topic: topic.id });
            }
        }
        Ok(())
    }

    /// Tries the deletions, creations and renames of topics on a copy of the catalog, and returns that copy.
    fn catalog_after(&self, commit: &CommitWrites) -> Result<Arc<Catalog>, CommitRefusal> {
        let mut catalog = self.derived.catalog();
        for id in &commit.delete_topics {
            writable(&catalog, *id)?;
            self.check_not_captured(*id)?;
            Arc::make_mut(&mut catalog).delete(DeleteTopic { id: *id })?;
        }

        for create in &commit.create_topics {
            self.check_partition_count(create.partitions)?;
            let is_other = catalog.topic_by_id(create.id).is_some()
                && writable(&catalog, create.id)?.partitions != create.partitions;
            if is_other || catalog.is_reserved(create.name.as_str()) || commit.delete_topics.contains(&create.id) {
                return Err(CommitRefusal::NotWritable { topic: create.id });
            }

            create_or_rename(Arc::make_mut(&mut catalog), create)?;
            writable(&catalog, create.id)?;
            self.creates_spread(create)?;
        }
        Ok(catalog)
    }

    /// A commit can also rename a topic, so both its old and its new name are checked.
    fn check_written_topics(&self, after: &Catalog, commit: &CommitWrites) -> Result<(), ReadOnlyTopic> {
        let before = self.derived.catalog();
        let created = commit.create_topics.iter().map(|create| create.id);
        let appended = commit.batches.iter().map(|append| append.partition.topic);

        let ids = created.chain(appended).chain(commit.truncate_topics.iter().copied());
        let mut topics = ids.flat_map(|id| [before.topic_by_id(id), after.topic_by_id(id)]).flatten();
        topics.try_for_each(|topic| self.check_topic_source(topic, None))
    }

    /// Refuses a row whose time is before the *watermark* of its table, the time up to which the table assumes that all
    /// rows have arrived. The table would omit that row.
    fn check_event_times(&self, lsn: Lsn, commit: &CommitWrites) -> Result<(), CommitRefusal> {
        for &(watermark, time_us) in &commit.event_times {
            let (current, _) = self.derived.inspect_watermarks(|all| all.at(watermark, lsn));
            if let Some(watermark_us) = current.filter(|watermark_us| time_us < *watermark_us) {
                return Err(CommitRefusal::Late { watermark, watermark_us });
            }
        }
        Ok(())
    }

    /// Fails unless all records after `checked_to` are known to have other keys.
    fn check_keys(&self, catalog: &Catalog, condition: &KeysUnchanged) -> Result<(), CommitRefusal> {
        let topic = writable(catalog, condition.topic)?;
        let unchecked = || CommitRefusal::Unchecked { topic: topic.id };

        let mut later = BTreeSet::new();
        for (index, id) in topic.partition_ids().enumerate() {
            let checked_to = condition.checked_to.get(index).copied().unwrap_or_default();
            let end = self.partitions.get(&id).map_or(checked_to, |partition| partition.stored().end);
            if end != checked_to {
                let recent = self.recent_keys.get(&id).filter(|_| !condition.hashes.is_empty());
                later.extend(recent.and_then(|recent| recent.between(checked_to, end)).ok_or_else(unchecked)?);
            }
        }

        if condition.hashes.iter().any(|hash| later.contains(hash)) { Err(unchecked()) } else { Ok(()) }
    }

    /// Like [`Self::check_keys`], but considers only the later SQL transactions, and not the records of producers.
    fn check_keys_of_sql(&self, catalog: &Catalog, condition: &KeysUnchanged) -> Result<(), CommitRefusal> {
        let topic = writable(catalog, condition.topic)?;
        let unchecked = || CommitRefusal::Unchecked { topic: topic.id };

        let mut later = BTreeSet::new();
        for (index, id) in topic.partition_ids().enumerate() {
            let Some(recent) = self.recent_keys.get(&id) else { continue };
            let checked_to = condition.checked_to.get(index).copied().unwrap_or_default();
            later.extend(recent.of_sql_after(checked_to).ok_or_else(unchecked)?);
        }

        let is_any_a_conflict = condition.hashes.is_empty() && !later.is_empty();
        let has_conflict = is_any_a_conflict || condition.hashes.iter().any(|hash| later.contains(hash));
        if has_conflict { Err(unchecked()) } else { Ok(()) }
    }

    /// The partitions whose markers must be noted in the recent keys, each with its end and the hashes of its topic.
    fn ends_of_conditions<'c>(
        &self,
        catalog: &Catalog,
        commit: &'c CommitWrites,
    ) -> Vec<(PartitionId, Offset, &'c [u32])> {
        let mut ends = Vec::new();
        for condition in &commit.conditions {
            if let Some(topic) = catalog.topic_by_id(condition.topic) {
                ends.extend(topic.partition_ids().map(|id| (id, self.end_of(id), &condition.hashes[..])));
            }
        }
        ends
    }

    fn end_of(&self, id: PartitionId) -> Offset {
        self.partitions.get(&id).map(|partition| partition.stored().end).unwrap_or_default()
    }

    /// Adds to `recent_keys` that the records at `offsets` have keys with these `hashes`, for the checks of later
    /// commits.
    fn note_keys(&mut self, id: PartitionId, offsets: Range<Offset>, hashes: &[u32]) {
        self.recent_keys.entry(id).or_default().push(offsets.start, offsets.end, hashes);
        self.changed.recent_keys.insert(id);
    }

    /// Notes that `offsets` belong to an open transaction, and so change no key yet. Otherwise their keys would count
    /// as unknown, so concurrent commits would be refused and would have to stage their records too.
    pub(crate) fn note_uncommitted(&mut self, id: PartitionId, offsets: Range<Offset>) {
        if let Some(recent) = self.recent_keys.get_mut(&id)
            && recent.pass_uncommitted(offsets.start, offsets.end)
        {
            self.changed.recent_keys.insert(id);
        }
    }

    /// The trims that empty the truncated topics, except for the staged records of this commit. Fails while another
    /// transaction is open there, because a trim would remove only a part of it.
    fn truncations(&self, catalog: &Catalog, commit: &CommitWrites) -> Result<Vec<TrimPartition>, CommitRefusal> {
        let producer = commit.end.as_ref().map(|end| end.producer.id);
        let mut trims = Vec::new();
        for topic in BTreeSet::from_iter(&commit.truncate_topics) {
            let topic = writable(catalog, *topic)?;
            if !topic.settings.cleanup_delete {
                return Err(CommitRefusal::NotWritable { topic: topic.id });
            }

            for partition in topic.partition_ids() {
                let cut = self.partitions.get(&partition).map(|found| found.cut()).unwrap_or_default();
                let to = match cut.open[..] {
                    [] => cut.end,
                    [(open, first)] if Some(open) == producer => first,
                    _ => return Err(CommitRefusal::Unchecked { topic: topic.id }),
                };
                trims.push(TrimPartition { partition, to: Some(to) });
            }
        }
        Ok(trims)
    }

    fn change_topics(&mut self, at: EntryId, time: TimestampMs, commit: &CommitWrites) -> Result<(), TopicRefusal> {
        for id in &commit.delete_topics {
            self.delete_topic(at, time, *id)?;
        }

        for create in &commit.create_topics {
            let is_new = self.derived.catalog.read().topic_by_id(create.id).is_none();
            let is_spread = self.is_spread(create.id) || self.creates_spread(create) == Ok(true);

            // A topic that was filled under a temporary name gets its real name only now.
            self.derived.removals.write().of(create.id).created = at.lsn;
            let topic = self.change_catalog(|catalog| create_or_rename(catalog, create))?;
            if is_new {
                self.create_partitions(topic.partition_ids());
            }
            if is_spread {
                self.spread(&topic);
            }
        }
        Ok(())
    }

    fn append_rows(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        catalog: &Catalog,
        commit: &CommitWrites,
    ) -> Result<(), CommitRefusal> {
        let mut ranges = BTreeMap::<PartitionId, _>::new();
        for append in &commit.batches {
            let id = append.partition;
            let topic = writable(catalog, append.partition.topic)?;
            let partition = self.partitions.get_mut(&id).ok_or(AppendRefusal::UnknownPartition { partition: id })?;
            let (appended, _) = partition.append(&append.batch, circumstances(at, time, topic))?;
            partition.log().wake();
            ranges.entry(id).or_insert(appended.base_offset..appended.next_offset).end = appended.next_offset;
        }

        for (id, range) in ranges {
            self.changed.append(id);
            if let Some(condition) = commit.conditions.iter().find(|condition| condition.topic == id.topic) {
                self.note_keys(id, range, &condition.hashes);
            }
        }
        Ok(())
    }
}

fn check_batches(catalog: &Catalog, commit: &CommitWrites) -> Result<(), CommitRefusal> {
    for append in &commit.batches {
        let partition = append.partition;
        let topic = writable(catalog, partition.topic)?;
        topic.partition(partition.index.0).ok_or(AppendRefusal::UnknownPartition { partition })?;

        let header = BatchHeader::read(&append.batch).map_err(|_| AppendRefusal::DamagedBatch)?;
        if header.has_producer_id() || header.is_transactional() || header.batch_bytes != append.batch.len() {
            return Err(AppendRefusal::DamagedBatch.into());
        }
    }
    Ok(())
}

fn writable(catalog: &Catalog, id: TopicId) -> Result<&Arc<Topic>, CommitRefusal> {
    let topic = catalog.topic_by_id(id).ok_or(TopicRefusal::Unknown { id })?;
    topic.check_not_mirrored().map_err(TopicRefusal::from)?;
    if topic.settings.internal || topic.settings.streams {
        return Err(CommitRefusal::NotWritable { topic: id });
    }
    Ok(topic)
}

pub(crate) fn create_or_rename(catalog: &mut Catalog, create: &CreateTopic) -> Result<Arc<Topic>, TopicRefusal> {
    let _ = catalog.delete(DeleteTopic { id: create.id });
    catalog.create(create)
}
