//! The interface through which an erasure or a scavenge cleans the files of a shard other than its segments.
//!
//! Removed data can also be in the WAL, in old files of the index store, and in the files that a running backup keeps.
//! Only the code that has opened the shard can reach those, so it implements this trait.
//!
//! An *erasure* removes the records of a person, and a *scavenge* those of deleted event streams. A *shard* is one
//! replicated log, and its *index store* is the key-value store with its state other than records.

use std::fmt::Debug;
use std::path::PathBuf;

use tokio::runtime::Handle;

/// The storage of one shard on this member. Its methods block, and return the cause of a failure.
pub trait LocalStorage: Debug + Send + Sync + 'static {
    /// Writes all applied records to the segments.
    fn checkpoint(&self, runtime: &Handle) -> Result<(), String>;
    /// Removes the files of the write-ahead log that contain entries from before the call.
    fn erase_log(&self, runtime: &Handle) -> Result<(), String>;
    /// Removes dropped and replaced values, such as passwords, from the index store. Returns false if the disk is too full.
    fn rewrite_index(&self, worked: &mut dyn FnMut(u64) -> bool) -> Result<bool, String>;
    /// Describes each copy of segments or log files that the data directory currently has.
    fn copies(&self) -> Vec<String>;
    /// Removes the files that [`Self::rewrite_index`] has left to their readers. Returns whether none is left.
    fn remove_old_index(&self) -> bool;
    /// The directories in which running backups and transfers keep files. Each disappears by itself.
    fn pinned(&self) -> Vec<PathBuf>;
    /// The directories with old files that stay until an operator deletes them.
    fn left_over(&self) -> Vec<String>;
    /// The file that records the progress of erasures. It is removed when a snapshot is installed.
    fn erased_file(&self) -> PathBuf;
}
