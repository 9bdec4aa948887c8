//! The batches of a transaction before its commit. A large transaction uses a file without a name, which the system
//! removes also after a crash.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use daybook_record::Record;
use daybook_text::{SqlError, sqlstate};

use crate::error::unreadable;

const MEMORY_BYTES_MAX: usize = 1024 * 1024;

/// Only grows, so a range stays valid for a cursor after a rollback to a savepoint.
#[derive(Debug)]
pub(crate) struct Buffer {
    directory: PathBuf,
    file: Option<File>,
    file_bytes: usize,
    /// The bytes after those in the file.
    tail: Vec<u8>,
}

impl Buffer {
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, file: None, file_bytes: 0, tail: Vec::new() }
    }

    pub fn end(&self) -> usize {
        self.file_bytes + self.tail.len()
    }

    pub fn push(&mut self, batch: &[u8]) -> Result<Range<usize>, SqlError> {
        if self.tail.len() >= MEMORY_BYTES_MAX {
            self.spill().map_err(failed)?;
        }

        let start = self.end();
        self.tail.extend_from_slice(batch);
        Ok(start..self.end())
    }

    /// `range` must come from [`Self::push`].
    pub fn batch(&self, range: &Range<usize>) -> Result<Vec<u8>, SqlError> {
        let Some(file) = self.file.as_ref().filter(|_| range.start < self.file_bytes) else {
            return Ok(self.tail[range.start - self.file_bytes..][..range.len()].to_vec());
        };

        let mut batch = vec![0; range.len()];
        file.read_exact_at(&mut batch, range.start as u64).map_err(failed)?;
        daybook_record::verify(&batch).map_err(unreadable)?;
        Ok(batch)
    }

    pub fn records(&self, range: &Range<usize>) -> Result<Vec<Record>, SqlError> {
        let batch = self.batch(range)?.into();
        daybook_record::records(&batch).and_then(Iterator::collect).map_err(unreadable)
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.directory)?),
        };

        file.write_all_at(&self.tail, self.file_bytes as u64)?;
        self.file_bytes += self.tail.len();
        self.tail.clear();
        Ok(())
    }
}

fn failed(cause: io::Error) -> SqlError {
    let code = if cause.kind() == io::ErrorKind::StorageFull { sqlstate::DISK_FULL } else { sqlstate::IO_ERROR };
    SqlError::new(code, format!("cannot use the temporary file of the transaction: {cause}"))
}
