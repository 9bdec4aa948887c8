//! Runs the query of an appending sink directly over the records of one topic.
//!
//! This is possible if the query has no state, as with a filter and computed columns. The same records then always give
//! the same rows, so the sink needs no view, and its position is simply an offset in each partition. Each row is
//! returned with the offset of its record. A record that is invalid, or over which the query fails, is returned with the
//! error, so that the sink can set it aside and report it.
//!
//! Where the column cache has a file (*chunk*) with the decoded rows, they are taken from there.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use daybook_account::{Account, Owner};
use daybook_connector_statements::sink::SinkDefinition;
use daybook_dataflow::{Dataflow, DataflowError, SourceId, StateTables};
use daybook_handle::{HidingCut, PartitionCut, ShardClient};
use daybook_query::SqlError;
use daybook_record::DecodedRecords;
use daybook_table::{ChunkReader, Decoded, Decoder, HiddenEvents, RecordFault, Relation};
use daybook_text::sqlstate;
use daybook_types::{Offset, PartitionId};
use parking_lot::Mutex;

use super::keys::batch_of;
use crate::maintain::runner::catching_panics;
use crate::plan::compiled::{Compiled, refused};
use crate::resources::log_chunks::LogChunks;
use crate::set::views::Views;
use crate::types::columns::nullable;
use crate::types::read_columns::ReadTable;

/// The partitions of a sink take turns, and each open chunk is in memory. Further partitions are read from the log.
const OPEN_CHUNKS_MAX: usize = 8;

/// A query without state that turns the records of one topic into the rows of a sink.
pub struct RecordQuery {
    shard: ShardClient,
    relation: Arc<Relation>,
    decoder: Decoder,
    /// `None` for events.
    table: Option<ReadTable>,
    /// The events that were already deleted or truncated when the sink was created. They are omitted.
    hidden: Option<HiddenEvents>,
    chunks: LogChunks,
    /// These two locks are never taken. They let a sink move to another thread while it refers to its plan.
    open_chunks: Mutex<BTreeMap<PartitionId, ChunkReader>>,
    dataflow: Mutex<Dataflow>,
    schema: SchemaRef,
    /// A query that ends the process is suspended, like that of a view. The query runs under this account, which names
    /// it as the work in progress.
    account: Account,
}

/// The rows of some records, in the order of those records.
pub struct RecordRows {
    pub rows: RecordBatch,
    /// For each row, its record.
    pub offsets: Vec<Offset>,
    /// The records that have no rows because they are invalid or the query fails: their values as JSON, and the error.
    pub failures: BTreeMap<Offset, (String, String)>,
}

impl RecordQuery {
    /// `None` if the query needs state, or does not read exactly one topic.
    pub(super) fn of(views: &Views, sink: &SinkDefinition, compiled: &Compiled) -> Result<Option<Self>, SqlError> {
        let ([relation], []) = (&compiled.inputs[..], &compiled.views[..]) else { return Ok(None) };
        let dataflow = compiled.dataflow(StateTables::in_memory()).map_err(refused)?;
        if relation.is_keyed() || !dataflow.is_stateless() || matches!(**relation, Relation::Events { topic: None, .. })
        {
            return Ok(None);
        }

        let id = sink.id.as_u64_pair().0.max(1);
        if let Some(reason) = views.suspension(id) {
            return Err(failed(reason));
        }

        let cuts = sink.bound.hiding_cuts.clone().into_iter();
        let cuts = cuts.map(|(topic, (time, ends))| (topic, HidingCut { time, ends })).collect();
        let hidden = HiddenEvents::new(views.shard(), cuts);
        Ok(Some(Self {
            shard: views.shard().clone(),
            relation: Arc::clone(relation),
            decoder: relation.decoder(views.shard()).map_err(failed)?.omitting(hidden.clone()),
            table: compiled.table_of_input(0).cloned(),
            hidden,
            chunks: views.log_chunks().clone(),
            open_chunks: Mutex::default(),
            schema: nullable(&compiled.schema(&dataflow)),
            dataflow: Mutex::new(dataflow),
            account: Account::open(Owner::View { id, name: sink.view_name(), is_planning: false }),
        }))
    }

    /// Whether its table omits the record at this position if that is invalid.
    pub fn skips(&self, partition: PartitionId, offset: Offset) -> bool {
        self.relation.definition().is_some_and(|table| table.skipped.contains(partition, offset))
    }

    /// Runs the query over `records`. Unless `is_repeated`, the records must follow the earlier ones of their
    /// partition.
    pub fn rows(
        &mut self,
        records: &DecodedRecords,
        partition: PartitionId,
        is_repeated: bool,
    ) -> Result<RecordRows, SqlError> {
        let fresh = is_repeated.then(|| self.relation.decoder(&self.shard)).transpose().map_err(failed)?;
        let mut fresh = fresh.map(|decoder| decoder.omitting(self.hidden.clone()));
        let decoder = fresh.as_mut().unwrap_or(&mut self.decoder);
        let mut decoded = self.account.run(|| decoder.decode_chunk(records, partition)).map_err(failed)?;
        let faults = Vec::from_iter(self.table.iter().flat_map(|table| table.planned.faults(&decoded, &table.columns)));
        decoded.remove_rows_of(&faults).map_err(failed)?;

        let mut found = self.map(decoded)?;
        for RecordFault { record, values, .. } in faults {
            // The conditions of the query can exclude the row by its other values.
            if !self.dataflow.get_mut().affected_by_input(SourceId(0), &values).map_err(failed)?.is_empty() {
                let shown = format!(r#"{{"partition":{},"offset":{}}}"#, partition.index.0, record.offset);
                found.failures.insert(record.offset, (shown, record.reason));
            }
        }
        Ok(found)
    }

    /// The rows of at most `records_max` records from `next` on, and the offset after these. `None` if the column cache
    /// does not have them.
    pub fn cached_rows(
        &mut self,
        (partition, cut): (PartitionId, &PartitionCut),
        next: Offset,
        records_max: usize,
    ) -> Result<Option<(RecordRows, Offset)>, SqlError> {
        let Some(mut reader) = self.chunk_at((partition, cut), next) else { return Ok(None) };
        let Some(decoded) = self.account.run(|| reader.next_rows(records_max)) else { return Ok(None) };

        let next = reader.next_offset();
        if !reader.is_at_end() {
            self.open_chunks.get_mut().insert(partition, reader);
        }
        Ok(Some((self.map(decoded)?, next)))
    }

    /// An open chunk is checked again for each read, because its records can have been removed or erased since.
    fn chunk_at(&mut self, (partition, cut): (PartitionId, &PartitionCut), next: Offset) -> Option<ChunkReader> {
        let open = self.open_chunks.get_mut().remove(&partition);
        // A chunk has the hidden events too.
        if self.open_chunks.get_mut().len() >= OPEN_CHUNKS_MAX || self.hidden.is_some() {
            return None;
        }

        let chunks = self.chunks.of_topic(&self.relation, partition.topic, next..cut.end)?;
        let rows = chunks.ranges(partition, next, cut).into_iter().next()?.1?;
        open.filter(|open| open.continues_with(&rows)).or_else(|| rows.open(self.relation.schema()))
    }

    fn map(&mut self, decoded: Decoded) -> Result<RecordRows, SqlError> {
        let step = || daybook_account::run_step(|| self.dataflow.get_mut().map_rows(decoded.rows)).map_err(step_failed);
        let output = self.account.run(|| catching_panics(step));
        let output = output.inspect_err(|_| drop(self.dataflow.get_mut().take_failures()))?;

        // `map_rows` uses the weight of each output row and failure for the number of its input row, counted from 1.
        let offset_of = |number: i64| decoded.offsets[number as usize - 1];
        let failures = self.dataflow.get_mut().take_failures().into_iter();
        Ok(RecordRows {
            rows: batch_of(&self.schema, output.rows.columns().to_vec(), output.len()).map_err(failed)?,
            offsets: output.weights.into_iter().map(offset_of).collect(),
            failures: failures.map(|failure| (offset_of(failure.weight), (failure.row, failure.message))).collect(),
        })
    }
}

/// With SQLSTATE 53200, fewer records at a time can succeed.
fn step_failed(error: DataflowError) -> SqlError {
    if error.is_out_of_memory() { SqlError::new(sqlstate::OUT_OF_MEMORY, error.to_string()) } else { failed(error) }
}

fn failed(cause: impl ToString) -> SqlError {
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, cause.to_string())
}
