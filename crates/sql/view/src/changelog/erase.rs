//! After an erasure, writes all rows again, so that the earlier records can be removed as a whole. Also records what
//! the topic is derived from, so that an erasure reports it after the view is gone.

use std::sync::Arc;

use daybook_command::{Derivation, NoteDerivation, ProposeError};
use daybook_record::Record;
use daybook_shards::{PartitionCut, ShardClient, VisibleError};
use daybook_types::{PartitionIndex, TopicId};
use futures::executor::block_on;

use super::ChangelogWork;
use super::rows::ChangelogKey;
use super::writer::{LSN_HEADER, VIEW_HEADER, Writer, header, not_proposed, unreadable};
use crate::ViewHandle;
use crate::runner::RunError;

impl ChangelogWork<'_> {
    /// Call it before rows are written. It proposes only what the catalog lacks.
    pub(super) fn note_derivation(&self, writer: &mut Writer) -> Result<(), RunError> {
        let from = ViewHandle { shared: Arc::clone(&self.runner.shared) }.derived_from(Derivation::Rows);
        if self.runner.shard.catalog().topic_by_id(writer.topic).is_none_or(|topic| topic.derived_from.includes(&from))
        {
            return Ok(());
        }

        let shard = self.runner.shard.fenced(writer.term);
        match block_on(shard.propose(NoteDerivation { topic: writer.topic, from })) {
            Ok(applied) => block_on(shard.wait_applied(applied.lsn)),
            Err(ProposeError::NotLeader | ProposeError::Unknown) => writer.has_ended = true,
            Err(error) => return Err(not_proposed(error)),
        }
        Ok(())
    }

    /// The topic must equal the view, so that its tombstones come before the rows that are written here.
    pub(super) fn erase_history(&self, writer: &mut Writer, key: &ChangelogKey) -> Result<(), RunError> {
        let due = self.runner.shared.follow_ups.lock().take();
        let Some(due) = due.and_then(|due| due.remaining(&self.runner.shard)) else { return Ok(()) };

        let shard = self.runner.shard.fenced(writer.term);
        let rule = due.rule(&shard).filter(|rule| rule.topic == writer.topic);
        if rule.is_none() || has_foreign_records(&shard, writer.topic).map_err(unreadable)? {
            return Ok(());
        }

        self.reconcile(writer, key, true)?;
        writer.finish()?;
        if !writer.has_ended {
            block_on(due.propose(&shard, rule));
        }
        Ok(())
    }
}

/// Whether the topic begins with records that no view wrote.
pub(crate) fn has_foreign_records(shard: &ShardClient, topic: TopicId) -> Result<bool, VisibleError> {
    let first = first_records(shard, topic)?;
    Ok(first.iter().any(|(_, record)| header(record, VIEW_HEADER).or(header(record, LSN_HEADER)).is_none()))
}

/// The first visible record of each partition that has one.
pub(crate) fn first_records(
    shard: &ShardClient,
    topic: TopicId,
) -> Result<Vec<(PartitionIndex, Record)>, VisibleError> {
    let mut first = Vec::new();
    for (partition, cut) in shard.cut_of(&[topic]).partitions() {
        let chunk = shard.visible(partition, &PartitionCut::default(), cut).next().transpose()?;
        first.extend(chunk.and_then(|chunk| chunk.records.into_iter().next()).map(|record| (partition.index, record)));
    }
    Ok(first)
}
