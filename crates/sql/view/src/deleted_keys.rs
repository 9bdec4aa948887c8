//! Decides when a view forgets the deleted keys of its keyed tables (decision 81).
//!
//! A deletion must outrank two kinds of records that arrive after it: an earlier offset whose transaction commits, and an
//! earlier timestamp in another partition. For the latter, the view remembers it as long as the topic does.

use daybook_dataflow::SourceId;
use daybook_types::Offset;

use crate::runner::RunError;
use crate::step::{Live, relation_failed, step_failed};

impl Live<'_> {
    /// Call this before a checkpoint, so that a deletion which is final at once is never stored.
    pub fn forget_deleted_keys(&mut self) -> Result<(), RunError> {
        // A write can read a table's store before this checkpoint is in it, so the store must have the deletion already.
        let position = if self.table.is_some() { &self.stored_position } else { &self.position };
        for (id, cut) in &position.partitions {
            let Some(topic) = self.catalog.topic_by_id(id.topic) else { continue };
            // Between two cuts, the other partitions can have unread records of any age.
            if topic.partitions > 1 && !self.is_exact {
                continue;
            }

            let inputs = self.topics.get(&id.topic).into_iter().flatten();
            for input in inputs.filter(|input| self.inputs[**input].relation.is_keyed()) {
                let first_unread = cut.open.iter().map(|(_, first)| *first).fold(cut.end, Ord::min).0;
                let start = self.runner.shard.partition(*id).map_or(0, |ends| ends.start_offset.0);
                let expired_ms = self.position.time.0.saturating_sub(topic.settings.delete_retention_ms);

                let is_final = |offset: i64, time_ms: i64| {
                    let has_expired = offset < start || topic.settings.is_compacted() && time_ms < expired_ms;
                    offset < first_unread && (topic.partitions == 1 || has_expired)
                };
                if let Some(table) = &self.table {
                    let mut table = table.lock();
                    table.forgotten_at = self.runner.shard.applied();
                    table.forget(id.index, Offset(start), &is_final).map_err(relation_failed)?;
                } else {
                    self.dataflow.forget_deletions(SourceId(*input), id.index.0, &is_final).map_err(step_failed)?;
                }
            }
        }
        Ok(())
    }
}
