//! Stores the record batches of an open SQL transaction, or of a temporary table. The first megabytes are in memory.
//! The rest is in a file without a name, which the operating system removes also after a crash.
//!
//! A batch is identified by its range of bytes in the buffer.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use daybook_record::Record;
use daybook_text::{SqlError, sqlstate};

use crate::write::commit::TRANSACTION_ENTRY_BYTES_MAX;
use crate::write::error::unreadable;
use crate::write::writes::BATCH_BYTES;

/// The memory for one temporary table. It is small because a session can have many such tables, and keeps them for
/// long.
const TEMPORARY_MEMORY_BYTES_MAX: usize = 1024 * 1024;

/// A sequence of batches that only grows. So a range stays valid for a cursor after a rollback to a savepoint.
#[derive(Debug)]
pub(crate) struct Buffer {
    directory: PathBuf,
    /// The batches that end within `memory_bytes_max`, each with its start.
    first: Vec<(usize, Bytes)>,
    /// The later batches, each at its range.
    file: Option<File>,
    end: usize,
    memory_bytes_max: usize,
    /// For a temporary table, a counter to which the buffer adds its size while it exists.
    total_bytes: Option<Arc<AtomicUsize>>,
}

impl Buffer {
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            first: Vec::new(),
            file: None,
            end: 0,
            memory_bytes_max: TRANSACTION_ENTRY_BYTES_MAX,
            total_bytes: None,
        }
    }

    /// A buffer for a temporary table, whose size is counted in `total_bytes`.
    pub fn counted(directory: PathBuf, total_bytes: Arc<AtomicUsize>) -> Self {
        let mut buffer = Self::new(directory);
        buffer.memory_bytes_max = TEMPORARY_MEMORY_BYTES_MAX;
        buffer.total_bytes = Some(total_bytes);
        buffer
    }

    /// Another buffer of the same temporary table.
    pub fn empty(&self) -> Self {
        Self::counted(self.directory.clone(), self.total_bytes.clone().unwrap_or_default())
    }

    pub fn memory_bytes(&self) -> usize {
        self.end.min(self.memory_bytes_max)
    }

    pub fn end(&self) -> usize {
        self.end
    }

    pub fn push(&mut self, batch: Bytes) -> Result<Range<usize>, SqlError> {
        let range = self.end..self.end + batch.len();
        if range.end > self.memory_bytes_max {
            self.spill(&batch).map_err(failed)?;
        } else {
            // A small batch can have a much larger allocation.
            let kept = if batch.len() < BATCH_BYTES / 2 { Bytes::copy_from_slice(&batch) } else { batch };
            self.first.push((range.start, kept));
        }

        self.end = range.end;
        if let Some(total) = &self.total_bytes {
            total.fetch_add(range.len(), Ordering::Relaxed);
        }
        Ok(range)
    }

    /// Frees all batches, also for the cursors that still refer to them.
    pub fn discard(&mut self) {
        *self = self.empty();
    }

    /// Reads one batch back from memory or from the file. `range` must come from [`Self::push`]. Fails after
    /// [`Self::discard`].
    pub fn batch(&self, range: &Range<usize>) -> Result<Bytes, SqlError> {
        let Some(file) = self.file.as_ref().filter(|_| range.end > self.memory_bytes_max) else {
            let found = self.first.get(self.first.partition_point(|(start, _)| *start < range.start));
            return found.map(|(_, batch)| batch.clone()).ok_or_else(crate::write::temporary::erased);
        };

        let mut batch = vec![0; range.len()];
        file.read_exact_at(&mut batch, range.start as u64).map_err(failed)?;
        daybook_record::verify(&batch).map_err(unreadable)?;
        Ok(batch.into())
    }

    pub fn records(&self, range: &Range<usize>) -> Result<Vec<Record>, SqlError> {
        let batch = self.batch(range)?;
        daybook_record::records(&batch).and_then(Iterator::collect).map_err(unreadable)
    }

    fn spill(&mut self, batch: &[u8]) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.directory)?),
        };
        file.write_all_at(batch, self.end as u64)
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(total) = &self.total_bytes {
            total.fetch_sub(self.end, Ordering::Relaxed);
        }
    }
}

fn failed(cause: io::Error) -> SqlError {
    let code = if cause.kind() == io::ErrorKind::StorageFull { sqlstate::DISK_FULL } else { sqlstate::IO_ERROR };
    SqlError::new(code, format!("cannot use the temporary file of the transaction: {cause}"))
}
