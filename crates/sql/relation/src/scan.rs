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
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, SplitMetrics};
use datafusion::physical_plan::stream::{BatchSplitStream, RecordBatchReceiverStream};
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use daybook_event::StreamName;
use daybook_record::DecodedRecords;
use daybook_shards::{Cut, PartitionCut, ShardClient};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{PartitionId, PartitionIndex, TopicId};
use tokio::sync::mpsc::Sender;

use crate::decode::{Decoded, Decoder};
use crate::events;
use crate::last_records::LastRecords;
use crate::relation::{Relation, RelationError, RelationId};
use crate::scan_report::{RecordCounts, ScanReport};
use crate::uncommitted::{UNCOMMITTED_OFFSET, Uncommitted};

/// Batches buffered ahead of the consumer.
const BATCHES_AHEAD: usize = 2;
/// Batches are split only for the small sizes of tests, because each slice counts with the memory of its whole batch.
const SPLIT_BELOW_ROWS: usize = 1024;

type Output = Sender<Result<RecordBatch, DataFusionError>>;

/// A relation as of a cut.
#[derive(Clone, Debug)]
pub struct RelationTable {
    relation: Arc<Relation>,
    shard: ShardClient,
    cut: Cut,
    report: Arc<ScanReport>,
    /// The only stream that is read.
    stream: Option<String>,
    uncommitted: Option<Arc<dyn Uncommitted>>,
}

impl RelationTable {
    /// The cut must cover the relation's topics.
    pub fn new(relation: Arc<Relation>, shard: ShardClient, cut: Cut) -> Self {
        Self { relation, shard, cut, report: Arc::default(), stream: None, uncommitted: None }
    }

    /// Counts the records that scans omit in `report`.
    pub fn with_report(self, report: Arc<ScanReport>) -> Self {
        Self { report, ..self }
    }

    /// Adds the writes of the reader's transaction.
    pub fn with_uncommitted(self, uncommitted: Option<Arc<dyn Uncommitted>>) -> Self {
        Self { uncommitted, ..self }
    }

    /// Only the events of one stream, read through the index. Returns `None` for a table, and if the index does not
    /// cover the stream.
    pub fn of_stream(&self, name: &str) -> Option<Self> {
        let Relation::Events { .. } = *self.relation else { return None };
        // The index includes committed transactions that were open at an earlier cut.
        let is_indexed = |topic: &TopicId| {
            self.shard.is_indexed(*topic) && self.cut.of_topic(*topic).all(|(_, cut)| cut.open.is_empty())
        };
        let topics = self.relation.topics(&self.shard.catalog()).ok()?;
        (StreamName::new(name).is_ok() && topics.iter().all(is_indexed))
            .then(|| Self { stream: Some(name.to_owned()), ..self.clone() })
    }

    /// The number of offsets that a full scan covers. There are fewer records after compaction.
    pub fn offsets(&self) -> u64 {
        let count = |(id, cut): &(PartitionId, PartitionCut)| {
            u64::try_from(cut.end.0 - self.shard.partition(*id)?.start_offset.0).ok()
        };
        self.shares(1).unwrap_or_default().iter().flatten().filter_map(count).sum()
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
        let hides_log = self.uncommitted.as_ref().is_some_and(|uncommitted| uncommitted.hides_log());
        let topics = if hides_log { Vec::new() } else { self.relation.topics(&self.shard.catalog())? };
        let partitions = topics.iter().flat_map(|topic| self.cut.of_topic(*topic));
        let mut shares = vec![Vec::new(); usize::from(self.uncommitted.is_some())];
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
        projection: Option<&[usize]>,
        _filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let schema = match projection {
            Some(columns) => Arc::new(self.relation.schema().project(columns)?),
            None => self.schema(),
        };
        let threads = state.config().target_partitions().max(1);
        // A key or stream can occur in any partition, so one scan must see them all.
        let shares = self
            .shares(if self.relation.is_keyed() || self.stream.is_some() || self.uncommitted.is_some() {
                1
            } else {
                threads
            })
            .map_err(external)?;
        if shares.is_empty() {
            return Ok(Arc::new(EmptyExec::new(schema)));
        }
        let scan = |partitions| {
            Arc::new(Scan {
                table: self.clone(),
                partitions,
                schema: Arc::clone(&schema),
                projection: projection.map(<[usize]>::to_vec),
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
    table: RelationTable,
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

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let mut stream = RecordBatchReceiverStream::builder(Arc::clone(&self.schema), BATCHES_AHEAD);
        let (scan, out) = (self.clone(), stream.tx());
        stream.spawn_blocking(move || scan.run(&out));
        match context.session_config().batch_size() {
            rows @ ..SPLIT_BELOW_ROWS => {
                let metrics = SplitMetrics::new(&ExecutionPlanMetricsSet::new(), 0);
                Box::pin(BatchSplitStream::new(stream.build(), rows, metrics))
            }
            _ => stream.build(),
        }
    }
}

impl Scan {
    fn run(&self, out: &Output) -> Result<(), DataFusionError> {
        self.check_history()?;
        match &self.table.stream {
            Some(name) => self.send_stream(name, out),
            None if self.table.relation.is_keyed() => self.send_last_rows(out),
            None => self.send_rows(out),
        }?;
        self.check_history()
    }

    /// After an erasure, a changelog has its rows only at offsets that an earlier cut does not include.
    fn check_history(&self) -> Result<(), DataFusionError> {
        let (erasures, lsn) = (self.table.shard.erasures(), self.table.cut.lsn);
        let later = erasures.iter().rev().take_while(|erasure| erasure.lsn > lsn);
        let mut rules = later.flat_map(|erasure| &erasure.rules).filter(|rule| rule.removes_history());
        let Some(rule) = rules.find(|rule| self.partitions.iter().any(|(id, _)| id.topic == rule.topic)) else {
            return Ok(());
        };

        let message = format!("an erasure has removed the history of topic \"{}\" at LSN {lsn}", rule.topic_name);
        let error = SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint("read a later position");
        Err(DataFusionError::External(Box::new(error)))
    }

    fn send_stream(&self, name: &str, out: &Output) -> Result<(), DataFusionError> {
        let RelationTable { shard, cut, report, .. } = &self.table;
        // The index covers whole topics, so the first partition represents its topic.
        for (first, _) in self.partitions.iter().filter(|(partition, _)| partition.index == PartitionIndex(0)) {
            let mut counts = RecordCounts::default();
            for decoded in events::of_stream(shard, cut, first.topic, name).map_err(external)? {
                let Decoded { rows, rejected, .. } = decoded.map_err(external)?;
                counts.add((rows.num_rows() + rejected.len()) as u64, rejected.len() as u64, rejected.first());
                report.set_records(*first, &counts);
                if out.blocking_send(self.project(rows)).is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn send_rows(&self, out: &Output) -> Result<(), DataFusionError> {
        let mut decoder = self.table.relation.decoder(&self.table.shard).map_err(external)?;
        let mut left = self.limit.unwrap_or(usize::MAX);
        for (partition, cut) in &self.partitions {
            for decoded in self.decode(&mut decoder, *partition, cut) {
                let rows = self.project(decoded?.rows)?;
                left = left.saturating_sub(rows.num_rows());
                if rows.num_rows() > 0 && out.blocking_send(Ok(rows)).is_err() || left == 0 || out.is_closed() {
                    return Ok(());
                }
            }
        }

        for decoded in self.decode_uncommitted()? {
            if out.blocking_send(self.project(decoded?.rows)).is_err() {
                break;
            }
        }
        Ok(())
    }

    fn decode_uncommitted(&self) -> Result<impl Iterator<Item = Result<Decoded, DataFusionError>>, DataFusionError> {
        let RelationTable { relation, shard, uncommitted, .. } = &self.table;
        let mut decoder = uncommitted.as_ref().map(|_| relation.decoder(shard)).transpose().map_err(external)?;

        Ok((0..).map_while(move |number| {
            let (batch, decoder) = (uncommitted.as_ref()?.batch(number)?, decoder.as_mut()?);
            Some(batch.map_err(external).and_then(|(partition, mut records)| {
                records.iter_mut().for_each(|record| record.offset.0 += UNCOMMITTED_OFFSET.0);
                decoder.decode(&records, partition).map_err(external)
            }))
        }))
    }

    /// Replays the topic. The uncommitted records supersede all others.
    fn send_last_rows(&self, out: &Output) -> Result<(), DataFusionError> {
        let RelationTable { relation, shard, uncommitted, report, .. } = &self.table;
        let Relation::Table { definition, .. } = &**relation else { return Ok(()) };
        let open = |topic| LastRecords::open(definition, topic, shard, None).map_err(external);

        let mut committed = self.partitions.first().map(|(id, _)| open(id.topic)).transpose()?;
        if let Some(last) = &mut committed {
            for (partition, cut) in &self.partitions {
                for records in shard.visible(*partition, &PartitionCut::default(), cut).take_while(|_| !out.is_closed())
                {
                    last.apply(records.map_err(external)?, partition.index).map_err(external)?;
                }
            }
            report.set_table(last.counts(), last.superseded());
        }

        let (mut own, mut next_offset) = (None, UNCOMMITTED_OFFSET);
        for batch in (0..).map_while(|number| uncommitted.as_ref()?.batch(number)) {
            let (partition, mut records) = batch.map_err(external)?;
            for record in &mut records {
                record.offset = next_offset;
                next_offset = next_offset.next();
            }

            let last = match &mut own {
                Some(last) => last,
                none => none.insert(open(partition.topic)?),
            };
            last.apply(DecodedRecords { records, ..DecodedRecords::default() }, partition.index).map_err(external)?;
        }

        let send = |last: LastRecords, newer: Option<&LastRecords>| {
            for rows in last.into_rows(newer) {
                if out.blocking_send(self.project(rows.map_err(external)?)).is_err() {
                    break;
                }
            }
            Ok::<_, DataFusionError>(())
        };
        committed.map_or(Ok(()), |last| send(last, own.as_ref()))?;
        own.map_or(Ok(()), |last| send(last, None))
    }

    fn decode(
        &self,
        decoder: &mut Decoder,
        partition: PartitionId,
        cut: &PartitionCut,
    ) -> impl Iterator<Item = Result<Decoded, DataFusionError>> {
        let mut counts = RecordCounts::default();
        self.table.shard.visible(partition, &PartitionCut::default(), cut).map(move |records| {
            let records = records.map_err(external)?;
            let decoded = decoder.decode_chunk(&records, partition).map_err(external)?;
            let rejected = decoded.rejected.iter().map(|rejected| rejected.records).sum();
            counts.add(records.count(), rejected, decoded.rejected.first());
            self.table.report.set_records(partition, &counts);
            Ok(decoded)
        })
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
