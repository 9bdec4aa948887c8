//! Refuses a read of the past (`AS OF`) if records that it needs have been removed since.
//!
//! Retention, compaction and scavenges delete records. A query as of last week would then silently return fewer rows
//! than the table had at that time. So the read fails, or only gets a notice if `daybook.partial_history` is on.
//!
//! The read is at a *cut*, which has the end of each partition at one LSN. For each topic, a `TopicHistory` has the LSN
//! at which it was `created`, and the last LSNs at which it was `trimmed` at its start, `compacted` or `scavenged`. A
//! scavenge removes the records of deleted events. This file compares these LSNs with that of the cut.

use std::sync::Arc;

use datafusion::common::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_handle::{Cut, PartitionCut, ShardClient, TopicHistory};
use daybook_query::{SqlError, check_interruption};
use daybook_sql_catalog::UNCOMMITTED;
use daybook_table::{Relation, TableDefinition};
use daybook_text::sqlstate;
use daybook_types::{Lsn, Offset, TopicId};
use futures::StreamExt;

use crate::context::notices::Notices;

/// A statement that reads topics at an earlier position.
pub(crate) struct PastRead {
    pub shard: ShardClient,
    pub cut: Cut,
    pub relations: Vec<Arc<Relation>>,
    /// Whether it recomputes a materialized view, which also contains records that were removed before the cut.
    pub is_rebuild: bool,
    /// If set, missing records only cause a notice.
    pub notices: Option<Notices>,
}

/// The last LSN at which records were removed that a *replay* of `table` needs. A replay computes the rows of a table
/// with keys from its whole topic. If records replace each other by their keys, compaction does not affect it.
pub(crate) fn last_loss(table: &TableDefinition, history: &TopicHistory) -> Lsn {
    if table.replaces_by_key() { history.trimmed } else { history.trimmed.max(history.compacted) }
}

/// Fails if one of `inputs` is the versions of a table whose topic was compacted. `FOR SYSTEM_TIME AS OF` takes them from
/// that topic, so old rows would find no match or a wrong one.
pub(crate) fn refuse_compacted_versions(shard: &ShardClient, inputs: &[Arc<Relation>]) -> Result<(), SqlError> {
    for input in inputs {
        let Relation::Table { definition, .. } = &**input else { continue };
        // If the open transaction has created the table with its own topic, that topic does not exist yet. Its name can
        // still belong to the topic of a dropped table.
        let gets_new_topic = definition.own_topic.is_some() && definition.created == UNCOMMITTED;
        if definition.versions.is_none() || gets_new_topic {
            continue;
        }

        let topic = shard.catalog().topic(&definition.topic).map(|topic| topic.id);
        if topic.is_some_and(|topic| shard.topic_history(topic).compacted > Lsn(0)) {
            let message = format!("compaction can have removed earlier versions of table \"{}\"", definition.name);
            return Err(SqlError::invalid_parameter(message).with_hint(
                "SET daybook.partial_history = on to use the versions that remain; older rows can then lack their \
                 match in FOR SYSTEM_TIME AS OF",
            ));
        }
    }
    Ok(())
}

impl PastRead {
    /// Checks now, and again after the last row, because retention can run during the scan.
    pub fn guard(self, rows: SendableRecordBatchStream) -> Result<SendableRecordBatchStream, SqlError> {
        if self.relations.is_empty() {
            return Ok(rows);
        }
        if self.notices.is_none() {
            self.check(|relation| Ok(self.is_incomplete(relation)))?;
        }

        let schema = rows.schema();
        let last_check = async move {
            let check = move || self.check(|relation| Ok(self.is_incomplete(relation) || self.is_scavenged(relation)?));
            let checked = tokio::task::spawn_blocking(daybook_account::inherit(check)).await;
            let error = checked.unwrap_or_else(|error| Err(SqlError::internal(error.to_string()))).err()?;
            Some(Err(DataFusionError::External(Box::new(error))))
        };
        let end = futures::stream::once(last_check).filter_map(std::future::ready);
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows.chain(end))))
    }

    fn check(&self, lacks_records: impl Fn(&Relation) -> Result<bool, SqlError>) -> Result<(), SqlError> {
        for relation in &self.relations {
            if lacks_records(relation)? {
                return self.report(relation);
            }
        }
        Ok(())
    }

    fn report(&self, relation: &Relation) -> Result<(), SqlError> {
        let lsn = self.cut.lsn;
        let is_newer = |topic| self.shard.topic_history(topic).created > lsn;
        let is_all_events = matches!(relation, Relation::Events { topic: None, .. });
        let message = if !is_all_events && self.topics_of(relation).into_iter().any(is_newer) {
            format!("the topic of {relation} was created after LSN {lsn}")
        } else {
            format!("{relation} no longer has all records that are needed as of LSN {lsn}")
        };

        let Some(notices) = &self.notices else {
            return Err(SqlError::invalid_parameter(message)
                .with_detail(
                    "retention, compaction, a scavenge or a request to delete records has removed some, or a topic was \
                     created or deleted after that LSN",
                )
                .with_hint(
                    "read a later position, or SET daybook.partial_history = on to use the records that remain",
                ));
        };
        notices.push(SqlError::new(sqlstate::WARNING, message));
        Ok(())
    }

    /// Whether the log shows a removal that affects the read.
    fn is_incomplete(&self, relation: &Relation) -> bool {
        let is_all_events = matches!(relation, Relation::Events { topic: None, .. });
        if is_all_events && self.shard.last_event_topic_removal() > self.complete_since() {
            return true;
        }

        // A stream is *limited* if it was deleted or has a limit such as `$maxCount`, which hides its old events. A
        // view keeps the events that were hidden after its creation, but a query omits them, and so cannot recompute
        // the view.
        if self.is_rebuild
            && matches!(relation, Relation::Events { .. })
            && !self.shard.with_limited_streams(self.topics_of(relation)).is_ok_and(|topics| topics.is_empty())
        {
            return true;
        }

        let is_incomplete = |topic: TopicId| {
            let history = self.shard.topic_history(topic);
            // At the cut, the name belonged to another topic or to none.
            if !is_all_events && history.created > self.cut.lsn {
                return true;
            }

            // A replay of last rows detects by itself whether compaction affects it. A table keeps the rows whose records
            // were removed at any time after its creation.
            let has_removal = match relation {
                Relation::Table { definition, .. } if definition.is_keyed() => {
                    last_loss(definition, &history) > self.complete_since().min(definition.stored_since())
                }
                _ => history.trimmed.max(history.compacted) > self.complete_since(),
            };
            has_removal && self.cut.of_topic(topic).any(|(_, cut)| !cut.is_beginning())
        };
        self.topics_of(relation).into_iter().any(is_incomplete)
    }

    /// Whether a later scavenge has left gaps before the cut. The log does not say which topics a scavenge has
    /// changed, so this reads them.
    fn is_scavenged(&self, relation: &Relation) -> Result<bool, SqlError> {
        let mut topics = self.topics_of(relation);
        topics.retain(|topic| self.shard.topic_history(*topic).scavenged > self.complete_since());

        for (partition, end) in topics.into_iter().flat_map(|topic| self.cut.of_topic(topic)) {
            let mut visible = self.shard.visible(partition, &PartitionCut::default(), end);
            for records in visible.by_ref() {
                records.map_err(|error| SqlError::new(sqlstate::IO_ERROR, error.to_string()))?;
                check_interruption()?;
            }

            let start = self.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
            // The missing offsets include all those before the start of the partition. Any further one is a gap.
            if visible.take_missed().count > start.0.unsigned_abs() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The read needs the records that were removed after this LSN.
    fn complete_since(&self) -> Lsn {
        if self.is_rebuild { Lsn(0) } else { self.cut.lsn }
    }

    fn topics_of(&self, relation: &Relation) -> Vec<TopicId> {
        relation.topics(&self.shard.catalog()).unwrap_or_default()
    }
}
