//! Decides what happens to stored state that cannot be used, for example after damage or an upgrade.
//!
//! State is discarded only if the log can produce it again. Otherwise it is the only copy of what the removed records
//! contributed: it stays on disk, and the view stalls unless another member has it.

use std::collections::BTreeMap;

use daybook_shards::{MissedOffsets, PartitionCut};
use daybook_types::{Offset, PartitionId, TopicId};

use crate::checkpoint::stored_input;
use crate::runner::{RunError, Runner};
use crate::status::ViewState;
use crate::step::relation_failed;

/// The input from which the stored state was computed.
pub(crate) struct StoredInput {
    pub topics: BTreeMap<TopicId, String>,
    pub missed: MissedOffsets,
}

impl Runner {
    /// Discards the state, replaces it by that of another member, or stalls. `cause` says why it cannot be used.
    pub fn rebuild_without_loss(&self, cause: &str) -> Result<(), RunError> {
        *self.shared.kept.write() = None;
        self.shared.set_state(ViewState::Opening);

        let stored = stored_input(self);
        let Some(topic) = self.incomplete_topic(stored.as_ref())? else { return self.discard_state(cause) };

        let reason = format!(
            "{cause}. The view is not rebuilt, because records of topic \"{topic}\" are no longer available; its state \
             is kept. To continue from it, run the version of Daybook that wrote it, or restore a backup. To use only \
             the remaining records, drop the view and create it again"
        );
        self.recover_from_others(reason, stored.map(|stored| stored.missed))
    }

    /// Removes the stored state, so that the view is built from the log.
    pub fn discard_state(&self, reason: &str) -> Result<(), RunError> {
        tracing::warn!(view = %self.shared.name, %reason, "rebuilding the view from the log");
        *self.shared.kept.write() = None;

        match std::fs::remove_dir_all(&self.dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(RunError::Stalled(format!(
                "can't remove {}: {error}. Remove it and restart the server; the view is then built from the log",
                self.dir.display()
            ))),
            _ => Ok(()),
        }
    }

    /// The name of a topic that has lost records which the stored state can contain.
    fn incomplete_topic(&self, stored: Option<&StoredInput>) -> Result<Option<String>, RunError> {
        let catalog = self.shard.catalog();
        let mut read_topics = stored.iter().flat_map(|stored| &stored.topics);
        if let Some((_, deleted)) = read_topics.find(|(id, _)| catalog.topic_by_id(**id).is_none()) {
            return Ok(Some(deleted.clone()));
        }

        // Compaction does not change a table that has only the last row of each key.
        let mut needs_every_record = BTreeMap::<TopicId, bool>::new();
        for input in &self.compiled.inputs {
            for topic in input.topics(&catalog).map_err(relation_failed)? {
                *needs_every_record.entry(topic).or_default() |= !input.is_keyed();
            }
        }

        let cut = self.shard.cut_of(&Vec::from_iter(needs_every_record.keys().copied()));
        let (mut missed, mut incomplete) = (MissedOffsets::default(), None);
        for (partition, end) in cut.partitions() {
            let removed = self.removed_offsets(partition, end)?;
            let is_trimmed = self.shard.partition(partition).is_none_or(|ends| ends.start_offset > Offset(0));
            if is_trimmed || removed.count > 0 && needs_every_record.get(&partition.topic) == Some(&true) {
                incomplete = catalog.topic_by_id(partition.topic).map(|topic| topic.name.to_string());
            }
            missed += removed;
        }

        // Records that were removed before the view was first built are not in its state either.
        Ok(incomplete.filter(|_| stored.is_none_or(|stored| stored.missed != missed)))
    }

    /// The offsets that a new view would miss. Reads the partition.
    fn removed_offsets(&self, partition: PartitionId, end: &PartitionCut) -> Result<MissedOffsets, RunError> {
        let mut visible = self.shard.visible(partition, &PartitionCut::default(), end);
        for records in visible.by_ref() {
            records
                .map_err(|error| RunError::Stalled(format!("the log can't be read: {error}; restart the server")))?;
            if self.is_stopping() {
                return Err(RunError::Stopped);
            }
        }
        Ok(visible.take_missed())
    }
}
