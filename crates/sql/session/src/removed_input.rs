//! Refuses a read of the past if records that it needs have been removed (decision 78).

use std::sync::Arc;

use datafusion::common::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_query::SqlError;
use daybook_relation::Relation;
use daybook_shards::{Cut, ShardClient};
use daybook_text::sqlstate;
use daybook_types::{Lsn, Offset, TopicId};
use futures::StreamExt;

use crate::Notices;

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

impl PastRead {
    /// Checks now, and again after the last row, because retention can run during the scan.
    pub fn guard(self, rows: SendableRecordBatchStream) -> Result<SendableRecordBatchStream, SqlError> {
        if self.notices.is_none() {
            self.check()?;
        }

        let schema = rows.schema();
        let error = move || Some(Err(DataFusionError::External(Box::new(self.check().err()?))));
        let end = futures::stream::iter(std::iter::once_with(error).flatten());
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows.chain(end))))
    }

    fn check(&self) -> Result<(), SqlError> {
        let Some(relation) = self.relations.iter().find(|relation| self.is_incomplete(relation)) else { return Ok(()) };
        let message = format!("{relation} no longer has all records that are needed as of LSN {}", self.cut.lsn);

        let Some(notices) = &self.notices else {
            return Err(SqlError::invalid_parameter(message)
                .with_detail("retention, compaction or a request to delete records has removed some")
                .with_hint(
                    "read a later position, or SET daybook.partial_history = on to use the records that remain",
                ));
        };
        notices.push(SqlError::new(sqlstate::WARNING, message));
        Ok(())
    }

    fn is_incomplete(&self, relation: &Relation) -> bool {
        let is_incomplete = |topic: TopicId| {
            // A scan of last rows detects by itself whether compaction affects it.
            let removal = self.shard.last_removal(topic, !relation.is_keyed());
            let mut written = self.cut.of_topic(topic).filter(|(_, cut)| !cut.is_beginning());
            let is_trimmed = |id| self.shard.partition(id).is_none_or(|ends| ends.start_offset > Offset(0));
            written.any(
                |(id, _)| if self.is_rebuild { removal > Lsn(0) || is_trimmed(id) } else { removal > self.cut.lsn },
            )
        };
        relation.topics(&self.shard.catalog()).unwrap_or_default().into_iter().any(is_incomplete)
    }
}
