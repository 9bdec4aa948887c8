//! The system table `daybook.streams`, which lists event streams. A stream is the events of one entity, such as
//! `order-17`. There can be millions, so they are read page by page, and a query with LIMIT reads no more than it
//! needs.

use std::collections::VecDeque;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result};
use datafusion::datasource::TableType;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::scalar::ScalarValue;
use daybook_auth::Operation;
use daybook_handle::Stream;
use daybook_query::{SqlError, forward_scan};
use daybook_text::sqlstate;
use daybook_types::TopicId;

use super::system_table::{batch, bigint, boolean, number, text, texts};
use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;

/// Streams per page.
const PAGE: usize = 1000;

pub(super) struct Streams {
    schema: SchemaRef,
    privileges: Privileges,
}

impl Streams {
    pub fn new(privileges: &Privileges) -> Self {
        let fields = vec![
            text("topic"),
            text("stream"),
            text("category"),
            bigint("first_version"),
            bigint("next_version"),
            boolean("is_deleted"),
            boolean("is_tombstoned"),
        ];
        Self { schema: Arc::new(Schema::new(fields)), privileges: privileges.clone() }
    }

    /// The event topics by name, restricted to one if the filters specify it.
    fn topics(&self, filters: &[Expr]) -> VecDeque<(TopicId, String)> {
        let wanted = Vec::from_iter(filters.iter().filter_map(topic_of));
        let catalog = self.privileges.shared.shard.catalog();
        let event_topics = catalog.topics().filter(|topic| topic.settings.streams);
        // The names of streams are the keys of records, so listing them needs READ.
        event_topics
            .filter(|topic| self.privileges.allows_topic(Operation::Read, topic.name.as_str()))
            .filter(|topic| wanted.iter().all(|wanted| wanted == topic.name.as_str()))
            .map(|topic| (topic.id, topic.name.as_str().to_owned()))
            .collect()
    }
}

fn topic_of(filter: &Expr) -> Option<String> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = filter else { return None };
    match (&**left, &**right) {
        (Expr::Column(column), Expr::Literal(ScalarValue::Utf8(Some(topic)), _)) if column.name == "topic" => {
            Some(topic.clone())
        }
        _ => None,
    }
}

impl std::fmt::Debug for Streams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Streams").finish_non_exhaustive()
    }
}

impl TableProvider for Streams {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let pushed = |filter: &&Expr| match topic_of(filter) {
            Some(_) => TableProviderFilterPushDown::Exact,
            None => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(pushed).collect())
    }

    forward_scan!(Streams);
}

impl Streams {
    async fn plan_scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let pages =
            Pages { schema: self.schema(), shared: Arc::clone(&self.privileges.shared), topics: self.topics(filters) };
        Ok(Arc::new(StreamingTableExec::try_new(self.schema(), vec![Arc::new(pages)], projection, [], false, limit)?))
    }
}

#[derive(Clone)]
struct Pages {
    schema: SchemaRef,
    shared: Arc<EngineContext>,
    topics: VecDeque<(TopicId, String)>,
}

impl std::fmt::Debug for Pages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pages").finish_non_exhaustive()
    }
}

impl PartitionStream for Pages {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let state = Some((self.clone(), Vec::new()));
        let pages = futures::stream::unfold(state, |state| async move {
            let (mut pages, after) = state?;
            match pages.next(after) {
                Ok(Some((batch, after))) => Some((Ok(batch), Some((pages, after)))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        });
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), pages))
    }
}

impl Pages {
    /// The page after the stream `after` of the first topic, and the last stream on it.
    fn next(&mut self, after: Vec<u8>) -> Result<Option<(RecordBatch, Vec<u8>)>> {
        let mut after = after;
        while let Some((topic, name)) = self.topics.front().cloned() {
            let streams = self.shared.shard.streams(topic, after.clone(), PAGE).map_err(|error| {
                DataFusionError::External(Box::new(SqlError::new(
                    sqlstate::IO_ERROR,
                    format!("cannot read the stream index: {error}"),
                )))
            })?;
            let Some((last, _)) = streams.last() else {
                self.topics.pop_front();
                after.clear();
                continue;
            };
            let last = last.clone();
            // The stream `$$x` has the metadata of `x`. Deleting `x` permanently (a *tombstone*) creates that stream
            // without events, and it is not listed then.
            let listed = streams.iter().filter(|(stream, state)| state.last.is_some() || !stream.starts_with(b"$$"));
            let rows = listed.map(|(stream, state)| row(&name, stream, state)).collect();
            return Ok(Some((batch(&self.schema, rows)?, last)));
        }
        Ok(None)
    }
}

fn row(topic: &str, stream: &[u8], state: &Stream) -> Vec<ScalarValue> {
    let stream = String::from_utf8_lossy(stream);
    // The *category* of `order-17` is `order`.
    let category = stream.split('-').next().unwrap_or_default().to_owned();
    vec![
        texts(topic),
        texts(stream.clone()),
        texts(category),
        number(state.first().0),
        number(state.next.0),
        ScalarValue::Boolean(Some(state.settings.is_deleted())),
        ScalarValue::Boolean(Some(state.is_tombstoned)),
    ]
}
