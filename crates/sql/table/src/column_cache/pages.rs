//! Loads and verifies the bytes that one read needs from a *chunk*, which is a Parquet file of the column cache.
//! Parquet divides each column into *pages* of consecutive rows. Its reader gets only the verified bytes in memory and
//! never the file, so it cannot decode damaged data.
//!
//! A column and each of its pages have a checksum. A read of most rows takes the column in one piece. A read of a few rows
//! takes only their pages, so its cost does not depend on the size of the chunk.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::buf::Reader as BytesReader;
use bytes::{Buf, Bytes};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use daybook_types::codec::{Codec, Reader};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder, RowSelection,
    RowSelectionPolicy,
};
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};
use parquet::file::reader::{ChunkReader, Length};

use crate::column_cache::CacheError;
use crate::column_cache::summary::{Extent, Summary};

/// If at most one of this many rows is selected, skipping the others is faster than decoding and filtering them.
pub(crate) const ROWS_PER_SELECTED_MIN: usize = 10;

/// Parquet's metadata of a chunk, and its pages.
#[derive(Clone)]
pub(crate) struct Footer {
    metadata: ArrowReaderMetadata,
    /// In the order of the file.
    pages: Arc<[Page]>,
}

/// A page of values or a dictionary. An `Extent` is a range of the file with its checksum, which `Extent::read`
/// verifies.
#[derive(Codec)]
pub(crate) struct Page {
    bytes: Extent,
    /// The rows that cannot be decoded without this page. For a dictionary, these are all rows.
    rows: Range<usize>,
}

/// Verified bytes, each with their position in the file.
struct Loaded(Vec<(u64, Bytes)>);

impl Footer {
    /// `stored` has the types of the columns.
    pub fn load(summary: &Summary, stored: SchemaRef, file: &File, path: &Path) -> Result<Self, CacheError> {
        let metadata = parse_metadata(&summary.footer, &summary.footer.read(file, path)?)?;
        let metadata = ArrowReaderMetadata::try_new(Arc::new(metadata), ArrowReaderOptions::new().with_schema(stored))?;
        let pages = Reader::new(summary.page_list.read(file, path)?).get::<Vec<Page>>();
        Ok(Self { metadata, pages: pages.map_err(|_| CacheError::Damaged)?.into() })
    }

    /// The estimated size in memory.
    pub fn memory_bytes(&self) -> usize {
        2 * self.metadata.metadata().memory_size() + size_of_val(&*self.pages)
    }

    /// The same file, read so that a column of texts becomes a dictionary and the positions of its rows in it.
    pub fn with_dictionary(self, column: usize) -> Result<Self, CacheError> {
        let mut fields = self.metadata.schema().fields().to_vec();
        let values = fields[column].data_type().clone();
        fields[column] = Arc::new(Field::new_dictionary(fields[column].name(), DataType::Int32, values, true));

        let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
        Ok(Self { metadata: ArrowReaderMetadata::try_new(Arc::clone(self.metadata.metadata()), options)?, ..self })
    }

    /// Starts to read `rows`, or all rows. `columns` has the bytes of each wanted column by its position in the file.
    pub fn open(
        self,
        (file, path): (&File, &Path),
        columns: &BTreeMap<usize, Extent>,
        rows: Option<BooleanBuffer>,
        batch_rows: usize,
    ) -> Result<ParquetRecordBatchReader, CacheError> {
        let mut loaded = Vec::new();
        let is_sparse = rows.as_ref().is_some_and(|rows| rows.count_set_bits() * ROWS_PER_SELECTED_MIN <= rows.len());
        let mut policy = if is_sparse { RowSelectionPolicy::Selectors } else { RowSelectionPolicy::default() };
        for column in columns.values() {
            let pages = rows.as_ref().and_then(|rows| self.few_pages(column, rows));
            if pages.is_some() {
                // With a mask, the reader would also decode the rows between the selected ones.
                policy = RowSelectionPolicy::Selectors;
            }
            for bytes in pages.unwrap_or_else(|| vec![*column]) {
                loaded.push((bytes.start, bytes.read(file, path)?));
            }
        }

        let projection = ProjectionMask::roots(self.metadata.parquet_schema(), columns.keys().copied());
        let mut reader = ParquetRecordBatchReaderBuilder::new_with_metadata(Loaded(loaded), self.metadata)
            .with_projection(projection)
            .with_row_selection_policy(policy)
            .with_batch_size(batch_rows);
        if let Some(rows) = rows {
            reader = reader.with_row_selection(RowSelection::from_boolean_buffer(rows));
        }
        Ok(reader.build()?)
    }

    /// The pages of `column` that `rows` need. `None` if they are most of the column.
    fn few_pages(&self, column: &Extent, rows: &BooleanBuffer) -> Option<Vec<Extent>> {
        let first = self.pages.partition_point(|page| page.bytes.start < column.start);
        let own = self.pages[first..].iter().take_while(|page| page.bytes.start < column.end());
        let needed = own.filter(|page| rows.slice(page.rows.start, page.rows.len()).count_set_bits() > 0);

        let needed = Vec::from_iter(needed.map(|page| page.bytes));
        (2 * needed.iter().map(|page| page.length).sum::<usize>() <= column.length).then_some(needed)
    }
}

/// Lists the pages of a new Parquet file with `rows` rows. `footer` is all that follows its last page.
pub(crate) fn list_pages(file: &[u8], footer: &Extent, rows: usize) -> Result<Vec<Page>, CacheError> {
    let metadata = parse_metadata(footer, &Bytes::copy_from_slice(&file[footer.start as usize..]))?;
    let index = metadata.page_index_for_row_group(0);

    let mut pages = Vec::new();
    for (leaf, column) in metadata.row_group(0).columns().iter().enumerate() {
        let locations = index.page_locations(leaf).expect("the writer adds an index of pages");
        let start = column.byte_range().0 as usize;
        let dictionary = locations.first().map(|first| start..first.offset as usize).filter(|bytes| !bytes.is_empty());
        pages.extend(dictionary.map(|bytes| Page { bytes: Extent::of(file, bytes.start, bytes.end), rows: 0..rows }));

        for (at, page) in locations.iter().enumerate() {
            let start = page.offset as usize;
            let end_row = locations.get(at + 1).map_or(rows, |next| next.first_row_index as usize);
            let bytes = Extent::of(file, start, start + page.compressed_page_size as usize);
            pages.push(Page { bytes, rows: page.first_row_index as usize..end_row });
        }
    }
    Ok(pages)
}

fn parse_metadata(footer: &Extent, bytes: &Bytes) -> Result<ParquetMetaData, ParquetError> {
    let mut reader = ParquetMetaDataReader::new().with_offset_index_policy(PageIndexPolicy::Required);
    reader.try_parse_sized(bytes, footer.end())?;
    reader.finish()
}

impl Loaded {
    /// From `position` to the end of its page or column.
    fn rest(&self, position: u64) -> Result<Bytes, ParquetError> {
        let before = &self.0[..self.0.partition_point(|(start, _)| *start <= position)];
        let (start, bytes) = before.last().ok_or_else(not_loaded)?;
        let offset = (position - start) as usize;
        (offset <= bytes.len()).then(|| bytes.slice(offset..)).ok_or_else(not_loaded)
    }
}

fn not_loaded() -> ParquetError {
    ParquetError::General("a page of a chunk was not loaded".to_owned())
}

impl Length for Loaded {
    fn len(&self) -> u64 {
        self.0.last().map_or(0, |(start, bytes)| start + bytes.len() as u64)
    }
}

impl ChunkReader for Loaded {
    type T = BytesReader<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        Ok(self.rest(start)?.reader())
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let rest = self.rest(start)?;
        (length <= rest.len()).then(|| rest.slice(..length)).ok_or_else(not_loaded)
    }
}
