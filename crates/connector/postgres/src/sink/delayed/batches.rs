//! Keeps the original rows that a PostgreSQL sink has *delayed*, because a constraint accepts them only together with
//! later rows.
//!
//! The delayed rows wait in a temporary table of the target, as texts. If one of them is refused in the end, the
//! runtime needs its original values to set it aside for a retry. A whole table can be delayed, so the batches are kept
//! in a local temporary file instead of in memory.
//!
//! The *ordinal* of a delayed row is its number in the order of arrival. `copies` is how many such rows the table must
//! have, which is 0 for a delete.
//!
//! A *multiset* is a table without a key, which can have equal rows. `generation`, `lsn` and `version` say from where
//! in the sink's input a batch is, and are only passed back with the row.

use std::error::Error;
use std::fs::{File, create_dir_all};
use std::io::{Seek, SeekFrom};
use std::ops::Range;

use arrow::array::{RecordBatch, UInt64Array};
use arrow::compute::take_record_batch;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use daybook_connector_api::sink::{SinkBatch, TargetError, WriteVersion};
use daybook_types::Lsn;

use crate::sink::table::PreparedTable;

#[derive(Default)]
pub(super) struct Batches {
    file: Option<File>,
    /// Ordered by their ordinals.
    entries: Vec<Entry>,
    /// The offset and the rows of the batch that was read last.
    cached: Option<(u64, RecordBatch)>,
}

#[derive(Clone)]
struct Entry {
    /// They begin at the first row of the batch.
    ordinals: Range<i64>,
    offset: u64,
    generation: u64,
    lsn: Lsn,
    version: WriteVersion,
}

impl Batches {
    pub fn add(&mut self, table: &PreparedTable, ordinals: Range<i64>, batch: &SinkBatch) -> Result<(), TargetError> {
        let offset = self.append(table, &batch.rows).map_err(failure)?;
        let SinkBatch { generation, lsn, version, .. } = *batch;
        self.entries.push(Entry { ordinals, offset, generation, lsn, version });
        Ok(())
    }

    /// A batch with only this row. `None` if the row did not come from a batch.
    pub fn row(
        &mut self,
        table: &PreparedTable,
        ordinal: i64,
        copies: usize,
    ) -> Result<Option<SinkBatch>, TargetError> {
        let at = self.entries.partition_point(|entry| entry.ordinals.end <= ordinal);
        let found = self.entries.get(at).filter(|entry| entry.ordinals.contains(&ordinal));
        let Some(Entry { ordinals, offset, generation, lsn, version }) = found.cloned() else { return Ok(None) };

        Ok(Some(SinkBatch {
            rows: self.read(offset, ordinal.abs_diff(ordinals.start)).map_err(failure)?,
            deletes: vec![copies == 0],
            counts: Vec::from_iter(table.spec.is_multiset.then_some(copies)),
            is_new: vec![false],
            is_parked: Vec::new(),
            origins: Vec::new(),
            order_keys: Vec::new(),
            generation,
            lsn,
            version,
        }))
    }

    fn append(&mut self, table: &PreparedTable, rows: &RecordBatch) -> Result<u64, Box<dyn Error>> {
        let file = match &mut self.file {
            Some(file) => file,
            missing => {
                create_dir_all(&table.spec.scratch_directory)?;
                missing.insert(tempfile::tempfile_in(&table.spec.scratch_directory)?)
            }
        };

        let offset = file.seek(SeekFrom::End(0))?;
        let mut writer = StreamWriter::try_new_buffered(file, rows.schema_ref())?;
        writer.write(rows)?;
        writer.finish()?;
        writer.flush()?;
        Ok(offset)
    }

    fn read(&mut self, offset: u64, row: u64) -> Result<RecordBatch, Box<dyn Error>> {
        let rows = match self.cached.take() {
            Some((cached, rows)) if cached == offset => rows,
            _ => {
                let file = self.file.as_mut().expect("a batch was added");
                file.seek(SeekFrom::Start(offset))?;
                StreamReader::try_new_buffered(file, None)?.next().ok_or("it ends too early")??
            }
        };

        let only = take_record_batch(&rows, &UInt64Array::from(vec![row]))?;
        self.cached = Some((offset, rows));
        Ok(only)
    }
}

fn failure(error: Box<dyn Error>) -> TargetError {
    TargetError::Unavailable(format!("cannot use the temporary file of delayed rows: {error}"))
}
