//! Reads the rows of a Parquet file for `daybook load`. The file declares its types, which are mapped to SQL types. A
//! list of simple values becomes an array, and other nested values become `jsonb`.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::ops::Range;

use anyhow::{Context, ensure};
use arrow::datatypes::Fields;
use bytes::BytesMut;
use daybook_value::files::{cells_of, exact_metadata, marked_fields, refuse_months, sql_types};
use daybook_value::{Cells, Zone, write_json, write_text};
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::basic::Compression;
use parquet::file::metadata::ParquetMetaDataReader;

use super::row::{Notation, Row, RowReader};

const BATCH_ROWS_MAX: i64 = 4096;
/// Limits the rows of a batch if they are large on average.
const BATCH_BYTES: i64 = 8 * 1024 * 1024;

pub struct ParquetRows {
    batches: ParquetRecordBatchReader,
    fields: Fields,
    names: Vec<String>,
    types: Vec<String>,
    batch: Vec<Cells>,
    /// The rows of `batch` that were not returned yet.
    unread: Range<usize>,
    rows: u64,
    value: BytesMut,
    utc: Zone,
}

impl ParquetRows {
    pub fn new(file: File) -> anyhow::Result<Self> {
        let metadata = exact_metadata(ParquetMetaDataReader::new().parse_and_finish(&file)?)?;
        let fields = marked_fields(&metadata);
        let types = sql_types(&metadata);
        let row_groups = Vec::from_iter(0..metadata.metadata().num_row_groups());
        let columns = Vec::from_iter(0..fields.len());
        // Arrow's reader would drop the months of an interval without an error.
        refuse_months(file.try_clone()?, &metadata, &columns, row_groups, BATCH_ROWS_MAX as usize)?;
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, metadata);

        for column in builder.metadata().row_groups().iter().flat_map(|group| group.columns()) {
            ensure!(
                !matches!(column.compression(), Compression::BROTLI(_) | Compression::LZO),
                "its compression is not supported; write the file with Snappy, LZ4, gzip or zstd"
            );
        }

        let row_bytes =
            builder.metadata().row_groups().iter().map(|group| group.total_byte_size() / group.num_rows().max(1));
        let batch_rows = (BATCH_BYTES / row_bytes.fold(1, i64::max)).clamp(1, BATCH_ROWS_MAX);
        Ok(Self {
            batches: builder.with_batch_size(batch_rows as usize).build()?,
            names: fields.iter().map(|field| field.name().clone()).collect(),
            types,
            fields,
            batch: Vec::new(),
            unread: 0..0,
            rows: 0,
            value: BytesMut::new(),
            utc: Zone::named("UTC"),
        })
    }

    fn read_row(&mut self, row: &mut Row) -> anyhow::Result<bool> {
        let at = loop {
            if let Some(at) = self.unread.next() {
                break at;
            }
            let Some(batch) = self.batches.next().transpose()? else { return Ok(false) };
            let columns = self.fields.iter().zip(batch.columns()).map(|(field, array)| cells_of(field, array));
            self.batch = columns.collect::<Result<_, _>>()?;
            self.unread = 0..batch.num_rows();
        };

        for (cells, sql_type) in self.batch.iter().zip(&self.types) {
            // This lets the checksum of the row, by which a repeated load recognizes it, tell NULL from an empty value.
            row.bytes.push(cells.is_null(at).into());
            if cells.is_null(at) {
                row.fields.push(None);
                continue;
            }

            self.value.clear();
            let write = if sql_type == "JSONB" && !matches!(cells, Cells::Text(_)) { write_json } else { write_text };
            write(&mut self.value, cells, at, self.utc)?;
            let range = row.append(&self.value);
            row.fields.push(Some((Notation::Sql, range)));
        }
        Ok(true)
    }
}

impl RowReader for ParquetRows {
    fn read(&mut self, row: &mut Row) -> anyhow::Result<bool> {
        self.rows += 1;
        row.clear();
        row.line = self.rows;
        self.read_row(row).with_context(|| format!("row {}", row.line))
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn types(&self) -> Option<&[String]> {
        Some(&self.types)
    }
}
