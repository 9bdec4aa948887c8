//! `PartitionStore`, which has the segment files of all partitions of one shard.
//!
//! At a start, it restores each partition to the lengths in the last checkpoint, and removes all other files.
//! Afterwards, checkpoints and readers look up a partition here. The partitions share its caches of open files and of
//! index blocks.
//!
//! A *checkpoint* saves the state of the log as of one entry. For each partition it has the *ends*: the list of the
//! segments, with the valid length of each file. A *rewrite*, as for compaction, writes new files for a segment, which
//! readers see only after a checkpoint has listed them.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use daybook_types::{PartitionId, SendSync};
use daybook_world::{Disk, DiskError};
use parking_lot::{Mutex, RwLock};

use crate::file_names::{self, FileKind};
use crate::files::StoreContext;
use crate::index::Blocks;
use crate::open_file_cache::Handles;
use crate::tiered::{check_reachable, chunk_list_path};
use crate::{FileEnds, PartitionFiles, RestoreError, SegmentEnds};

/// All partitions of one shard that have, or will have, files.
#[derive(Debug, SendSync)]
pub struct PartitionStore {
    pub(crate) shared: Arc<StoreContext>,
    partitions: RwLock<HashMap<PartitionId, Arc<PartitionFiles>>>,
}

impl PartitionStore {
    /// Opens the store of the shard in `root`, below which it owns `partitions/`. No partition is known yet: call
    /// [`Self::restore`] for each one that the last checkpoint names, then [`Self::sweep`].
    pub fn open(disk: Arc<dyn Disk>, root: &Path) -> Result<Self, DiskError> {
        let root = root.join(file_names::PARTITIONS_DIR);
        disk.create_dir_all(&root)?;
        let shared = Arc::new(StoreContext {
            disk,
            root,
            handles: Handles::default(),
            index_blocks: Blocks::default(),
            rewritten: Mutex::default(),
            damaged: Mutex::default(),
        });
        Ok(Self { shared, partitions: RwLock::default() })
    }

    /// Sets the memory for cached blocks of the segments' indexes.
    pub fn limit_index_cache(&self, bytes_max: u64) {
        self.shared.index_blocks.limit(bytes_max);
    }

    /// Closes the files that were not used since the last call, so that idle partitions need no descriptors.
    pub fn close_unused_files(&self) {
        self.shared.handles.close_unused();
    }

    /// Restores the files of `id` to the `ends` of the last checkpoint: truncates longer files and removes unlisted
    /// ones. Fails if data is missing. The index must also have its recorded length, although reads could work without
    /// it.
    pub fn restore(&self, id: PartitionId, ends: &FileEnds) -> Result<Arc<PartitionFiles>, RestoreError> {
        self.restore_with(id, ends, false)
    }

    /// Like [`Self::restore`]. An incomplete file is only reported to [`Self::damage`] if the bucket has it, or if the
    /// shard `is_replicated`, because it can then be repaired from that copy.
    pub fn restore_with(
        &self,
        id: PartitionId,
        ends: &FileEnds,
        is_replicated: bool,
    ) -> Result<Arc<PartitionFiles>, RestoreError> {
        let files = PartitionFiles::new(id, self.shared.clone(), ends);
        let dir = files.dir();
        let mut present = self.shared.disk.list(&dir)?;
        for segment in &ends.segments {
            for (kind, end) in [(FileKind::Data, segment.data_bytes), (FileKind::Index, segment.index_bytes)] {
                let name = file_names::file(segment.name(), kind);
                let found = present.iter().position(|present| Path::new(present) == name);
                if end == 0 {
                    continue; // left among `present`, and removed if it is there
                }
                let file = dir.join(name);
                let restored = match found.map(|index| present.swap_remove(index)) {
                    Some(_) => self.cut(file.clone(), end),
                    None => {
                        check_reachable(&*self.shared.disk, &file)?;
                        Err(RestoreError::Missing { file: file.clone(), end })
                    }
                };

                let Err(error) = restored else { continue };
                let has_copy = match &error {
                    RestoreError::Disk(error) => is_replicated && daybook_world::is_damage(&error.source),
                    _ => is_replicated || self.is_in_bucket(&file)?,
                };
                if !has_copy {
                    return Err(error);
                }
                self.shared.report(id, segment.name(), &error);
            }
        }
        for name in &present {
            tracing::info!(file = %dir.join(name).display(), "removing a file that is not in the checkpoint");
            self.shared.disk.remove(&dir.join(name))?;
        }
        if !present.is_empty() {
            self.shared.disk.sync_dir(&dir)?;
        }
        let files = Arc::new(files);
        self.partitions.write().insert(id, files.clone());
        Ok(files)
    }

    /// Whether `file` can be downloaded. An uploaded file has a *chunk list* beside it, which says where the bucket has
    /// it. A `Disk` that reads from the bucket omits these lists from its listings. If one is listed, the server runs
    /// without its bucket.
    fn is_in_bucket(&self, file: &Path) -> Result<bool, DiskError> {
        let list = chunk_list_path(file);
        let names = self.shared.disk.list(file.parent().unwrap_or(file))?;
        Ok(self.shared.disk.exists(&list)? && !names.iter().any(|name| list.ends_with(name)))
    }

    /// The truncation need not be durable, because it is repeated after a crash.
    fn cut(&self, path: PathBuf, end: u64) -> Result<(), RestoreError> {
        let file = self.shared.disk.open(&path)?;
        let bytes = file.len()?;
        if bytes < end {
            return Err(RestoreError::Short { file: path, bytes, end });
        }
        if bytes > end {
            tracing::info!(file = %path.display(), bytes, end, "truncating a file to its length at the last checkpoint");
            file.set_len(end)?;
        }
        Ok(())
    }

    /// The files of `id`; there are none on disk before the first append.
    pub fn get_or_create(&self, id: PartitionId) -> Arc<PartitionFiles> {
        if let Some(files) = self.get(id) {
            return files;
        }
        let new = || Arc::new(PartitionFiles::new(id, self.shared.clone(), &FileEnds::default()));
        self.partitions.write().entry(id).or_insert_with(new).clone()
    }

    pub fn get(&self, id: PartitionId) -> Option<Arc<PartitionFiles>> {
        self.partitions.read().get(&id).cloned()
    }

    /// All partitions, in no particular order.
    pub fn all(&self) -> Vec<Arc<PartitionFiles>> {
        self.partitions.read().values().cloned().collect()
    }

    /// Adopts all completed rewrites into the checkpoint that is starting, so that [`PartitionFiles::ends`] lists them
    /// and [`PartitionFiles::publish`] makes them visible. Call when capturing the checkpoint's content, so that the
    /// state that justified a rewrite is in this checkpoint or an earlier one. Returns the partitions, ordered by id.
    pub fn adopt_rewritten(&self) -> Vec<Arc<PartitionFiles>> {
        let mut ids: Vec<_> = self.shared.rewritten.lock().drain().collect();
        ids.sort();
        ids.into_iter().filter_map(|id| self.get(id)).filter(|files| files.adopt_rewritten()).collect()
    }

    /// Whether something was rewritten and waits for a checkpoint to begin.
    pub fn has_rewritten(&self) -> bool {
        !self.shared.rewritten.lock().is_empty()
    }

    /// Removes the files of `id`, for a topic that was deleted. Slices that readers hold stay readable; reads that begin later get
    /// [`crate::ReadError::Removed`].
    pub fn remove(&self, id: PartitionId) -> Result<(), DiskError> {
        let Some(files) = self.partitions.write().remove(&id) else { return Ok(()) };
        files.removed.store(true, Ordering::Release);
        // Wait for a running append, and clear the state that a later append would continue from.
        files.pending.lock().take();
        self.shared.handles.forget(|key| key.partition == id);
        let dir = files.dir();
        if self.shared.disk.exists(&dir)? {
            self.shared.disk.remove_dir_all(&dir)?;
            self.shared.disk.sync_dir(&self.shared.root)?;
        }
        Ok(())
    }

    /// Removes the directories of unknown partitions and returns their number. Call after all partitions are restored.
    /// Names that are not partition directories are ignored.
    pub fn sweep(&self) -> Result<usize, DiskError> {
        let known = self.partitions.read();
        let mut removed = 0;
        for name in self.shared.disk.list(&self.shared.root)? {
            if file_names::partition(&name).is_some_and(|id| !known.contains_key(&id)) {
                let dir = self.shared.root.join(name);
                tracing::info!(directory = %dir.display(), "removing a partition that is not in the checkpoint");
                self.shared.disk.remove_dir_all(&dir)?;
                removed += 1;
            }
        }
        if removed > 0 {
            self.shared.disk.sync_dir(&self.shared.root)?;
        }
        Ok(removed)
    }

    /// Bytes that can still be written to the disk.
    pub fn bytes_free(&self) -> Result<u64, DiskError> {
        self.shared.disk.bytes_free()
    }

    /// The paths of a segment's files, for messages.
    pub fn paths(&self, id: PartitionId, segment: &SegmentEnds) -> [PathBuf; 2] {
        let dir = self.shared.root.join(id.to_string());
        [FileKind::Data, FileKind::Index].map(|kind| dir.join(file_names::file(segment.name(), kind)))
    }
}

#[cfg(test)]
mod tests;
