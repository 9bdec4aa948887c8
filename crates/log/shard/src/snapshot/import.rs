//! Builds a shard directory from the pages of an index store. The caller adds the files that the pages list.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use daybook_kv::Store;

use crate::snapshot::error::SnapshotError;
use crate::snapshot::file::{Partitions, create_parent};
use crate::snapshot::message::{decode_page, to_ops};
use crate::snapshot::pull::INDEX_DIR;

/// A shard directory that is being built.
pub struct Import {
    dir: PathBuf,
    store: Store,
    partitions: Partitions,
}

/// A file that the caller must write and fsync.
#[derive(Debug)]
pub struct ImportedFile {
    pub path: PathBuf,
    pub bytes: u64,
    /// Its segment is not the last of its partition, so it never changes.
    pub is_closed: bool,
}

impl Import {
    /// Starts an import by creating an empty index store in `dir`, which must not have one yet.
    pub fn begin(dir: &Path, options: daybook_kv::Options) -> Result<Self, SnapshotError> {
        let index = dir.join(INDEX_DIR);
        create_parent(&index)?;
        Ok(Self { dir: dir.to_owned(), store: Store::open(&index, options)?, partitions: Partitions::default() })
    }

    /// Adds the pages of [`crate::snapshot::PinnedCheckpoint::next_page`], in their order.
    pub fn add_page(&mut self, page: Bytes) -> Result<(), SnapshotError> {
        let entries = decode_page(page)?;
        entries.iter().try_for_each(|entry| self.partitions.add(entry))?;
        Ok(self.store.commit(to_ops(entries))?)
    }

    /// The file list, once all pages are added.
    pub fn files(&self) -> Vec<ImportedFile> {
        let growing = self.partitions.growing_files();
        let file =
            |(path, bytes)| ImportedFile { is_closed: !growing.contains(&path), path: self.dir.join(path), bytes };
        self.partitions.files().into_iter().map(file).collect()
    }

    /// Makes the names of the files durable, and returns the open index store.
    pub fn finish(self) -> Result<Store, SnapshotError> {
        self.partitions.sync_names(&self.dir)?;
        Ok(self.store)
    }
}
