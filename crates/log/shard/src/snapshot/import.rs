//! Builds a new shard directory from a copy of a checkpoint, for a restore from the bucket.
//!
//! The caller passes the entries of the index store, which this file writes to a new store. Those entries also list the
//! segment files. The caller then writes these files, from whichever source it has, and calls `finish`.
//!
//! A *checkpoint* is the state of a shard as of one entry of its log. Its records are in *segment* files, and all other
//! state is in the *index store*, an embedded key-value store. The *bucket* is the object storage with the backups.

use std::path::{Path, PathBuf};

use daybook_kv::Store;
use daybook_kv::pages::Entry;

use crate::snapshot::error::SnapshotError;
use crate::snapshot::file::{CheckpointFile, Partitions, create_parent};
use crate::snapshot::message::{index_entries, to_ops};
use crate::snapshot::pull::INDEX_DIR;

/// A shard directory that is being built.
pub struct Import {
    dir: PathBuf,
    store: Store,
    partitions: Partitions,
}

impl Import {
    /// Starts an import by creating an empty index store in `dir`, which must not have one yet.
    pub fn begin(dir: &Path, options: daybook_kv::Options) -> Result<Self, SnapshotError> {
        let index = dir.join(INDEX_DIR);
        create_parent(&index)?;
        Ok(Self { dir: dir.to_owned(), store: Store::open(&index, options)?, partitions: Partitions::default() })
    }

    /// Adds some of [`crate::snapshot::PinnedCheckpoint::entries`], in their order.
    pub fn add(&mut self, entries: Vec<Entry>) -> Result<(), SnapshotError> {
        let entries = index_entries(entries)?;
        entries.iter().try_for_each(|entry| self.partitions.add(entry))?;
        Ok(self.store.commit(to_ops(entries))?)
    }

    /// The files that the caller must write and fsync, once all entries are added.
    pub fn files(&self) -> Vec<CheckpointFile> {
        self.partitions.files_in(&self.dir)
    }

    /// Makes the names of the files durable, and returns the open index store.
    pub fn finish(self) -> Result<Store, SnapshotError> {
        self.partitions.sync_names(&self.dir)?;
        Ok(self.store)
    }
}
