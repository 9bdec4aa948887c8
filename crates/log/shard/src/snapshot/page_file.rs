//! The files in which a backup stores the index store and the state of views.
//!
//! These stores are not copied as their own files, but as *pages*: encoded lists of their entries. A page file is a
//! sequence of pages, each preceded by its length in four bytes. The writer returns a hash of the file, by which the
//! backup is verified later.
//!
//! The *index store* is the key-value store with all state other than records.

use std::path::Path;

use bytes::{Buf, Bytes};
use daybook_world::DiskError;
use xxhash_rust::xxh3::Xxh3Default;

use crate::snapshot::file::OpenFile;

const LENGTH_BYTES: u64 = 4;

/// A file that is being written.
pub(crate) struct PageFile {
    file: OpenFile,
    hash: Xxh3Default,
    bytes: u64,
}

impl PageFile {
    /// Empties the file if it exists.
    pub fn create(path: &Path) -> Result<Self, DiskError> {
        Ok(Self { file: OpenFile::writable(path, 0)?, hash: Xxh3Default::new(), bytes: 0 })
    }

    pub fn append(&mut self, page: &[u8]) -> Result<(), DiskError> {
        for part in [&(page.len() as u32).to_be_bytes()[..], page] {
            self.hash.update(part);
            self.file.write(part, self.bytes)?;
            self.bytes += part.len() as u64;
        }
        Ok(())
    }

    /// Makes the content durable, and returns its hash.
    pub fn finish(self) -> Result<u128, DiskError> {
        self.file.sync()?;
        Ok(self.hash.digest128())
    }
}

/// The pages of the file at `path`; none if it does not exist. The caller checks the file or its pages for damage.
pub(crate) fn read_pages(path: &Path) -> Result<impl Iterator<Item = Result<Bytes, DiskError>> + use<>, DiskError> {
    let file = path.exists().then(|| OpenFile::read_only(path)).transpose()?;
    let end = file.as_ref().map_or(Ok(0), OpenFile::bytes)?;

    let mut at = 0;
    let mut next = move || -> Result<_, DiskError> {
        let Some(file) = file.as_ref().filter(|_| at < end) else { return Ok(None) };
        let start = at + LENGTH_BYTES;
        at = end.min(start + u64::from(Bytes::from(file.read(at..start)?).get_u32()));
        Ok(Some(Bytes::from(file.read(start..at)?)))
    };
    Ok(std::iter::from_fn(move || next().transpose()))
}
