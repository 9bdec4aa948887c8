//! Reads one part of a scan: from its chunks if these can be read, and otherwise from its source.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_plan::metrics::Count;
use datafusion::physical_plan::stream::RecordBatchReceiverStream;
use daybook_query::ScanValue;
use futures::stream::{self, StreamExt};

use super::{Part, Result, Rows};
use crate::column_cache::chunk::Wanted;
use crate::column_cache::condition::{Condition, Hint, select};
use crate::column_cache::{Batches, CacheError, Chunk, extremes};

/// The batches of a source that are buffered ahead of the consumer.
const BATCHES_AHEAD: usize = 2;
/// Batches are split only for the small sizes of tests, because each slice counts with the memory of its whole batch.
const SPLIT_BELOW_ROWS: usize = 1024;

type Selection<'a> = &'a dyn Fn() -> Result<Option<BooleanBuffer>, CacheError>;

#[derive(Clone)]
pub(super) struct PartReader {
    pub values: Vec<ScanValue>,
    /// The schema of these values.
    pub schema: SchemaRef,
    /// See [`daybook_query::ScanValues`].
    pub only_extremes: bool,
    pub condition: Arc<Condition>,
    pub hints: Vec<Arc<Hint>>,
    /// Whether a sort needs the largest values. Later parts usually have them, so they are read first.
    pub is_reversed: bool,
    pub chunks_read: Count,
    pub chunks_skipped: Count,
    pub chunk_rows: Count,
    pub source_rows: Count,
    pub additional_rows: Count,
}

impl PartReader {
    pub fn open(self: &Arc<Self>, part: Arc<dyn Part>, batch_rows: usize) -> Rows {
        if let Ok(Some(batches)) = self.read_cached(&*part, batch_rows) {
            return stream::iter(batches).boxed();
        }

        let mut stream = RecordBatchReceiverStream::builder(Arc::clone(&self.schema), BATCHES_AHEAD);
        let reader = Arc::clone(self);
        let out = stream.tx();
        stream.spawn_blocking(move || {
            let piece_rows = if batch_rows < SPLIT_BELOW_ROWS { batch_rows } else { usize::MAX };
            for rows in reader.values_of(|columns| part.read_source(columns))?.take_while(|_| !out.is_closed()) {
                let rows = rows?;
                reader.source_rows.add(rows.num_rows());
                for start in (0..rows.num_rows()).step_by(piece_rows) {
                    let _ = out.blocking_send(Ok(rows.slice(start, piece_rows.min(rows.num_rows() - start))));
                }
            }
            Ok(())
        });
        stream.build().boxed()
    }

    /// Computes the values from the plain columns that `read` returns.
    fn values_of<E>(self: &Arc<Self>, read: impl FnOnce(&[usize]) -> Result<Batches, E>) -> Result<Batches, E> {
        // The variants of a column are adjacent.
        let mut columns = Vec::from_iter(self.values.iter().map(|value| value.column));
        columns.dedup();
        let batches = read(&columns)?;

        let reader = Arc::clone(self);
        Ok(Box::new(batches.map(move |rows| {
            let rows = rows?;
            let variants = reader.values.chunk_by(|one, other| one.column == other.column).zip(rows.columns());
            let values = variants.flat_map(|(values, plain)| values.iter().map(|value| value.variant.of(plain)));
            let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
            Ok(RecordBatch::try_new_with_options(Arc::clone(&reader.schema), values.collect::<Result<_>>()?, &options)?)
        })))
    }

    /// `None` if the part has only its source.
    fn read_cached(self: &Arc<Self>, part: &dyn Part, batch_rows: usize) -> Result<Option<Batches>, CacheError> {
        let additional = (part.additional_rows() > 0).then(|| self.read_additional(part, batch_rows)).transpose()?;
        let Some(chunk) = part.chunk() else { return Ok(additional) };

        let Some(batches) = self.read_chunk(chunk, &|| part.selection(), batch_rows)? else {
            self.chunks_skipped.add(1);
            metrics::counter!("daybook_column_cache_skipped_chunks_total").increment(1);
            return Ok(Some(Box::new(additional.into_iter().flatten())));
        };
        self.chunks_read.add(1);
        metrics::counter!("daybook_column_cache_read_chunks_total").increment(1);
        Ok(Some(Box::new(counted(batches, &self.chunk_rows).chain(additional.into_iter().flatten()))))
    }

    fn read_additional(self: &Arc<Self>, part: &dyn Part, batch_rows: usize) -> Result<Batches, CacheError> {
        let patch = part.patch().map(|patch| self.read_chunk(patch, &|| part.selection_in_patch(), batch_rows));
        let patch = patch.transpose()?.flatten();
        let others = self.values_of(|columns| part.read_additional(columns))?;
        Ok(counted(Box::new(patch.into_iter().flatten().chain(others)), &self.additional_rows))
    }

    /// `None` if a hint excludes the whole chunk.
    fn read_chunk(
        &self,
        chunk: &Chunk,
        selection: Selection<'_>,
        batch_rows: usize,
    ) -> Result<Option<Batches>, CacheError> {
        let hinted = Vec::from_iter(self.hints.iter().filter_map(|hint| hint.condition()));
        if !hinted.iter().all(|condition| condition.may_match(chunk)) {
            return Ok(None);
        }

        let conditions = Vec::from_iter(hinted.iter().chain([&self.condition]).map(Arc::as_ref));
        let mut rows = select(&conditions, chunk)?;
        if rows.as_ref().is_none_or(|rows| rows.count_set_bits() > 0) {
            rows = in_both(rows, selection()?);
        }
        for hint in &self.hints {
            if let Some(condition) = hint.within_chunk(chunk, rows.as_ref())? {
                rows = in_both(rows, select(&[&condition], chunk)?);
            }
        }

        let is_summarized = self.only_extremes && rows.is_none();
        if let Some(batches) = is_summarized.then(|| extremes::rows_like(chunk, &self.values, &self.schema)).flatten() {
            return Ok(Some(batches));
        }
        let schema = Arc::clone(&self.schema);
        chunk.read_wanted(Wanted { values: &self.values, schema, rows, batch_rows, is_query: true }).map(Some)
    }
}

fn counted(batches: Batches, count: &Count) -> Batches {
    let count = count.clone();
    Box::new(batches.inspect(move |rows| count.add(rows.as_ref().map_or(0, RecordBatch::num_rows))))
}

/// The rows that are in both selections. `None` means all rows.
fn in_both(left: Option<BooleanBuffer>, right: Option<BooleanBuffer>) -> Option<BooleanBuffer> {
    left.into_iter().chain(right).reduce(|left, right| &left & &right)
}
