//! Reads Parquet. A list of simple values becomes an array, and other nested values become `jsonb`.

use std::fs::File;
use std::ops::Range;

use anyhow::{Context, ensure};
use arrow::datatypes::{DataType, Field};
use bytes::BytesMut;
use daybook_value::{Cells, PG_TYPE_KEY, Zone, type_of_field, write_json, write_text};
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::basic::{Compression, LogicalType};
use postgres_types::Type;

use super::row::{Notation, Row, RowReader};

const BATCH_ROWS_MAX: i64 = 4096;
/// Limits the rows of a batch if they are large on average.
const BATCH_BYTES: i64 = 8 * 1024 * 1024;

pub struct ParquetRows {
    batches: ParquetRecordBatchReader,
    fields: Vec<Field>,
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
        // The writer's Arrow schema can have types that have another meaning in Daybook.
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let builder = ParquetRecordBatchReaderBuilder::try_new_with_options(file, options)?;

        for column in builder.metadata().row_groups().iter().flat_map(|group| group.columns()) {
            ensure!(
                !matches!(column.compression(), Compression::BROTLI(_) | Compression::LZO),
                "its compression is not supported; write the file with Snappy, LZ4, gzip or zstd"
            );
        }

        let declared = builder.schema().fields().iter().zip(builder.parquet_schema().root_schema().get_fields());
        let fields: Vec<_> =
            declared.map(|(field, column)| marked(field, column.get_basic_info().logical_type_ref())).collect();

        let row_bytes =
            builder.metadata().row_groups().iter().map(|group| group.total_byte_size() / group.num_rows().max(1));
        let batch_rows = (BATCH_BYTES / row_bytes.fold(1, i64::max)).clamp(1, BATCH_ROWS_MAX);
        Ok(Self {
            batches: builder.with_batch_size(batch_rows as usize).build()?,
            names: fields.iter().map(|field| field.name().clone()).collect(),
            types: fields.iter().map(sql_type).collect(),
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
            let columns = self.fields.iter().zip(batch.columns()).map(|(field, array)| Cells::of(field, array));
            (self.batch, self.unread) = (columns.collect::<Result<_, _>>()?, 0..batch.num_rows());
        };

        for (cells, sql_type) in self.batch.iter().zip(&self.types) {
            row.bytes.push(cells.is_null(at).into());
            if cells.is_null(at) {
                row.fields.push(None);
                continue;
            }

            self.value.clear();
            let write = if sql_type == "JSONB" { write_json } else { write_text };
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

/// Adds the types that Arrow does not have.
fn marked(field: &Field, logical: Option<&LogicalType>) -> Field {
    let with_type = |name: &str| field.clone().with_metadata([(PG_TYPE_KEY.to_owned(), name.to_owned())].into());
    match logical {
        Some(LogicalType::Uuid) => with_type("uuid"),
        Some(LogicalType::Json) => with_type("jsonb"),
        Some(LogicalType::Enum) => field.clone().with_data_type(DataType::Utf8),
        _ => field.clone(),
    }
}

fn sql_type(field: &Field) -> String {
    match (field.data_type(), type_of_field(field)) {
        (DataType::List(item), _) if !item.data_type().is_nested() => format!("{}[]", sql_type(item)),
        (nested, _) if nested.is_nested() => "JSONB".to_owned(),
        (DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale), _) => {
            format!("NUMERIC({precision},{scale})")
        }
        (_, Type::BOOL) => "BOOLEAN".to_owned(),
        (_, Type::INT2) => "SMALLINT".to_owned(),
        (_, Type::INT4) => "INTEGER".to_owned(),
        (_, Type::INT8) => "BIGINT".to_owned(),
        (_, Type::FLOAT4) => "REAL".to_owned(),
        (_, Type::FLOAT8) => "DOUBLE PRECISION".to_owned(),
        (_, other) => other.name().to_uppercase(),
    }
}
