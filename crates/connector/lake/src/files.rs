//! `INTO FILES`: the target that writes a sink as Parquet, JSON Lines or CSV, to a local directory or a bucket
//! (`docs/reference/sinks/files.md`).
//!
//! Rows collect in a temporary file, and become files at each commit. `commits` makes each row appear exactly once.
//!
//! Files never change, so upserts are written as a log of changes. The extra column `_daybook_op` says what each row
//! means: `upsert`, `delete`, `reset` or `keep`. A *load*, which sends all rows again, begins with a `reset`, which
//! tells readers to discard the earlier rows. If the load cannot write the new row of a key, a `keep` exempts that key.
//!
//! The *spool* is that temporary file. A new connection *claims* the directory with a higher *epoch*, so that an
//! earlier one can no longer commit. A *refused* row is one that the target cannot store. The sink sets it aside with
//! the reason, and continues with other rows. A *loss* means that a committed file has disappeared.

mod commits;
#[cfg(test)]
mod tests;

use std::io::{BufWriter, Write};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, LargeBinaryBuilder, RecordBatch, StringArray, new_null_array};
use arrow::datatypes::{DataType, Field, SchemaBuilder, SchemaRef};
use daybook_connector_api::sink::{
    Epoch, RefusedRow, ServerOption, SinkBatch, SinkMode, SinkPosition, TargetError, TargetKind, TargetSpec,
    WriteVersion, check_owner,
};
use daybook_value::{Cells, CopyLines, EncodeError, JsonRows, JsonStyle, Zone};

use self::commits::Commits;
use crate::blocking::{self, BlockingTarget, Requests};
use crate::bucket::BucketName;
use crate::columns::{self, Refusals};
use crate::parquet_file::ParquetWriter;
use crate::partitioning::{self, Partition, Partitioning};
use crate::spool::Spool;
use crate::storage::Storage;
use crate::{Result, scratch_failed, temporary_file};

pub const KIND: TargetKind = TargetKind {
    names: &["files"],
    keeps_earlier_rows: true,
    options: &["path", "format", "partition_by", "commit_interval", "overwrite"],
    tuning_options: &["format", "partition_by", "commit_interval", "overwrite"],
    address_options: &["endpoint", "region", "access_key_id", "azure_account"],
    server_options: &[ServerOption::Url("endpoint")],
    location_options: &[],
    position_option: None,
    secret_options: &[
        "secret_access_key",
        "session_token",
        "google_credentials",
        "google_token",
        "azure_account_key",
        "azure_sas_token",
    ],
    name_target: |options, _, table| {
        daybook_connector_api::sink::target_names::fill_template(options, "path", "", table)
    },
    targets,
    local_path: |spec| spec.options.get("path").filter(|path| Storage::is_local(path)),
    connect: blocking::connect::<Files>,
    sign_in: blocking::sign_in::<Files>,
};

fn targets(spec: &TargetSpec) -> Result<Vec<String>> {
    Ok(vec![daybook_connector_api::sink::target_names::files_below("path", spec.options.required("path")?)?])
}

const CHANGE_COLUMNS: [(&str, DataType); 2] = [("_daybook_op", DataType::Utf8), ("_daybook_version", DataType::Int64)];

struct Files {
    spec: TargetSpec,
    /// For upserts, with [`CHANGE_COLUMNS`].
    schema: SchemaRef,
    format: Format,
    partitioning: Option<Partitioning>,
    spool: Spool<Partition>,
    commits: Commits,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Parquet,
    Json,
    Csv,
}

impl BlockingTarget for Files {
    fn sign_in(spec: &TargetSpec, requests: &Requests) -> Result<()> {
        let path = spec.options.required("path")?.trim_end_matches('/');
        let commits = Commits::new(Storage::connect(path, spec, &spec.options, requests)?, path);
        commits.storage.sign_in(path)?;
        commits.check_shared(spec)
    }

    fn connect(spec: TargetSpec, requests: Requests) -> Result<Self> {
        let mut schema = SchemaBuilder::from(spec.schema.fields());
        for (name, data_type) in CHANGE_COLUMNS.into_iter().filter(|_| spec.mode == SinkMode::Upsert) {
            if spec.schema.column_with_name(name).is_some() {
                return Err(TargetError::Invalid(format!("the column name {name} is reserved; rename the column")));
            }
            schema.push(Field::new(name, data_type, true));
        }

        let path = spec.options.required("path")?.trim_end_matches('/');
        // Statements that write files recognize the path of a sink only in this form.
        if BucketName::split(path).is_some_and(|(name, _)| name.azure_account.is_some()) {
            return Err(TargetError::invalid(
                "write the path as az://CONTAINER/PATH, and add the option azure_account",
            ));
        }
        let commits = Commits::open(Storage::connect(path, &spec, &spec.options, &requests)?, path)?;
        commits.check_shared(&spec)?;
        requests.wait(check_owner(&spec, path, commits.owner()?.as_deref(), async { Ok(false) }))??;

        Ok(Self {
            schema: Arc::new(schema.finish()),
            format: match spec.options.choice("format", &["parquet", "json", "csv"])? {
                "json" => Format::Json,
                "csv" => Format::Csv,
                _ => Format::Parquet,
            },
            partitioning: Partitioning::of_option(&spec)?,
            spool: Spool::new(&spec)?,
            commits,
            spec,
        })
    }

    fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>> {
        self.commits.claim(&self.spec.owner(), epoch)
    }

    fn begin_load(&mut self, version: WriteVersion) -> Result<bool> {
        let nulls = self.spec.schema.fields().iter().map(|field| new_null_array(field.data_type(), 1));
        let reset = self.changes(nulls.collect(), vec!["reset"], version)?;
        self.push(&reset, &[])?;
        // The load sends all rows again, so an earlier loss no longer matters.
        self.commits.take_loss();
        // True says that the next commit removes earlier rows. The load is then committed only as a whole.
        Ok(!self.commits.is_empty())
    }

    fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>> {
        let mut rows = columns::without_deleted_values(batch, &self.spec.key)?;
        if self.spec.mode == SinkMode::Upsert {
            let operations = batch.deletes.iter().map(|&is_delete| if is_delete { "delete" } else { "upsert" });
            rows = self.changes(rows.columns().to_vec(), operations.collect(), batch.version)?;
        }

        Ok(columns::refused_rows(batch, self.push(&rows, &batch.order_keys)?))
    }

    fn keep(&mut self, keys: &SinkBatch) -> Result<()> {
        let rows = self.changes(keys.rows.columns().to_vec(), vec!["keep"; keys.rows.num_rows()], keys.version)?;
        // A key that cannot be stored has no earlier row.
        self.push(&rows, &[]).map(drop)
    }

    fn commit(&mut self, position: &SinkPosition) -> Result<()> {
        self.store_files()?;
        self.commits.commit(position)
    }

    fn check_idle(&mut self) -> Result<()> {
        self.commits.check_idle()
    }

    fn take_loss(&mut self) -> Option<String> {
        self.commits.take_loss()
    }
}

impl Files {
    fn changes(&self, mut columns: Vec<ArrayRef>, operations: Vec<&str>, version: WriteVersion) -> Result<RecordBatch> {
        let versions = Int64Array::from_value(version.0 as i64, operations.len());
        columns.extend([Arc::new(StringArray::from(operations)) as ArrayRef, Arc::new(versions)]);
        RecordBatch::try_new(Arc::clone(&self.schema), columns).map_err(TargetError::invalid)
    }

    fn push(&mut self, rows: &RecordBatch, order_keys: &[Option<u128>]) -> Result<Refusals> {
        let (converted, mut refusals) = match self.format {
            Format::Parquet => columns::convert(rows)?,
            Format::Json => json_lines(rows)?,
            Format::Csv => csv_lines(rows)?,
        };
        // Also refuse each append that follows a refused row with its key, so that it cannot overtake that row.
        columns::keep_order(order_keys, &mut refusals);

        let partitions = partitioning::split(self.partitioning.as_ref(), rows, |row| !refusals.contains_key(&row))?;
        for (partition, indexes) in partitions {
            self.spool.push(partition, &columns::select(&converted, &indexes)?)?;
        }

        if self.spool.is_full() {
            self.store_files()?;
        }
        Ok(refusals)
    }

    fn store_files(&mut self) -> Result<()> {
        for &partition in self.spool.partitions() {
            let directory = self.partitioning.as_ref().map(|by| by.directory(partition));
            let extension = match self.format {
                Format::Parquet => "parquet",
                Format::Json => "jsonl",
                Format::Csv => "csv",
            };
            let url = self.commits.add_file(directory, extension);
            match self.format {
                Format::Parquet => self.store_parquet(partition, &url)?,
                Format::Json | Format::Csv => self.store_lines(partition, &url)?,
            }
        }
        self.spool.clear()
    }

    fn store_parquet(&self, partition: Partition, url: &str) -> Result<()> {
        let mut writer = ParquetWriter::new(&columns::stored_schema(&self.schema)?, &self.spec.scratch_directory)?;
        writer.keep_types(&self.schema);
        self.spool.batches(&partition).try_for_each(|rows| writer.write(&rows?))?;
        writer.store(&self.commits.storage, url).map(drop)
    }

    fn store_lines(&self, partition: Partition, url: &str) -> Result<()> {
        let mut file = BufWriter::new(temporary_file(&self.spec.scratch_directory)?);
        let mut write = |line: &[u8]| file.write_all(line).and_then(|()| file.write_all(b"\n")).map_err(scratch_failed);
        if self.format == Format::Csv {
            write(&CopyLines::csv_with_header().header_line(&self.schema).unwrap_or_default())?;
        }
        for lines in self.spool.batches(&partition) {
            lines?.column(0).as_binary::<i64>().iter().flatten().try_for_each(&mut write)?;
        }

        self.commits.storage.put(url, file.into_inner().map_err(scratch_failed)?).map(drop)
    }
}

fn json_lines(rows: &RecordBatch) -> Result<(RecordBatch, Refusals)> {
    let objects = JsonRows::new(rows, &Vec::from_iter(0..rows.num_columns()), JsonStyle::Postgres(Zone::named("UTC")));
    let objects = objects.map_err(TargetError::invalid)?;

    // A value of the type json can have line breaks between its tokens.
    line_column((0..rows.num_rows()).map(|row| objects.object(row).map(|text| text.replace(['\n', '\r'], " "))))
}

fn csv_lines(rows: &RecordBatch) -> Result<(RecordBatch, Refusals)> {
    let columns = rows.schema_ref().fields().iter().zip(rows.columns());
    let columns = columns.map(|(field, array)| Cells::of(field, array).map_err(TargetError::invalid));
    let columns = columns.collect::<Result<Vec<_>>>()?;

    let format = CopyLines::csv_with_header();
    let zone = Zone::named("UTC");
    line_column((0..rows.num_rows()).map(|row| format.line(&columns, row, zone)))
}

/// One column with the text of each row. A row without a text is refused.
fn line_column<T: AsRef<[u8]>>(
    texts: impl Iterator<Item = std::result::Result<T, EncodeError>>,
) -> Result<(RecordBatch, Refusals)> {
    let mut lines = LargeBinaryBuilder::new();
    let mut refusals = Refusals::new();
    for (row, text) in texts.enumerate() {
        lines.append_option(text.map_err(|error| refusals.insert(row, error.to_string())).ok());
    }

    let lines = RecordBatch::try_from_iter([("line", Arc::new(lines.finish()) as ArrayRef)]);
    Ok((lines.map_err(TargetError::invalid)?, refusals))
}
