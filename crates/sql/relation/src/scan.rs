//! Scans of a relation as of a cut, for queries that are run once.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::stream::RecordBatchReceiverStream;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use daybook_shards::{Cut, PartitionCut, ShardHandle};
use daybook_types::PartitionId;
use tokio::sync::mpsc::Sender;

use crate::decode::Decoder;
use crate::relation::{Relation, RelationError, RelationId};
use crate::upsert::LastRows;

/// Batches buffered ahead of the consumer.
const BATCHES_AHEAD: usize = 2;

/// A relation as of a cut.
#[derive(Clone, Debug)]
pub struct RelationTable {
    relation: Arc<Relation>,
    shard: ShardHandle,
    cut: Cut,
}

impl RelationTable {
    /// The cut must cover the relation's topics.
    pub fn new(relation: Arc<Relation>, shard: ShardHandle, cut: Cut) -> Self {
        Self { relation, shard, cut }
    }

    pub fn relation(&self) -> &Arc<Relation> {
        &self.relation
    }

    pub fn relation_id(&self) -> RelationId {
        self.relation.id()
    }

    pub fn cut(&self) -> &Cut {
        &self.cut
    }

    /// The same relation as of another cut.
    pub fn at(&self, cut: Cut) -> Self {
        Self { cut, ..self.clone() }
    }

    /// Its partitions, spread over at most `max` scans.
    fn shares(&self, max: usize) -> Result<Vec<Vec<(PartitionId, PartitionCut)>>, RelationError> {
        let topics = self.relation.topics(&self.shard.catalog())?;
        let partitions = topics.iter().flat_map(|topic| self.cut.of_topic(*topic));
        let mut shares = Vec::new();
        for (index, (id, cut)) in partitions.enumerate() {
            if shares.len() < max.max(1) {
                shares.push(Vec::new());
            }
            let share = index % shares.len();
            shares[share].push((id, cut.clone()));
        }
        Ok(shares)
    }
}

#[async_trait]
impl TableProvider for RelationTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.relation.schema())
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let schema = match projection {
            Some(columns) => Arc::new(self.relation.schema().project(columns)?),
            None => self.schema(),
        };
        let shares = self.shares(state.config().target_partitions()).map_err(external)?;
        if shares.is_empty() {
            return Ok(Arc::new(EmptyExec::new(schema)));
        }
        let scan = |partitions| {
            Arc::new(Scan {
                relation: Arc::clone(&self.relation),
                shard: self.shard.clone(),
                partitions,
                schema: Arc::clone(&schema),
                projection: projection.cloned(),
                limit,
            }) as Arc<dyn PartitionStream>
        };
        let scans = shares.into_iter().map(scan).collect();
        Ok(Arc::new(StreamingTableExec::try_new(Arc::clone(&schema), scans, None, [], false, limit)?))
    }
}

/// The rows of some partitions.
#[derive(Clone, Debug)]
struct Scan {
    relation: Arc<Relation>,
    shard: ShardHandle,
    partitions: Vec<(PartitionId, PartitionCut)>,
    /// The schema of the requested columns.
    schema: SchemaRef,
    projection: Option<Vec<usize>>,
    limit: Option<usize>,
}

impl PartitionStream for Scan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let mut stream = RecordBatchReceiverStream::builder(Arc::clone(&self.schema), BATCHES_AHEAD);
        let (scan, out) = (self.clone(), stream.tx());
        stream.spawn_blocking(move || scan.run(&out));
        stream.build()
    }
}

impl Scan {
    fn run(&self, out: &Sender<Result<RecordBatch, DataFusionError>>) -> Result<(), DataFusionError> {
        let mut decoder = self.relation.decoder(&self.shard).map_err(external)?;
        let mut left = self.limit.unwrap_or(usize::MAX);
        for (partition, cut) in &self.partitions {
            let sent = if self.relation.is_keyed() {
                self.send_last_rows(&mut decoder, *partition, cut, out)?
            } else {
                self.send_rows(&mut decoder, *partition, cut, &mut left, out)?
            };
            if !sent || left == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the consumer wants more rows.
    fn send_rows(
        &self,
        decoder: &mut Decoder,
        partition: PartitionId,
        cut: &PartitionCut,
        left: &mut usize,
        out: &Sender<Result<RecordBatch, DataFusionError>>,
    ) -> Result<bool, DataFusionError> {
        for records in self.shard.visible(partition, &PartitionCut::default(), cut) {
            let records = records.map_err(external)?;
            let rows = self.project(decoder.decode(&records, partition).map_err(external)?.rows)?;
            *left = left.saturating_sub(rows.num_rows());
            if rows.num_rows() > 0 && out.blocking_send(Ok(rows)).is_err() {
                return Ok(false);
            }
            if *left == 0 {
                break;
            }
        }
        Ok(true)
    }

    fn send_last_rows(
        &self,
        decoder: &mut Decoder,
        partition: PartitionId,
        cut: &PartitionCut,
        out: &Sender<Result<RecordBatch, DataFusionError>>,
    ) -> Result<bool, DataFusionError> {
        let mut last = LastRows::default();
        for records in self.shard.visible(partition, &PartitionCut::default(), cut) {
            let decoded = decoder.decode(&records.map_err(external)?, partition).map_err(external)?;
            let mut changes = decoded.changes.unwrap_or_default();
            if let Some(projection) = &self.projection {
                let projected = |column: usize| projection.iter().position(|wanted| *wanted == column);
                for change in changes.iter_mut().filter(|change| !change.kept.is_empty()) {
                    change.kept = change.kept.iter().filter_map(|column| projected(*column)).collect();
                }
            }
            last.add(self.project(decoded.rows)?, changes)?;
            if out.is_closed() {
                return Ok(false);
            }
        }
        for rows in last.finish() {
            if out.blocking_send(Ok(rows?)).is_err() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn project(&self, rows: RecordBatch) -> Result<RecordBatch, DataFusionError> {
        match &self.projection {
            Some(columns) => Ok(rows.project(columns)?),
            None => Ok(rows),
        }
    }
}

fn external(error: impl Into<RelationError>) -> DataFusionError {
    DataFusionError::External(Box::new(error.into()))
}
