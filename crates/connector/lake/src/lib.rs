//! The sinks that write files, `INTO FILES` and `INTO ICEBERG`, and what they share: storage, column types, partitions
//! and Parquet. See `docs/design/sinks.md`.
//!
//! All of this code blocks. `blocking` runs it outside the threads of the asynchronous runtime.
//!
//! - `INTO FILES`, as Parquet, JSON Lines or CSV: `files`
//! - `INTO ICEBERG`: `iceberg`; commits in `iceberg/table`, and updates in `iceberg/key_index`
//! - Local directories and buckets: `storage`, `bucket`, `spool`
//! - The contents of files: `columns`, `partitioning`, `parquet_file`

pub mod files;
pub mod iceberg;

mod blocking;
mod bucket;
mod columns;
mod parquet_file;
mod partitioning;
mod spool;
mod storage;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use daybook_connector_api::sink::TargetError;

pub use crate::bucket::{connect_bucket, http_url};

pub(crate) type Result<T> = std::result::Result<T, TargetError>;

/// Each commit creates files, and many small files make readers slow.
pub(crate) const COMMIT_INTERVAL_DEFAULT: Duration = Duration::from_secs(60);

/// A file without a name, which the operating system removes even after a crash.
pub(crate) fn temporary_file(directory: &Path) -> Result<File> {
    std::fs::create_dir_all(directory).and_then(|()| tempfile::tempfile_in(directory)).map_err(scratch_failed)
}

pub(crate) fn scratch_failed(cause: impl Display) -> TargetError {
    TargetError::Unavailable(format!("cannot use a temporary file: {cause}; check the disk of the data directory"))
}

pub(crate) fn unreadable(url: &str, cause: impl Display) -> TargetError {
    TargetError::Invalid(format!("cannot read {url}: {cause}; restore the file, or give the sink a new target"))
}
