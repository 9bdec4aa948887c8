//! Writes and reads the Parquet files of the sinks for files and Iceberg.
//!
//! A file is encoded into a local temporary file, and then stored at its URL. Reading also goes through a temporary
//! file. So the memory does not depend on the size of a file.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use daybook_bucket::PART_BYTES;
use daybook_connector_api::sink::TargetError;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::metadata::ParquetMetaData;
use parquet::file::properties::WriterProperties;

use super::storage::{METADATA_BYTES_MAX, Storage};
use super::{Result, scratch_failed, temporary_file, unreadable};

const ROW_GROUP_BYTES_MAX: usize = 32 << 20;
const BATCH_ROWS_MAX: i64 = 4096;
const BATCH_BYTES: i64 = 4 << 20;
/// The first request reads this much from the end, which is all of a small file.
const TAIL_BYTES: u64 = 256 << 10;
/// The length of the metadata, and the magic number.
const FOOTER_BYTES: u64 = 8;

pub(crate) struct ParquetWriter(ArrowWriter<File>);

impl ParquetWriter {
    pub(crate) fn new(schema: &SchemaRef, scratch: &Path) -> Result<Self> {
        let properties = WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default())).build();
        let options = ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(true);

        let writer = ArrowWriter::try_new_with_options(temporary_file(scratch)?, Arc::clone(schema), options);
        writer.map(Self).map_err(TargetError::invalid)
    }

    /// Records the SQL types of the columns that were converted to text for Parquet, in the metadata of the file.
    pub(crate) fn keep_types(&mut self, original: &SchemaRef) {
        self.0.append_key_value_metadata(daybook_value::files::types_of_texts(original));
    }

    pub(crate) fn write(&mut self, rows: &RecordBatch) -> Result<()> {
        self.0.write(rows).map_err(scratch_failed)?;
        if self.0.memory_size() >= ROW_GROUP_BYTES_MAX {
            self.0.flush().map_err(scratch_failed)?;
        }
        Ok(())
    }

    /// Returns the size and the metadata of the file.
    pub(crate) fn store(mut self, storage: &Storage, url: &str) -> Result<(u64, ParquetMetaData)> {
        let metadata = self.0.finish().map_err(scratch_failed)?;
        Ok((storage.put(url, self.0.inner())?, metadata))
    }
}

/// Reads the columns with the given field ids. Only their bytes are downloaded, into a sparse file.
pub(crate) fn read(
    storage: &Storage,
    url: &str,
    bytes: u64,
    ids: &[i32],
    scratch: &Path,
) -> Result<ParquetRecordBatchReader> {
    let copy = temporary_file(scratch)?;
    let download = |range: Range<u64>| {
        range.clone().step_by(PART_BYTES as usize).try_for_each(|start| {
            let part = storage.get_range(url, start..range.end.min(start.saturating_add(PART_BYTES)))?;
            copy.write_all_at(&part, start).map_err(scratch_failed)
        })
    };

    let tail = bytes.saturating_sub(TAIL_BYTES);
    let footer = bytes.saturating_sub(FOOTER_BYTES);
    let mut length = [0; 4];
    download(tail..bytes)?;
    copy.read_exact_at(&mut length, footer).map_err(|error| unreadable(url, error))?;
    download(footer.saturating_sub(METADATA_BYTES_MAX.min(u32::from_le_bytes(length).into()))..tail)?;

    let builder = ParquetRecordBatchReaderBuilder::try_new(copy.try_clone().map_err(scratch_failed)?);
    let builder = builder.map_err(|error| unreadable(url, error))?;
    let fields = builder.parquet_schema().root_schema().get_fields();
    if !fields.iter().all(|field| field.get_basic_info().has_id()) {
        return Err(unreadable(url, "its columns have no field ids"));
    }
    let wanted = (0..fields.len()).filter(|&at| ids.contains(&fields[at].get_basic_info().id()));
    let mask = ProjectionMask::roots(builder.parquet_schema(), wanted);

    let mut row_bytes = 1;
    for group in builder.metadata().row_groups() {
        let mut decoded_bytes = 0_i64;
        for (_, chunk) in group.columns().iter().enumerate().filter(|(leaf, _)| mask.leaf_included(*leaf)) {
            let start = chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset()) as u64;
            download(start..start.saturating_add(chunk.compressed_size() as u64).min(tail))?;

            let chunk_bytes = chunk.unencoded_byte_array_data_bytes().unwrap_or(chunk.uncompressed_size());
            decoded_bytes = decoded_bytes.saturating_add(chunk_bytes);
        }
        row_bytes = row_bytes.max(decoded_bytes / group.num_rows().max(1));
    }

    let batch_rows = (BATCH_BYTES / row_bytes).clamp(1, BATCH_ROWS_MAX) as usize;
    builder.with_projection(mask).with_batch_size(batch_rows).build().map_err(|error| unreadable(url, error))
}
