//! Gives DataFusion the temporary files to which sorts, groupings and joins write (*spill*) rows that exceed their
//! memory. Its own files would be readable on disk, and remain after a crash. Ours are encrypted and have no name
//! (`daybook_account`).

#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::common::Result;
use datafusion::execution::{SpillFile, SpillWriter, TempFileFactory};
use daybook_account::{TemporaryFile, TemporaryFiles};
use futures::stream::{self, BoxStream, StreamExt};

const READ_BYTES_MAX: u64 = 128 << 10;

/// Creates the files of all queries.
pub struct SpillFiles(TemporaryFiles);

/// Clones refer to the same file.
#[derive(Clone)]
struct Handle(Arc<TemporaryFile>);

impl SpillFiles {
    pub fn new(directory: PathBuf) -> Self {
        Self(TemporaryFiles::new(directory))
    }
}

impl TempFileFactory for SpillFiles {
    fn create_temp_file(&self, _: &str) -> Result<Arc<dyn SpillFile>> {
        Ok(Arc::new(Handle(Arc::new(self.0.create()?))))
    }
}

impl SpillFile for Handle {
    fn size(&self) -> Option<u64> {
        Some(self.0.bytes())
    }

    fn read_stream(&self) -> Result<BoxStream<'static, Result<Bytes>>> {
        let file = Arc::clone(&self.0);
        let mut offset = 0;
        let next = move || -> Option<Result<Bytes>> {
            let length = (file.bytes() - offset).min(READ_BYTES_MAX);
            let start = offset;
            offset += length;
            (length > 0).then(|| Ok(file.read(start, length as usize)?))
        };
        Ok(stream::iter(std::iter::from_fn(next)).boxed())
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(self.clone()))
    }
}

impl Write for Handle {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.append(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SpillWriter for Handle {
    fn finish(&mut self) -> Result<()> {
        Ok(())
    }
}
