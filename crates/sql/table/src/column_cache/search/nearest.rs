//! Finds the rows of a scan whose vectors are nearest to that of a query.
//!
//! Each chunk contributes its own nearest rows. They are exact, unless the search may use the graph of the chunk and most
//! of its rows are wanted. So a selective filter costs less, and loses no rows. Rows outside the chunks are always compared.

use std::collections::BinaryHeap;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, RecordBatch, UInt32Array};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::{concat_batches, take_record_batch};
use datafusion::arrow::datatypes::{Schema, SchemaRef, UInt32Type};
use datafusion::common::Result;
use datafusion::logical_expr::Expr;
use daybook_function::{Form, distances, points_of};
use daybook_query::{ScanValue, Variant, check_interruption};
use daybook_search::{Graph, GraphSearch, Metric, Point};

use super::SearchIndex;
use crate::column_cache::chunk::{BATCH_ROWS, Wanted};
use crate::column_cache::condition::{Condition, select};
use crate::column_cache::hot::{HotColumn, HotKey, RowMask};
use crate::column_cache::{CacheError, Chunk, Part};

/// A graph is searched if at least one of this many rows is wanted, and if they are this many times the breadth.
const ROWS_PER_WANTED_MAX: usize = 4;
const ROWS_PER_BREADTH_MIN: usize = 8;

/// A search for the `count` rows with the smallest distances. NULL is the largest.
pub struct Nearest<'a> {
    pub schema: &'a SchemaRef,
    pub column: usize,
    pub metric: Metric,
    /// One point.
    pub query: &'a BinaryViewArray,
    pub count: usize,
    /// The search omits some of the rows that fail these.
    pub filters: &'a [Expr],
    /// The index that it may use, and its breadth there.
    pub graph: Option<(&'a SearchIndex, usize)>,
    /// The columns of the result.
    pub columns: &'a [usize],
}

/// The worst is the first to leave.
type Best = BinaryHeap<Candidate>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The bits of a float, in the order of floats.
    distance: i64,
    /// The index of its [`Source`], and its row there.
    source: usize,
    row: u32,
}

enum Source<'p> {
    Chunk(&'p Chunk),
    /// It has the columns of the result.
    Rows(RecordBatch),
}

impl Nearest<'_> {
    /// Returns the rows in no order. Blocks.
    pub fn find(&self, parts: &[Arc<dyn Part>]) -> Result<RecordBatch, CacheError> {
        let condition = Condition::of_filters(self.filters, self.schema, &[]);
        let read_columns = [self.columns, &[self.column]].concat();
        let mut best = Best::new();
        let mut sources = Vec::new();
        let query = Point::of_bytes(self.query.value(0));
        let mut approximate = self.graph.map(|(index, breadth)| (index, GraphSearch::new(query, self.count, breadth)));
        for part in parts {
            check_interruption().map_err(CacheError::of_source)?;
            let chunks = [(part.chunk(), part.selection()?), (part.patch(), part.selection_in_patch()?)];
            for (chunk, selection) in chunks.into_iter().filter_map(|(chunk, rows)| Some((chunk?, rows))) {
                if condition.may_match(chunk) {
                    let mut rows = RowMask::all(chunk.rows());
                    select(&[&condition], chunk)?.iter().chain(&selection).for_each(|own| rows.keep(own));
                    if let Some((index, search)) = &mut approximate {
                        rows = self.search_graph(chunk, &rows, index, search)?.unwrap_or(rows);
                    }
                    self.compare_chunk(chunk, &rows, sources.len(), &mut best)?;
                    sources.push(Source::Chunk(chunk));
                }
            }

            let others = if part.chunk().is_some() {
                part.read_additional(&read_columns)?
            } else {
                part.read_source(&read_columns)?
            };
            for rows in others {
                let mut rows = rows?;
                let points = points_of(rows.remove_column(self.columns.len()).as_string());
                self.compare(points, &mut (0..), sources.len(), &mut best)?;
                sources.push(Source::Rows(rows));
            }
        }
        self.rows_of(best.into_vec(), &sources)
    }

    fn compare_chunk(&self, chunk: &Chunk, rows: &RowMask, source: usize, best: &mut Best) -> Result<(), CacheError> {
        if rows.count() == 0 {
            return Ok(());
        }

        let rows = rows.bits();
        let all = BooleanBuffer::new_set(if rows.is_none() { chunk.rows() } else { 0 });
        let mut numbers = rows.as_ref().unwrap_or(&all).set_indices_u32();

        let value = self.points();
        let schema = Arc::new(Schema::new([value.variant.field(&self.schema.fields()[self.column])]));
        let wanted = Wanted { values: &[value], schema, rows: rows.clone(), batch_rows: BATCH_ROWS, is_query: true };
        for points in chunk.read_wanted(wanted)? {
            self.compare(points?.column(0).as_binary_view().clone(), &mut numbers, source, best)?;
        }
        Ok(())
    }

    /// The nearest of `rows` in the graph. `None` if all must be compared.
    fn search_graph(
        &self,
        chunk: &Chunk,
        rows: &RowMask,
        index: &SearchIndex,
        search: &mut GraphSearch<'_>,
    ) -> Result<Option<RowMask>, CacheError> {
        let wanted = rows.count();
        let is_worthwhile =
            wanted * ROWS_PER_WANTED_MAX >= chunk.rows() && wanted >= search.breadth() * ROWS_PER_BREADTH_MIN;
        let Some([(_, extent)]) = chunk.index(index).filter(|_| is_worthwhile).map(|own| &own.blocks[..]) else {
            return Ok(None);
        };

        let key = HotKey { in_file: self.column, variant: Variant::of_search(index.id as usize) };
        let graph = chunk.hot_or_loaded(&key, extent.length, 1.0, || {
            let numbers =
                chunk.read_extent(extent)?.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect::<Vec<_>>();
            Ok(HotColumn::Plain(vec![Arc::new(UInt32Array::from(numbers))]))
        })?;
        let points = chunk.hot(&self.points(), &RowMask::all(chunk.rows()))?;
        let (Some(HotColumn::Plain(graph)), Some(HotColumn::Plain(pieces))) = (graph.as_deref(), points.as_deref())
        else {
            return Ok(None);
        };

        let pieces = Vec::from_iter(pieces.iter().map(AsArray::as_binary_view));
        let point = |row: u32| Point::of_bytes(pieces[row as usize / BATCH_ROWS].value(row as usize % BATCH_ROWS));
        let graph = Graph::new(&graph[0].as_primitive::<UInt32Type>().values()[..], point, self.metric);
        let Some(found) = graph.search(search, &|row| rows.contains(row as usize)) else { return Ok(None) };

        let mut nearest = RowMask::none(chunk.rows());
        found.into_iter().for_each(|row| nearest.insert(row as usize));
        Ok(Some(nearest))
    }

    /// `rows` has the number of each point.
    fn compare(
        &self,
        points: BinaryViewArray,
        rows: &mut dyn Iterator<Item = u32>,
        source: usize,
        best: &mut Best,
    ) -> Result<(), CacheError> {
        let count = points.len();
        let found = distances(self.metric, &[points, self.query.clone()], count).map_err(CacheError::of_source)?;
        for (distance, row) in found.iter().zip(rows) {
            let bits = distance.map_or(i64::MAX, |distance| (distance + 0.0).to_bits() as i64);
            let candidate = Candidate { distance: if bits < 0 { bits ^ i64::MAX } else { bits }, source, row };
            if best.len() < self.count {
                best.push(candidate);
            } else if let Some(mut worst) = best.peek_mut().filter(|worst| candidate < **worst) {
                *worst = candidate;
            }
        }
        Ok(())
    }

    fn rows_of(&self, mut found: Vec<Candidate>, sources: &[Source<'_>]) -> Result<RecordBatch, CacheError> {
        let schema = Arc::new(self.schema.project(self.columns)?);
        let values = Vec::from_iter(self.columns.iter().copied().map(ScanValue::plain));
        found.sort_unstable_by_key(|candidate| (candidate.source, candidate.row));

        let mut batches = Vec::new();
        for own in found.chunk_by(|one, other| one.source == other.source) {
            let numbers = own.iter().map(|candidate| candidate.row);
            match &sources[own[0].source] {
                Source::Rows(rows) => batches.push(take_record_batch(rows, &UInt32Array::from_iter_values(numbers))?),
                Source::Chunk(chunk) => {
                    let mut rows = RowMask::none(chunk.rows());
                    numbers.for_each(|row| rows.insert(row as usize));
                    let schema = Arc::clone(&schema);
                    let wanted =
                        Wanted { values: &values, schema, rows: rows.bits(), batch_rows: BATCH_ROWS, is_query: true };
                    batches.extend(chunk.read_wanted(wanted)?.collect::<Result<Vec<_>>>()?);
                }
            }
        }
        Ok(concat_batches(&schema, &batches)?)
    }

    fn points(&self) -> ScanValue {
        ScanValue { column: self.column, variant: Variant::in_form(Some(Form::Point)) }
    }
}

/// The graph has the vectors with the dimensions of the first one. A search for which others exist fails anyway.
pub(super) fn encode_graph(
    metric: Metric,
    batches: impl Iterator<Item = Result<ArrayRef>>,
) -> Result<Vec<u8>, CacheError> {
    let batches = batches.map(|texts| Ok(points_of(texts?.as_string()))).collect::<Result<Vec<_>>>()?;
    let points = Vec::from_iter(batches.iter().flatten().map(|bytes| Point::of_bytes(bytes.unwrap_or_default())));
    let dimensions = points.iter().map(|point| point.dimensions()).find(|dimensions| *dimensions > 0);

    let rows =
        Vec::from_iter((0..points.len() as u32).filter(|row| Some(points[*row as usize].dimensions()) == dimensions));
    Ok(Graph::build(&rows, |row| points[row as usize], metric).into_iter().flat_map(u32::to_le_bytes).collect())
}
