//! Applies `WriteDeadLetters`, with which a share group gives up records that it could not deliver.
//!
//! The command appends copies of these records, the *dead letters*, to another topic, and stores the group's progress
//! past them. Both happen or neither, so a crash cannot lose or repeat a letter. It is refused if the original topic
//! had an *erasure* (a removal of a person's records) after the records were read at `read_at`, because the copies
//! could bring erased data back.

use daybook_command::state_machine::EntryId;
use daybook_command::{AppendBatch, Derivation, DerivedFrom, PutSharePartition, ShareRefusal};
use daybook_kv::KvError;
use daybook_types::{Lsn, TimestampMs};

use crate::apply::state::ShardState;

impl ShardState {
    pub(crate) fn write_dead_letters(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        put: &PutSharePartition,
        read_at: Lsn,
        letters: &AppendBatch,
    ) -> Result<Result<(), ShareRefusal>, KvError> {
        if self.refuse_after_erasure(at.lsn, time, put.partition.topic, read_at) {
            return Ok(Err(ShareRefusal::Erased));
        }

        let checked = self.derived.share_groups.read().check(put, |id| self.partitions.contains_key(&id));
        if checked.is_err() {
            return Ok(checked);
        }

        let topic = self.derived.catalog.read().topic_by_id(letters.partition.topic).cloned();
        let is_writable = topic
            .is_some_and(|topic| topic.settings.takes_dead_letters() && self.check_topic_writer(&topic, None).is_ok());
        if !is_writable || self.append(at, time, letters)?.is_err() {
            return Ok(Err(ShareRefusal::DeadLetters { partition: letters.partition }));
        }

        // The catalog notes where the letters came from, so that a later erasure in that topic knows of these copies.
        let mut from = DerivedFrom::default();
        if let Some(source) = self.derived.catalog.read().topic_by_id(put.partition.topic) {
            from.add(source.name.as_str(), Derivation::Letters, at.lsn);
        }
        self.note_derivation(letters.partition.topic, &from);
        Ok(self.derived.share_groups.write().put(put, |_| true))
    }
}
