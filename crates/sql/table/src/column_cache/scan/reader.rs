//! Reads one part of a scan: from its chunks if these can be read, and otherwise from its source.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::metrics::Count;
use datafusion::physical_plan::stream::RecordBatchReceiverStream;
use daybook_function::{SearchTest, TermKind};
use daybook_query::{ScanValue, SearchedValue};
use daybook_search::Query;
use futures::stream::{self, StreamExt};

use super::{Part, Result, Rows};
use crate::column_cache::chunk::Wanted;
use crate::column_cache::condition::{Condition, Hint, select};
use crate::column_cache::search::KnownDocuments;
use crate::column_cache::{Batches, CacheError, Chunk, ChunkSet, SearchIndex, extremes};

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
    pub searches: Arc<[Search]>,
    pub set: Option<ChunkSet>,
    pub hints: Vec<Arc<Hint>>,
    /// Whether a sort needs the largest values. Later parts usually have them, so they are read first.
    pub is_reversed: bool,
    pub chunks_read: Count,
    pub chunks_skipped: Count,
    pub chunk_rows: Count,
    pub source_rows: Count,
    pub additional_rows: Count,
}

/// A filter `document @@ query` that an index serves. Each row that the index finds has a lexeme of the query.
pub(super) struct Search {
    pub value: SearchedValue,
    index: Arc<SearchIndex>,
    query: Query,
}

impl Search {
    pub fn of(filter: &Expr, indexes: &[Arc<SearchIndex>]) -> Option<Self> {
        let test = SearchTest::of(filter).filter(|test| test.kind == TermKind::Lexemes)?;
        let index = Arc::clone(indexes.iter().find(|index| index.serves(&test))?);
        let text = test.requirement().and(test.text())?;
        let query = Query::parse(None, &text).ok()?;
        Some(Self { value: SearchedValue { document: index.value.clone(), query: text }, index, query })
    }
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
            for rows in reader.values_of(None, |columns| part.read_source(columns))?.take_while(|_| !out.is_closed()) {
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

    /// Computes the values from the plain columns that `read` returns. `set` keeps the documents for the next search.
    fn values_of<E>(
        self: &Arc<Self>,
        set: Option<ChunkSet>,
        read: impl FnOnce(&[usize]) -> Result<Batches, E>,
    ) -> Result<Batches, E> {
        let mut columns = Vec::new();
        for value in &self.values {
            let own =
                self.search_of(value).map_or(std::slice::from_ref(&value.column), |search| search.index.columns());
            columns.extend(own);
        }
        columns.sort_unstable();
        columns.dedup();
        let batches = read(&columns)?;

        let reader = Arc::clone(self);
        Ok(Box::new(batches.map(move |rows| {
            let rows = rows?;
            let position = |column: &usize| columns.partition_point(|other| other < column);
            let compute = |value: &ScanValue| -> Result<ArrayRef> {
                let Some(Search { index, .. }) = reader.search_of(value) else {
                    return value.variant.of(rows.column(position(&value.column)));
                };
                let own = rows.project(&Vec::from_iter(index.columns().iter().map(position)))?;
                let Some(set) = &set else { return index.values(&own) };
                daybook_account::for_process(|| set.0.known_documents.get_or_init(KnownDocuments::new))
                    .values(index, &own)
            };
            let values = reader.values.iter().map(compute).collect::<Result<_>>()?;
            let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
            Ok(RecordBatch::try_new_with_options(Arc::clone(&reader.schema), values, &options)?)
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
        let others = self.values_of(self.set.clone(), |columns| part.read_additional(columns))?;
        Ok(counted(Box::new(patch.into_iter().flatten().chain(others)), &self.additional_rows))
    }

    /// `None` if a hint excludes the whole chunk.
    fn read_chunk(
        self: &Arc<Self>,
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
        if self.values.iter().any(|value| value.variant.searched.is_some()) {
            return self.read_searched(chunk, rows, batch_rows).map(Some);
        }
        let schema = Arc::clone(&self.schema);
        chunk.read_wanted(Wanted { values: &self.values, schema, rows, batch_rows, is_query: true }).map(Some)
    }

    /// Takes the searched values from the indexes of the chunk, and only the others from its columns.
    fn read_searched(
        self: &Arc<Self>,
        chunk: &Chunk,
        rows: Option<BooleanBuffer>,
        batch_rows: usize,
    ) -> Result<Batches, CacheError> {
        if rows.as_ref().is_some_and(|rows| rows.count_set_bits() == 0) {
            return Ok(Box::new(std::iter::empty()));
        }

        let mut found = Vec::new();
        let mut others = Vec::new();
        for (at, value) in self.values.iter().enumerate() {
            let Some(Search { index, query, .. }) = self.search_of(value) else {
                others.push(at);
                continue;
            };
            match chunk.found_lexemes(index, query, rows.as_ref())? {
                Some(documents) => found.push((at, documents)),
                None => return self.values_of(None, |columns| chunk.read_rows(columns, rows)),
            }
        }

        let values = Vec::from_iter(others.iter().map(|at| self.values[*at].clone()));
        let schema = Arc::new(self.schema.project(&others)?);
        let batches = chunk.read_wanted(Wanted { values: &values, schema, rows, batch_rows, is_query: true })?;
        let schema = Arc::clone(&self.schema);
        let mut first = 0;
        Ok(Box::new(batches.map(move |rows| {
            let (_, mut columns, count) = rows?.into_parts();
            found.iter().for_each(|(at, documents)| columns.insert(*at, Arc::new(documents.slice(first, count))));
            first += count;
            Ok(RecordBatch::try_new(Arc::clone(&schema), columns)?)
        })))
    }

    fn search_of(&self, value: &ScanValue) -> Option<&Search> {
        value.variant.searched.map(|number| &self.searches[number])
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
