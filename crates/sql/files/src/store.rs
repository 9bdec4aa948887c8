//! [`Store`]: the interface through which SQL statements find, read and write files. `directory.rs` implements it for
//! local files and `bucket.rs` for an object store, so the readers of CSV, JSON and Parquet work with both. Paths are
//! relative, and have `/` between their names.
//!
//! `running()` fails if the statement was interrupted, for example by a cancel request or a timeout.

use std::io::{self, Read};
use std::ops::Range;

use daybook_bucket::PART_BYTES;
use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_value::files::TEXT_BUFFER_BYTES;

use super::failure::running;
use super::wildcards::Pattern;

/// The files of one call.
const FILES_MAX: usize = 100_000;

/// The subdirectory in which a Delta Lake table has its metadata.
pub(super) const DELTA_DIRECTORY: &str = "_delta_log";
/// The subdirectory in which an Iceberg table has its metadata. Other directories can have this name too, so it counts only
/// if it has a file whose name ends with [`ICEBERG_SUFFIX`].
pub(super) const ICEBERG_DIRECTORY: &str = "metadata";
pub(super) const ICEBERG_SUFFIX: &str = ".metadata.json";
const PARQUET_SUFFIX: &str = ".parquet";

pub(super) trait Store: Send + Sync {
    /// Looks up one file. Returns `None` if `path` does not exist, or is a directory.
    fn find(&self, path: &str) -> io::Result<Option<Found>>;

    /// The matching files, in any order. Fails if the search finds that they belong to an Iceberg or Delta Lake table.
    fn list(&self, pattern: &Pattern) -> io::Result<Vec<Found>>;

    /// Whether `directory`, which is empty or ends with `/`, is that of an Iceberg or Delta Lake table. Returns `false`
    /// if the store denies the access to its metadata.
    fn is_table(&self, directory: &str) -> io::Result<bool>;

    /// Opens a file for reading. If the file was changed after it was found, either this or a later read fails.
    fn open(&self, file: &Found) -> io::Result<Box<dyn OpenFile>>;

    fn create(&self, path: &str) -> io::Result<Box<dyn NewFile>>;
}

pub(super) trait OpenFile: Send {
    /// Appends exactly the bytes of `range`, which is not empty and has at most [`PART_BYTES`].
    fn append(&self, range: Range<u64>, out: &mut Vec<u8>) -> io::Result<()>;
}

/// Readers see nothing of it until it is published. Dropping it before that removes its bytes.
pub(super) trait NewFile: Send {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Makes the file durable, and atomically replaces an earlier file with its path.
    fn publish(&mut self) -> io::Result<()>;
}

#[derive(Clone, Debug)]
pub(super) struct Found {
    pub path: String,
    pub bytes: u64,
    /// A text that changes whenever the contents of the file do.
    pub version: Option<String>,
}

/// Reads a file from its start to its end.
pub(super) struct Sequential {
    file: Box<dyn OpenFile>,
    unread: Range<u64>,
    part: io::Cursor<Vec<u8>>,
}

impl Sequential {
    pub fn new(file: Box<dyn OpenFile>, bytes: u64) -> Self {
        Self { file, unread: 0..bytes, part: io::Cursor::default() }
    }
}

impl Read for Sequential {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        running()?;
        if self.part.position() == self.part.get_ref().len() as u64 && !self.unread.is_empty() {
            // The parts grow, because a sample needs only the first ones.
            let length = self.unread.start.clamp(TEXT_BUFFER_BYTES as u64, PART_BYTES);
            let end = self.unread.end.min(self.unread.start + length);

            self.part = io::Cursor::new(read_range(&*self.file, self.unread.start..end)?);
            self.unread.start = end;
        }
        self.part.read(out)
    }
}

/// The caller limits the size of `range`.
pub(super) fn read_range(file: &dyn OpenFile, range: Range<u64>) -> io::Result<Vec<u8>> {
    running()?;
    let mut bytes = Vec::with_capacity(range.end.saturating_sub(range.start) as usize);
    for start in range.clone().step_by(PART_BYTES as usize) {
        running()?;
        file.append(start..range.end.min(start + PART_BYTES), &mut bytes)?;
    }
    Ok(bytes)
}

pub(super) fn add_found(files: &mut Vec<Found>, file: Found) -> io::Result<()> {
    if files.len() == FILES_MAX {
        let error = SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, format!("more than {FILES_MAX} files match"));
        return Err(io::Error::other(error.with_hint("name fewer directories in the path")));
    }
    files.push(file);
    Ok(())
}

/// If `path` is a metadata file of an Iceberg or Delta Lake table, returns the directory of that table. The directory is
/// empty, or ends with `/`.
pub(super) fn table_of_metadata(path: &str) -> Option<&str> {
    let (directory, name) = path.rsplit_once('/')?;
    let (table, last) = directory.split_at(directory.rfind('/').map_or(0, |slash| slash + 1));
    (last == DELTA_DIRECTORY || (last == ICEBERG_DIRECTORY && name.ends_with(ICEBERG_SUFFIX))).then_some(table)
}

/// Fails if one of `files` is a Parquet file below the directory `table` of an Iceberg or Delta Lake table.
pub(super) fn refuse_files_of_table(table: &str, files: &[Found]) -> io::Result<()> {
    let is_of_table = |file: &Found| file.path.starts_with(table) && file.path.ends_with(PARQUET_SUFFIX);
    if files.iter().any(is_of_table) { Err(part_of_table()) } else { Ok(()) }
}

/// An Iceberg or Delta Lake table keeps deleted and replaced rows in its files, and only its metadata says which rows
/// are current.
pub(super) fn part_of_table() -> io::Error {
    let error = SqlError::unsupported("the files of an Iceberg or Delta Lake table can contain deleted rows");
    io::Error::other(error.with_hint("export the table as plain Parquet files to another directory"))
}

pub(super) fn changed() -> io::Error {
    let error = SqlError::new(sqlstate::IO_ERROR, "it was changed or removed while the statement ran");
    io::Error::other(error.with_hint("run the statement again"))
}
