//! Buffers the rows that a sink for files or Iceberg has received, until it writes them to their files.
//!
//! Each partition gets its own file, and an open Parquet writer for each would need too much memory. So the rows of all
//! partitions are appended to one temporary file, the *spool*.
//!
//! The files are then encoded one at a time, so their number affects neither the memory nor the open descriptors.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, SeekFrom};

use arrow::array::RecordBatch;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use daybook_connector_api::sink::TargetSpec;

use super::{Result, scratch_failed, temporary_file};

/// Before compression. This also limits the size of a file.
const SPOOL_BYTES_MAX: u64 = 512 << 20;
/// For each table of a sink with several.
const SHARED_SPOOL_BYTES_MAX: u64 = 128 << 20;

/// `P` identifies a partition.
pub(crate) struct Spool<P> {
    file: File,
    bytes: u64,
    bytes_max: u64,
    /// Where the batches of each partition start.
    starts: BTreeMap<P, Vec<u64>>,
}

impl<P: Ord> Spool<P> {
    pub(crate) fn new(spec: &TargetSpec) -> Result<Self> {
        // A table has a name only if its sink has several.
        let bytes_max = if spec.table.name.is_some() { SHARED_SPOOL_BYTES_MAX } else { SPOOL_BYTES_MAX };
        Ok(Self { file: temporary_file(&spec.scratch_directory)?, bytes: 0, bytes_max, starts: BTreeMap::new() })
    }

    pub(crate) fn push(&mut self, partition: P, rows: &RecordBatch) -> Result<()> {
        let start = self.file.seek(SeekFrom::End(0)).map_err(scratch_failed)?;
        self.starts.entry(partition).or_default().push(start);

        let mut writer = StreamWriter::try_new_buffered(&self.file, rows.schema_ref()).map_err(scratch_failed)?;
        writer.write(rows).and_then(|()| writer.flush()).map_err(scratch_failed)?;
        self.bytes = (&self.file).stream_position().map_err(scratch_failed)?;
        Ok(())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = &P> {
        self.starts.keys()
    }

    /// In the order in which they were pushed.
    pub(crate) fn batches(&self, partition: &P) -> impl Iterator<Item = Result<RecordBatch>> {
        self.starts.get(partition).into_iter().flatten().map(|&start| {
            (&self.file).seek(SeekFrom::Start(start)).map_err(scratch_failed)?;
            let mut reader = StreamReader::try_new_buffered(&self.file, None).map_err(scratch_failed)?;
            reader.next().ok_or_else(|| scratch_failed("it is truncated"))?.map_err(scratch_failed)
        })
    }

    pub(crate) fn clear(&mut self) -> Result<()> {
        self.starts.clear();
        self.bytes = 0;
        self.file.set_len(0).map_err(scratch_failed)
    }
}
