//! The traits through which the WAL and the segments use files.
//!
//! Besides the real file system, there are two implementations. Tests use a disk that fails, or that loses all unsynced
//! data as in a power failure. Object storage uses one that reads missing files from a bucket. So callers may rely only
//! on the durability that is stated here: the contents and the length of a file are durable after `sync_data`, and its
//! name after `sync_dir`.

use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;

/// A tree of files. Names (create, rename, remove) are durable only after `sync_dir` of the directory that holds them.
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// Makes `path` and its parents; durable on return.
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError>;
    /// Names in `path`, sorted; empty if the directory doesn't exist.
    fn list(&self, path: &Path) -> Result<Vec<String>, DiskError>;
    /// Creates an empty file, or truncates an existing one.
    fn create(&self, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError>;
    /// Opens for reading and writing.
    fn open(&self, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError>;
    fn exists(&self, path: &Path) -> Result<bool, DiskError>;
    /// Replaces `to` if it is there.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError>;
    fn remove(&self, path: &Path) -> Result<(), DiskError>;
    /// Removes a directory and all in it.
    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError>;
    fn sync_dir(&self, path: &Path) -> Result<(), DiskError>;
    /// Bytes that can still be written to this disk.
    fn bytes_free(&self) -> Result<u64, DiskError>;
    /// The free space for the existing directory `dir`, which can be a link to another device.
    fn bytes_free_in(&self, _dir: &Path) -> Result<u64, DiskError> {
        self.bytes_free()
    }
}

/// An open file. Positional, so that it is shared without a cursor.
pub trait DiskFile: Send + Sync + fmt::Debug + 'static {
    /// Writes all of `parts`, one after the other, from byte `at`.
    fn write_all_at(&self, parts: &[IoSlice<'_>], at: u64) -> Result<(), DiskError>;
    /// Fills `buffer` from byte `at`; fewer bytes only at the end of the file. Returns how many.
    fn read_at(&self, buffer: &mut [u8], at: u64) -> Result<usize, DiskError>;
    /// Makes all bytes written durable, with the length (fdatasync).
    fn sync_data(&self) -> Result<(), DiskError>;
    fn len(&self) -> Result<u64, DiskError>;
    fn is_empty(&self) -> Result<bool, DiskError> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, bytes: u64) -> Result<(), DiskError>;
    /// Extends the file to `bytes` and assigns disk space to it, without writing.
    fn allocate(&self, bytes: u64) -> Result<(), DiskError> {
        self.set_len(bytes)
    }
    /// The file descriptor, if there is one, for sendfile.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;
}

/// The attempted operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    CreateDir,
    List,
    Create,
    Open,
    Inspect,
    Rename,
    Remove,
    Write,
    Read,
    Sync,
    Resize,
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CreateDir => "create directory",
            Self::List => "list",
            Self::Create => "create",
            Self::Open => "open",
            Self::Inspect => "inspect",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::Write => "write",
            Self::Read => "read",
            Self::Sync => "sync",
            Self::Resize => "resize",
        })
    }
}

/// A file operation that failed.
#[derive(Debug, Error)]
#[error("can't {verb} {}: {source}", path.display())]
pub struct DiskError {
    pub verb: Verb,
    pub path: PathBuf,
    pub source: io::Error,
}

impl DiskError {
    pub fn is_full(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    pub fn is_missing(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }
}

/// Whether a failed read of stored data means that the data is lost, as opposed to a lack of resources or rights.
pub fn is_damage(error: &io::Error) -> bool {
    use rustix::io::Errno;

    Errno::from_io_error(error).is_some_and(|code| code == Errno::IO || crate::platform().is_checksum_error(code))
        || matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}
