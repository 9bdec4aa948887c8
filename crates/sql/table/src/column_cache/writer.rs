//! Encodes rows as a *chunk*, which is one file of the column cache. The file has one row group of Parquet, the
//! checksums of its pages, Bloom filters for columns that look like identifiers, and a summary with the minimum and
//! maximum of each column.
//!
//! [`ChunkWriter`] collects all rows in memory first, because the encoding of a column depends on its number of
//! distinct values. The result is a [`NewChunk`] in memory, which `ChunkSet::replace` writes to disk.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::arrow::compute::{concat, interleave_record_batch, sort_to_indices};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::arrow::error::ArrowError;
use daybook_types::Lsn;
use daybook_types::codec::{Codec, Writer};
use daybook_value::PG_TYPE_KEY;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, Encoding};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;

use crate::column_cache::chunk::{BATCH_ROWS, DICTIONARY_REPEATS_MIN};
use crate::column_cache::key::Key;
use crate::column_cache::pages::list_pages;
use crate::column_cache::set::Layout;
use crate::column_cache::stored_types::{check_precision, is_stored_as, with_type};
use crate::column_cache::summary::{ColumnSummary, Extent, Membership, Summary, decoded_bytes};
use crate::column_cache::{CacheError, CacheOptions, SearchIndex, bloom};

/// A chunk with this many bytes of Arrow arrays is full. A writer needs about twice as much memory.
const CHUNK_BYTES: usize = 32 << 20;
/// A scan that selects few rows reads only their pages. A column of a full chunk has this many.
const PAGES: usize = 16;
/// A scan of a short period reads at least one page of each sorted chunk, so these pages are smaller.
const SORTED_PAGES: usize = 64;
/// Parquet can end a page after each group of this many rows.
const GROUP_ROWS: usize = 1024;

/// Collects rows and encodes them as one chunk.
pub struct ChunkWriter {
    membership: Arc<Membership>,
    schema: SchemaRef,
    stored: SchemaRef,
    rows_max: usize,
    page_rows: usize,
    compression: Compression,
    indexes: Vec<Arc<SearchIndex>>,
    batches: Vec<RecordBatch>,
    rows: usize,
    bytes: usize,
}

/// A chunk that [`crate::column_cache::ChunkSet::replace`] has not added yet. It is in memory, so add each one soon.
pub struct NewChunk {
    pub(crate) membership: Arc<Membership>,
    pub(crate) summary: Summary,
    pub(crate) file: Vec<u8>,
}

impl ChunkWriter {
    pub(crate) fn new(membership: Arc<Membership>, Layout { schema, stored }: Layout, options: &CacheOptions) -> Self {
        let compression = if options.is_immediate { Compression::UNCOMPRESSED } else { Compression::LZ4_RAW };
        Self {
            membership,
            schema,
            stored,
            rows_max: options.chunk_rows,
            page_rows: options.chunk_rows.div_ceil(PAGES),
            compression,
            indexes: Vec::new(),
            batches: Vec::new(),
            rows: 0,
            bytes: 0,
        }
    }

    /// Gives the chunk a part of these indexes, which must fit its columns.
    pub fn add_indexes(&mut self, indexes: impl IntoIterator<Item = Arc<SearchIndex>>) {
        self.indexes.extend(indexes);
    }

    /// Appends rows. They keep their order.
    pub fn write(&mut self, rows: &RecordBatch) -> Result<(), CacheError> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        assert_eq!(rows.num_columns(), self.stored.fields().len(), "the rows have the columns of their set");

        let columns = rows.columns().iter().zip(self.stored.fields()).map(|(values, field)| {
            assert!(is_stored_as(values.data_type(), field.data_type()), "the rows have the types of their set");
            check_precision(&values.to_data())?;
            with_type(values, field.data_type())
        });
        let batch = RecordBatch::try_new(Arc::clone(&self.stored), columns.collect::<Result<_, ArrowError>>()?)?;

        self.rows += batch.num_rows();
        self.bytes += batch.columns().iter().map(decoded_bytes).sum::<usize>();
        self.batches.push(batch);
        Ok(())
    }

    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Whether the chunk has enough rows or bytes. Finish it at the next possible boundary; more rows are accepted.
    pub fn is_full(&self) -> bool {
        self.rows >= self.rows_max || self.bytes >= CHUNK_BYTES
    }

    /// The number of rows so far that have NULL in this column.
    pub fn nulls(&self, column: usize) -> usize {
        self.column(column).iter().map(|values| values.null_count()).sum()
    }

    /// The difference between the largest and the smallest value so far in a column of integers.
    pub fn spread(&self, column: usize) -> u128 {
        match ColumnSummary::of(&self.column(column)).0.range {
            Some((Key::Number(min), Key::Number(max))) => max.abs_diff(min),
            _ => 0,
        }
    }

    /// Sorts the rows so far by a column, so that a condition on it reads few pages.
    pub fn sort_by(&mut self, column: usize) -> Result<(), CacheError> {
        if self.rows == 0 {
            return Ok(());
        }

        let values = concat(&Vec::from_iter(self.column(column).into_iter().map(AsRef::as_ref)))?;
        let batches = Vec::from_iter(&self.batches);
        let places = batches.iter().enumerate().flat_map(|(at, rows)| (0..rows.num_rows()).map(move |row| (at, row)));
        let places = Vec::from_iter(places);

        let order = sort_to_indices(&values, None, None)?;
        let sorted = order.values().chunks(BATCH_ROWS).map(|rows| {
            interleave_record_batch(&batches, &Vec::from_iter(rows.iter().map(|row| places[*row as usize])))
        });
        self.batches = sorted.collect::<Result<_, _>>()?;
        self.page_rows = self.rows_max.div_ceil(SORTED_PAGES);
        Ok(())
    }

    /// Completes the chunk. `covers` describes the rows for [`crate::column_cache::Chunk::covers`]. They were read from the log up to
    /// `lsn`. A chunk can be empty.
    pub fn finish<T: Codec>(self, covers: &T, lsn: Lsn) -> Result<NewChunk, CacheError> {
        let mut encoded = Writer::default();
        encoded.put(covers);
        self.encode(Summary {
            covers: encoded.into_bytes().to_vec().into(),
            lsn,
            rows: self.rows,
            block_rows: self.page_rows,
            footer: Extent::default(),
            page_list: Extent::default(),
            columns: Vec::new(),
            indexes: Vec::new(),
        })
    }

    fn column(&self, column: usize) -> Vec<&ArrayRef> {
        self.batches.iter().map(|rows| rows.column(column)).collect()
    }

    fn encode(&self, mut summary: Summary) -> Result<NewChunk, CacheError> {
        let mut filtered = Vec::new();
        for (at, field) in self.stored.fields().iter().enumerate() {
            let (mut column, hashes) = ColumnSummary::of(&self.column(at));
            column.add_blocks(&self.column(at), self.page_rows);
            // No query can search a column that the owner of the set has added for itself.
            if !self.schema.field(at).name().starts_with('\0') && needs_bloom_filter(field.data_type(), &column) {
                filtered.push((at, hashes));
            }
            summary.columns.push(column);
        }

        let mut file = if self.rows == 0 { Vec::new() } else { self.encode_rows(&mut summary)? };
        for (at, hashes) in filtered {
            let column = &mut summary.columns[at];
            let blocks = bloom::build(&hashes, column.bloom_seed());
            column.bloom_start = file.len() as u64;
            column.bloom_blocks = (blocks.len() / bloom::BLOCK_BYTES) as u64;
            file.extend(blocks);
        }

        for index in &self.indexes {
            summary.indexes.push(index.write(&self.batches, &mut file)?);
        }

        file.extend(summary.encode(&self.membership));
        Ok(NewChunk { membership: Arc::clone(&self.membership), summary, file })
    }

    /// Returns the Parquet file with the list of its pages, and enters the byte ranges of its parts in `summary`.
    fn encode_rows(&self, summary: &mut Summary) -> Result<Vec<u8>, CacheError> {
        let options =
            ArrowWriterOptions::new().with_properties(self.properties(summary)).with_skip_arrow_metadata(true);
        let mut file = Vec::new();
        let mut writer = ArrowWriter::try_new_with_options(&mut file, Arc::clone(&self.stored), options)?;
        self.batches.iter().try_for_each(|rows| writer.write(rows))?;
        let metadata = writer.close()?;
        assert_eq!(metadata.num_row_groups(), 1, "a chunk is one row group");

        // The leaves of a nested column are adjacent.
        let mut byte_ranges = vec![(usize::MAX, 0); summary.columns.len()];
        for (leaf, pages) in metadata.row_group(0).columns().iter().enumerate() {
            let (start, length) = pages.byte_range();
            let byte_range = &mut byte_ranges[metadata.file_metadata().schema_descr().get_column_root_idx(leaf)];
            *byte_range = (byte_range.0.min(start as usize), byte_range.1.max((start + length) as usize));
        }
        for (column, (start, end)) in summary.columns.iter_mut().zip(byte_ranges) {
            column.pages = Extent::of(&file, start, end);
        }

        let pages_end = summary.columns.iter().map(|column| column.pages.end()).max().unwrap_or(0);
        summary.footer = Extent::of(&file, pages_end as usize, file.len());

        let mut list = Writer::default();
        list.put(&list_pages(&file, &summary.footer, self.rows)?);
        file.extend_from_slice(&list.into_bytes());
        summary.page_list = Extent::of(&file, summary.footer.end() as usize, file.len());
        Ok(file)
    }

    fn properties(&self, summary: &Summary) -> WriterProperties {
        let mut properties = WriterProperties::builder()
            .set_compression(self.compression)
            .set_max_row_group_row_count(None)
            .set_data_page_row_count_limit(self.page_rows)
            .set_write_batch_size(self.page_rows.min(GROUP_ROWS))
            .set_statistics_enabled(EnabledStatistics::None);

        for (at, (field, column)) in self.stored.fields().iter().zip(&summary.columns).enumerate() {
            if column.distinct * DICTIONARY_REPEATS_MIN <= self.rows - column.nulls {
                continue;
            }

            let path = ColumnPath::from(field.name().as_str());
            let encoding = encoding_without_dictionary(field.data_type());
            // Packed differences and uuids hardly become smaller, but every scan would decompress them.
            let is_uuid = self.schema.field(at).metadata().get(PG_TYPE_KEY).is_some_and(|name| name == "uuid");
            if is_uuid || encoding == Encoding::DELTA_BINARY_PACKED {
                properties = properties.set_column_compression(path.clone(), Compression::UNCOMPRESSED);
            }
            properties =
                properties.set_column_dictionary_enabled(path.clone(), false).set_column_encoding(path, encoding);
        }
        properties.build()
    }
}

fn encoding_without_dictionary(data_type: &DataType) -> Encoding {
    use DataType::*;
    match data_type {
        // Parquet stores up to 18 digits as an integer.
        Int16 | Int32 | Int64 | Date32 | Time64(_) | Timestamp(..) | Decimal128(2..=18, _) => {
            Encoding::DELTA_BINARY_PACKED
        }
        Utf8 | LargeUtf8 | Binary | LargeBinary => Encoding::DELTA_LENGTH_BYTE_ARRAY,
        _ => Encoding::PLAIN,
    }
}

/// Whether a column can hold identifiers that a query searches for: texts, bytes or whole numbers. If the numbers fill
/// most of their range, the minimum and maximum are as good as a filter.
fn needs_bloom_filter(data_type: &DataType, column: &ColumnSummary) -> bool {
    match &column.range {
        Some((Key::Number(min), Key::Number(max))) => {
            let is_whole = data_type.is_integer() || matches!(data_type, DataType::Decimal128(_, 0));
            is_whole && max.abs_diff(*min) > 2 * column.distinct as u128
        }
        Some((Key::Bytes(_), _)) => column.distinct > 1,
        _ => false,
    }
}
