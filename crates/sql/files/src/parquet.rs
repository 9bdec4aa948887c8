//! Reads a Parquet file by row groups, with the decoder that DataFusion uses.
//!
//! That decoder allocates as much memory as the file asks for, and a failed allocation ends the process. So the footer and the
//! pages are inspected first, which also gives the number of rows that fit into a batch.

mod footer;
mod pages;
mod thrift;
mod values;

use std::ops::Range;
use std::sync::Arc;

use bytes::buf::Reader;
use bytes::{Buf, Bytes};
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::Fields;
use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_value::files::{exact_metadata, marked_fields, refuse_months, sql_types};
use parking_lot::{Mutex, MutexGuard};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReaderBuilder};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::reader::{ChunkReader, Length};

use self::pages::Needs;
use super::columns::column_names;
use super::failure::{Failure, running};
use super::store::{Found, OpenFile, Store, read_range};

const BATCH_ROWS_MAX: u64 = 8192;
/// Limits the rows of a batch, as if each had the largest values of its row group.
const BATCH_BYTES: u64 = 64 << 20;
/// All threads of a statement may exceed its memory limit by this much before they notice the interruption.
const STEP_BYTES_MAX: u64 = 128 << 20;
/// Columns with at most this many bytes between them are read with one request.
const GAP_BYTES_MAX: u64 = 64 << 10;

/// Receives a number of rows, and their columns.
type OnRows<'a> = &'a mut dyn FnMut(usize, &[ArrayRef]) -> Result<(), Failure>;

pub(super) struct ParquetFile {
    file: Box<dyn OpenFile>,
    bytes: u64,
    metadata: ArrowReaderMetadata,
    fields: Fields,
    names: Vec<String>,
}

/// The memory for one step of decoding. The threads of a scan share it.
#[derive(Debug)]
pub(super) struct Budget {
    bytes_max: u64,
    large_step: Mutex<()>,
}

/// Parts of a file, each with its position.
#[derive(Clone)]
struct Parts(Arc<[(u64, Bytes)]>);

impl ParquetFile {
    pub fn open(store: &dyn Store, found: &Found, budget: &Budget) -> Result<Self, Failure> {
        let file = store.open(found)?;
        let metadata = exact_metadata(footer::read(&*file, found.bytes, budget)?)?;
        if metadata.metadata().row_groups().iter().any(|group| group.num_rows() < 0) {
            return Err("a row group has a negative number of rows".into());
        }

        let fields = marked_fields(&metadata);
        if fields.len() != metadata.parquet_schema().root_schema().get_fields().len() {
            return Err("it has a group without columns".into());
        }
        let names = column_names(fields.iter().map(|field| field.name().as_str()))?;
        Ok(Self { file, bytes: found.bytes, metadata, fields, names })
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// The names with their SQL types.
    pub fn columns(&self) -> impl Iterator<Item = (&String, String)> {
        self.names.iter().zip(sql_types(&self.metadata))
    }

    pub fn row_groups(&self) -> usize {
        self.groups().len()
    }

    pub fn rows(&self) -> u64 {
        self.rows_before(self.row_groups())
    }

    pub fn rows_before(&self, group: usize) -> u64 {
        self.groups()[..group].iter().fold(0, |sum, group| sum.saturating_add(group.num_rows().unsigned_abs()))
    }

    /// Reads `columns` of the row group `index`, and passes each batch to `on_rows`. `columns` must be ascending.
    pub fn read_group(
        &self,
        index: usize,
        columns: &[usize],
        budget: &Budget,
        on_rows: OnRows<'_>,
    ) -> Result<(), Failure> {
        let group = &self.groups()[index];
        let mut unread = group.num_rows().unsigned_abs();
        while columns.is_empty() && unread > 0 {
            running()?;
            let count = unread.min(BATCH_ROWS_MAX);
            on_rows(count as usize, &[])?;
            unread -= count;
        }
        if unread == 0 {
            return Ok(());
        }

        let mask = ProjectionMask::roots(self.metadata.parquet_schema(), columns.iter().copied());
        let chunks = group.columns().iter().enumerate().filter(|(leaf, _)| mask.leaf_included(*leaf));
        let chunks = Vec::from_iter(chunks.map(|(_, chunk)| chunk));
        let parts = self.load(&chunks, budget)?;

        let mut needs = Needs::default();
        for chunk in chunks {
            needs.add(pages::inspect(chunk, &parts, budget)?);
        }
        let batch_rows = (BATCH_BYTES / needs.row_bytes.max(1)).clamp(1, BATCH_ROWS_MAX);
        let step_bytes = needs.page_bytes.saturating_add(needs.row_bytes);

        let step = budget.step(step_bytes)?;
        // Parquet's reader returns either the months of an interval or its days and time, so intervals with months are
        // refused.
        refuse_months(parts.clone(), &self.metadata, columns, vec![index], batch_rows as usize)?;
        drop(step);

        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(parts, self.metadata.clone());
        let builder = builder.with_projection(mask).with_row_groups(vec![index]);
        let mut batches = builder.with_batch_size(batch_rows as usize).build()?;
        loop {
            let step = budget.step(step_bytes)?;
            let Some(batch) = batches.next().transpose()? else { break };
            drop(step);

            unread = unread.checked_sub(batch.num_rows() as u64).ok_or("a row group has more rows than it declares")?;
            on_rows(batch.num_rows(), batch.columns())?;
        }
        if unread == 0 { Ok(()) } else { Err("a row group has fewer rows than it declares".into()) }
    }

    fn groups(&self) -> &[RowGroupMetaData] {
        self.metadata.metadata().row_groups()
    }

    fn load(&self, chunks: &[&ColumnChunkMetaData], budget: &Budget) -> Result<Parts, Failure> {
        let inside = |chunk: &&ColumnChunkMetaData| range_of(chunk).filter(|range| range.end <= self.bytes);
        let mut ranges = chunks.iter().map(inside).collect::<Option<Vec<_>>>().ok_or("a column is outside the file")?;
        ranges.sort_by_key(|range| range.start);

        let mut merged: Vec<Range<u64>> = Vec::new();
        for range in ranges {
            match merged.last_mut() {
                Some(last) if range.start <= last.end + GAP_BYTES_MAX => last.end = last.end.max(range.end),
                _ => merged.push(range),
            }
        }

        let _step = budget.step(merged.iter().map(|range| range.end - range.start).sum())?;
        let mut parts = Vec::new();
        for range in merged {
            parts.push((range.start, Bytes::from(read_range(&*self.file, range)?)));
        }
        Ok(Parts(parts.into()))
    }
}

impl Budget {
    pub fn new(bytes_max: u64) -> Self {
        Self { bytes_max, large_step: Mutex::new(()) }
    }

    /// Call it before a piece of decoding (a *step*) that can allocate `bytes`, and keep the result until that has
    /// ended. Fails if the amount exceeds the memory of a query. Large steps run one after another, so that only one
    /// can exceed the limit of the statement.
    fn step(&self, bytes: u64) -> Result<Option<MutexGuard<'_, ()>>, Failure> {
        if bytes > self.bytes_max {
            let message = format!("decoding a part of it can need {bytes} bytes, which is more than a query may use");
            let hint = "select fewer columns, write the file with smaller row groups, or raise sql.memory_bytes_max";
            return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message).with_hint(hint).into());
        }

        let turn = (bytes > STEP_BYTES_MAX).then(|| self.large_step.lock());
        running()?;
        Ok(turn)
    }
}

impl Parts {
    /// The bytes from `start` to the end of their part.
    fn rest(&self, start: u64) -> Result<Bytes, ParquetError> {
        let part = self.0.iter().find(|(first, bytes)| (*first..=first + bytes.len() as u64).contains(&start));
        part.map(|(first, bytes)| bytes.slice((start - first) as usize..)).ok_or_else(outside_column)
    }
}

impl Length for Parts {
    fn len(&self) -> u64 {
        self.0.last().map_or(0, |(first, bytes)| first + bytes.len() as u64)
    }
}

impl ChunkReader for Parts {
    type T = Reader<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        self.rest(start).map(Buf::reader)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let rest = self.rest(start)?;
        (length <= rest.len()).then(|| rest.slice(..length)).ok_or_else(outside_column)
    }
}

/// `None` if a number is negative.
fn range_of(chunk: &ColumnChunkMetaData) -> Option<Range<u64>> {
    let start = u64::try_from(chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset())).ok()?;
    Some(start..start + u64::try_from(chunk.compressed_size()).ok()?)
}

fn outside_column() -> ParquetError {
    ParquetError::EOF("a page is outside its column".to_owned())
}
