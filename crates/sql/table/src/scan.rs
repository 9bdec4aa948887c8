//! Lets a query read a table or `events()` directly from the records of its topics. [`RelationTable`] is DataFusion's
//! table provider for that. It reads as of a *cut*, which has the end of each partition at one LSN. There are three
//! kinds of scans:
//!
//! - An append-only relation is divided into parts, which are read in parallel from the column cache or the log
//!   (`parts`).
//! - The events of a single stream are read through the stream index.
//! - A table with a key is *replayed*: all its records are applied in memory, and the last row of each key is returned.
//!   Most queries of such a table do not come here, because they read its stored rows (`sql/view`).
//!
//! The scans of a table also include the records that the reader's own transaction has written.

mod conditions;
mod parts;

use std::collections::BTreeMap;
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
use daybook_handle::{Cut, PartitionCut, ShardClient, VisibleError};
use daybook_record::DecodedRecords;
use daybook_record::event::StreamName;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Offset, PartitionId, PartitionIndex, TopicId};
use tokio::sync::mpsc::Sender;

use self::conditions::WantedRecords;
use self::parts::{PartScan, THREAD_ROWS_MIN};
use crate::chunks::{TopicChunks, count};
use crate::column_cache::ChunkScan;
use crate::decode::Decoded;
use crate::error::RelationError;
use crate::events::{self, HiddenEvents};
use crate::last_records::LastRecords;
use crate::record_faults::RecordFault;
use crate::records::HEX_PREFIX;
use crate::relation::{Relation, RelationId};
use crate::scan_report::{PartId, RecordCounts, ScanReport};
use crate::uncommitted::{UNCOMMITTED_OFFSET, Uncommitted};
use crate::unfit_rows::{NeedsRows, check_unfit_rows};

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
    chunks: BTreeMap<TopicId, TopicChunks>,
    is_in_order: bool,
    shows_counts: bool,
    needed: NeededRows,
    hidden: Option<HiddenEvents>,
}

/// The rows that a reader needs. `None` if it needs all.
#[derive(Clone, Default)]
pub struct NeededRows(pub Option<NeedsRows>);

impl std::fmt::Debug for NeededRows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NeededRows").finish_non_exhaustive()
    }
}

impl RelationTable {
    /// Creates a table that scans `relation` as of `cut`. The cut must cover the relation's topics.
    pub fn new(relation: Arc<Relation>, shard: ShardClient, cut: Cut) -> Self {
        Self {
            relation,
            shard,
            cut,
            report: Arc::default(),
            stream: None,
            uncommitted: None,
            chunks: BTreeMap::new(),
            is_in_order: false,
            shows_counts: true,
            needed: NeededRows::default(),
            hidden: None,
        }
    }

    /// Reads these files of the column cache instead of decoding their records.
    pub fn with_chunks(self, chunks: BTreeMap<TopicId, TopicChunks>) -> Self {
        Self { chunks, ..self }
    }

    /// Sets whether a scan without conditions returns its rows in the order of partitions and offsets.
    pub fn with_order(self, is_in_order: bool) -> Self {
        Self { is_in_order, ..self }
    }

    /// Sets whether `EXPLAIN` may show how many rows the relation has.
    pub fn with_counts(self, shows_counts: bool) -> Self {
        Self { shows_counts, ..self }
    }

    /// Counts the records that scans omit in `report`.
    pub fn with_report(self, report: Arc<ScanReport>) -> Self {
        Self { report, ..self }
    }

    /// A row is *unfit* if one of its values does not fit its column, and a query of that column then fails. This makes
    /// a scan fail only for the unfit rows that `test` accepts.
    pub fn needing(self, test: Option<NeedsRows>) -> Self {
        Self { needed: NeededRows(test), ..self }
    }

    /// Omits the events whose streams were deleted or truncated at the cut. `$maxAge` counts from the time of the cut
    /// if `is_past`, and otherwise from now.
    pub fn without_hidden_events(self, is_past: bool) -> Result<Self, DataFusionError> {
        let Relation::Events { .. } = *self.relation else { return Ok(self) };
        // The scan reports a missing topic.
        let topics = self.relation.topics(&self.shard.catalog()).unwrap_or_default();
        let time = if is_past { self.cut.time } else { self.shard.now() };

        let cuts = self.shard.hiding_cuts(topics, &self.cut, time).map_err(external)?;
        Ok(Self { hidden: HiddenEvents::new(&self.shard, cuts), ..self })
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
        // The index has a binary name as bytes.
        (StreamName::new(name).is_ok() && !name.starts_with(HEX_PREFIX) && topics.iter().all(is_indexed))
            .then(|| Self { stream: Some(name.to_owned()), ..self.clone() })
    }

    /// The most offsets that a scan with these conditions covers. There are fewer records after compaction.
    pub fn offsets(&self, state: &dyn Session, filters: &[Expr]) -> u64 {
        let partitions = self.partitions().unwrap_or_default();
        let forms = self.shard.stored_forms(partitions.iter().map(|(id, _)| *id).collect());

        let wanted = WantedRecords::of(&self.relation, filters, state);
        let ranges =
            |(id, cut): &(PartitionId, PartitionCut)| Some(wanted.offsets(id.index, forms.get(id)?.start..cut.end));
        partitions.iter().filter_map(ranges).flatten().map(|offsets| count(&offsets)).sum()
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

    fn partitions(&self) -> Result<Vec<(PartitionId, PartitionCut)>, RelationError> {
        let hides_log = self.uncommitted.as_ref().is_some_and(|uncommitted| uncommitted.hides_log());
        let topics = if hides_log { Vec::new() } else { self.relation.topics(&self.shard.catalog())? };
        let partitions = topics.iter().flat_map(|topic| self.cut.of_topic(*topic));
        Ok(partitions.map(|(id, cut)| (id, cut.clone())).collect())
    }

    fn plan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let schema = match projection {
            Some(columns) => Arc::new(self.relation.schema().project(columns)?),
            None => self.schema(),
        };
        let partitions = self.partitions().map_err(external)?;
        if partitions.is_empty() && self.uncommitted.is_none() {
            return Ok(Arc::new(EmptyExec::new(schema)));
        }

        // A key or stream can occur in any partition, so one scan must see them all.
        if self.relation.is_keyed() || self.stream.is_some() {
            let table = self.clone();
            let projection = projection.map(<[usize]>::to_vec);
            let scan =
                Scan { table, partitions, schema: Arc::clone(&schema), projection, number: self.report.begin_scan() };
            return Ok(Arc::new(StreamingTableExec::try_new(schema, vec![Arc::new(scan)], None, [], false, limit)?));
        }

        self.check_history(&topics_of(&partitions))?;
        let is_in_order = limit.is_some() || self.is_in_order && filters.is_empty();
        let threads = if is_in_order { 1 } else { state.config().target_partitions().max(1) };
        let scan =
            PartScan { table: self.clone(), number: self.report.begin_scan(), threads, has_limit: limit.is_some() };
        let parts = scan.parts(&partitions, &WantedRecords::of(&self.relation, filters, state));

        let rows: usize = parts.iter().map(|part| part.rows()).sum();
        let scan = ChunkScan {
            indexes: &[],
            name: self.relation.to_string(),
            schema: self.schema(),
            projection,
            filters,
            parts,
            threads: (rows / THREAD_ROWS_MIN).clamp(1, threads),
            source_metric: "rows_from_log",
            shows_counts: self.shows_counts,
        };
        scan.plan()
    }

    /// Fails if one of the `decoded` records is invalid, and a reader of `columns` needs it.
    fn check_faults(&self, decoded: &Decoded, columns: &[usize]) -> Result<(), DataFusionError> {
        let Some(table) = self.relation.definition() else { return Ok(()) };
        let is_needed = |fault: &RecordFault| self.needed.0.as_ref().is_none_or(|needs| needs(&fault.values));
        let Some(RecordFault { record, error, .. }) = table.faults(decoded, columns).find(is_needed) else {
            return Ok(());
        };
        self.report.set_fault(record);
        Err(DataFusionError::External(Box::new(error)))
    }

    /// Fails if an erasure after the cut has removed the history of one of `topics`. That happens to a *changelog*, the
    /// topic to which a view writes its changes. It then has its rows only at later offsets, so the scan would silently
    /// miss them.
    fn check_history(&self, topics: &[TopicId]) -> Result<(), DataFusionError> {
        let erasures = self.shard.erasures();
        let lsn = self.cut.lsn;
        let later = erasures.iter().rev().take_while(|erasure| erasure.lsn > lsn);
        let mut rules = later.flat_map(|erasure| &erasure.rules).filter(|rule| rule.removes_history());
        let Some(rule) = rules.find(|rule| topics.contains(&rule.topic)) else { return Ok(()) };

        let message = format!("an erasure has removed the history of topic \"{}\" at LSN {lsn}", rule.topic_name);
        let error = SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint("read a later position");
        Err(DataFusionError::External(Box::new(error)))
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
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        self.plan(state, projection, filters, limit)
    }
}

/// The events of one stream, or the replay of a table with keys.
#[derive(Clone, Debug)]
struct Scan {
    table: RelationTable,
    partitions: Vec<(PartitionId, PartitionCut)>,
    /// The schema of the requested columns.
    schema: SchemaRef,
    projection: Option<Vec<usize>>,
    /// See [`ScanReport::begin_scan`].
    number: u64,
}

impl PartitionStream for Scan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let mut stream = RecordBatchReceiverStream::builder(Arc::clone(&self.schema), BATCHES_AHEAD);
        let scan = self.clone();
        let out = stream.tx();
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
        let topics = topics_of(&self.partitions);
        self.table.check_history(&topics)?;
        match &self.table.stream {
            Some(name) => self.send_stream(name, out),
            None => self.send_last_rows(out),
        }?;
        self.table.check_history(&topics)
    }

    fn send_stream(&self, name: &str, out: &Output) -> Result<(), DataFusionError> {
        let RelationTable { shard, cut, report, hidden, .. } = &self.table;
        // The index covers whole topics, so the first partition represents its topic.
        for (first, _) in self.partitions.iter().filter(|(partition, _)| partition.index == PartitionIndex(0)) {
            let mut counts = RecordCounts::default();
            for decoded in events::of_stream(shard, cut, first.topic, name).map_err(external)? {
                let decoded = match hidden {
                    Some(hidden) => decoded.and_then(|decoded| hidden.omit(first.topic, decoded)),
                    None => decoded,
                };
                let Decoded { rows, rejected, .. } = decoded.map_err(external)?;
                counts.add((rows.num_rows() + rejected.len()) as u64, rejected.len() as u64, rejected.first());
                report.set_records(PartId { partition: *first, scan: self.number, start: Offset(0) }, &counts);
                if out.blocking_send(self.project(rows)).is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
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

        let mut own = None;
        let mut next_offset = UNCOMMITTED_OFFSET;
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

        let send = |mut last: LastRecords, newer: Option<&LastRecords>| {
            newer.map_or(Ok(()), |newer| last.forget_rejections_replaced_by(newer)).map_err(external)?;
            check_unfit_rows(definition, &last.unfit_rows(), self.projection.as_deref(), self.table.needed.0.as_ref())
                .map_err(|error| DataFusionError::External(Box::new(error)))?;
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

    fn project(&self, rows: RecordBatch) -> Result<RecordBatch, DataFusionError> {
        match &self.projection {
            Some(columns) => Ok(rows.project(columns)?),
            None => Ok(rows),
        }
    }
}

fn topics_of(partitions: &[(PartitionId, PartitionCut)]) -> Vec<TopicId> {
    partitions.iter().map(|(id, _)| id.topic).collect()
}

fn external(error: impl Into<RelationError>) -> DataFusionError {
    match error.into() {
        RelationError::Definition(error) if error.sqlstate == daybook_text::sqlstate::FEATURE_NOT_SUPPORTED => {
            DataFusionError::External(Box::new(error))
        }
        RelationError::Visible(error @ VisibleError::Compacted { .. }) => {
            let refusal = SqlError::invalid_parameter(error.to_string()).with_hint("read a later position");
            DataFusionError::External(Box::new(refusal))
        }
        error => DataFusionError::External(Box::new(error)),
    }
}
