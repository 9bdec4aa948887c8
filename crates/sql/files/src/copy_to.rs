//! Writes the rows of `COPY … TO 'path'` to a file on the server or in a bucket. The file becomes visible only when it
//! is complete. This module also has the encoder for Parquet, which uses the same types as the sinks that write files.

use std::collections::HashSet;
use std::fmt::{self, Display};
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::SendableRecordBatchStream;
use daybook_auth::{Identity, Resource};
use daybook_query::{SqlError, to_sql_error};
use daybook_statement::{CopyFile, CopyFormat};
use daybook_table::write::in_background;
use daybook_text::sqlstate;
use daybook_value::files::{stored_rows, types_of_texts};
use daybook_value::{Cells, CopyLines, EncodeError, Zone};
use futures::TryStreamExt;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;

use super::allowed_paths::{Access, FileLocation};
use super::failure::with_path;
use super::store::NewFile;
use crate::FileUser;

const ROW_GROUP_BYTES_MAX: usize = 32 << 20;

/// Turns rows into the bytes of a file. It holds at most one row group.
pub struct ParquetEncoder {
    writer: ArrowWriter<Vec<u8>>,
    rows: usize,
}

/// A file that the user may write.
pub struct FileExport {
    location: FileLocation,
    identity: Identity,
}

struct Output {
    encoder: Encoder,
    file: Box<dyn NewFile>,
    shown: String,
    rows: usize,
}

enum Encoder {
    Parquet(Box<ParquetEncoder>),
    Lines(CopyLines, Zone),
}

impl ParquetEncoder {
    pub fn new(schema: &SchemaRef, compression: Compression) -> Result<Self, SqlError> {
        let mut names = HashSet::new();
        if let Some(field) = schema.fields().iter().find(|field| !names.insert(field.name().to_lowercase())) {
            let message = format!("column \"{}\" specified more than once", field.name());
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message).with_hint("rename one of them with AS"));
        }
        if schema.fields().is_empty() {
            return Err(SqlError::unsupported("a Parquet file needs at least one column"));
        }

        let (empty, _) = stored_rows(&RecordBatch::new_empty(Arc::clone(schema))).map_err(unwritable)?;
        let properties = WriterProperties::builder().set_compression(compression).build();
        let options = ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(true);
        let mut writer = ArrowWriter::try_new_with_options(Vec::new(), empty.schema(), options).map_err(unwritable)?;
        // Some SQL types are written as text. The metadata names them, so that `read_parquet` can restore them.
        writer.append_key_value_metadata(types_of_texts(schema));
        Ok(Self { writer, rows: 0 })
    }

    /// Returns the next bytes of the file, which are none until a row group is complete.
    pub fn push(&mut self, rows: &RecordBatch) -> Result<Vec<u8>, SqlError> {
        // `stored_rows` converts the columns to the types that Parquet stores, and lists the rows for which that is
        // impossible.
        let (stored, refusals) = stored_rows(rows).map_err(unwritable)?;
        if let Some((row, cause)) = refusals.first_key_value() {
            return Err(unwritable(format!("row {}, {cause}", self.rows + row + 1)));
        }

        self.writer.write(&stored).map_err(unwritable)?;
        self.rows += rows.num_rows();
        if self.writer.memory_size() >= ROW_GROUP_BYTES_MAX {
            self.writer.flush().map_err(unwritable)?;
        }
        Ok(std::mem::take(self.writer.inner_mut()))
    }

    /// Returns the last bytes of the file.
    pub fn finish(&mut self) -> Result<Vec<u8>, SqlError> {
        self.writer.finish().map_err(unwritable)?;
        Ok(std::mem::take(self.writer.inner_mut()))
    }

    pub fn rows(&self) -> usize {
        self.rows
    }
}

impl fmt::Debug for ParquetEncoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ParquetEncoder").field("rows", &self.rows).finish_non_exhaustive()
    }
}

impl FileExport {
    pub fn authorize(user: &dyn FileUser, file: &CopyFile) -> Result<Self, SqlError> {
        let location = FileLocation::authorize(user, &file.path, file.connection.as_deref(), Access::Write)?;
        Ok(Self { location, identity: user.identity().clone() })
    }

    /// The path or the URL of the file.
    pub fn path(&self) -> String {
        self.location.shown(&self.location.path)
    }

    /// Writes `rows` to the file, and returns their number. If the rows end with an error, an earlier file with the
    /// path is unchanged.
    pub async fn write(
        self,
        mut rows: SendableRecordBatchStream,
        format: &CopyFormat,
        zone: Zone,
    ) -> Result<usize, SqlError> {
        let Self { location, identity } = self;
        let schema = rows.schema();
        let encoder = match format {
            CopyFormat::Parquet(compression) => Encoder::Parquet(Box::new(ParquetEncoder::new(&schema, *compression)?)),
            CopyFormat::Lines(lines) => Encoder::Lines(lines.clone(), zone),
            CopyFormat::Binary => {
                return Err(SqlError::unsupported("the server writes no files in the binary format")
                    .with_hint("use the format parquet, csv or text, or \\copy in psql"));
            }
        };

        let shown = location.shown(&location.path);
        identity.audit_change("copy_to_file", Resource::sink(&shown), None);

        let mut output = in_background(move || {
            let file = with_path("write", &shown, || Ok(location.store.create(&location.path)?))?;
            let mut output = Output { encoder, file, shown, rows: 0 };
            output.begin(&schema).map(|()| output)
        })
        .await?;
        while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
            output = in_background(move || output.push(&batch).map(|()| output)).await?;
        }
        in_background(move || output.publish()).await
    }
}

impl Output {
    fn begin(&mut self, schema: &SchemaRef) -> Result<(), SqlError> {
        let Encoder::Lines(format, _) = &self.encoder else { return Ok(()) };
        let Some(mut header) = format.header_line(schema) else { return Ok(()) };
        header.extend_from_slice(b"\n");
        self.write(&header)
    }

    fn push(&mut self, rows: &RecordBatch) -> Result<(), SqlError> {
        let bytes = match &mut self.encoder {
            Encoder::Parquet(encoder) => encoder.push(rows)?,
            Encoder::Lines(format, zone) => lines_of(rows, format, *zone).map_err(unwritable)?,
        };
        self.rows += rows.num_rows();
        self.write(&bytes)
    }

    fn publish(mut self) -> Result<usize, SqlError> {
        if let Encoder::Parquet(encoder) = &mut self.encoder {
            let footer = encoder.finish()?;
            self.write(&footer)?;
        }
        with_path("write", &self.shown, || Ok(self.file.publish()?))?;
        Ok(self.rows)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SqlError> {
        with_path("write", &self.shown, || Ok(self.file.write(bytes)?))
    }
}

fn lines_of(rows: &RecordBatch, format: &CopyLines, zone: Zone) -> Result<Vec<u8>, EncodeError> {
    let columns = rows.schema_ref().fields().iter().zip(rows.columns());
    let columns = columns.map(|(field, array)| Cells::of(field, array)).collect::<Result<Vec<_>, _>>()?;

    let mut bytes = Vec::new();
    for row in 0..rows.num_rows() {
        bytes.extend_from_slice(&format.line(&columns, row, zone)?);
        bytes.push(b'\n');
    }
    Ok(bytes)
}

fn unwritable(cause: impl Display) -> SqlError {
    SqlError::new(sqlstate::DATA_EXCEPTION, format!("cannot write the result to a file: {cause}"))
}
