//! The list of the data files and delete files that an Iceberg table has now.
//!
//! The sink needs it to delete rows and to merge files. A *snapshot* of the table lists its files in *manifests*, which
//! never change. So after a commit, only the new manifests are read. The statistics of the files are not kept, to save
//! memory.

use std::collections::HashMap;
use std::sync::Arc;

use super::data_file::{Content, DataFile, FileId};
use super::manifest::{self, Manifest};
use super::metadata::Metadata;
use crate::Result;
use crate::storage::Storage;

#[derive(Default)]
pub(super) struct LiveFiles {
    snapshot_id: Option<i64>,
    pub manifests: Vec<(Manifest, Vec<Arc<DataFile>>)>,
    pub data: HashMap<FileId, Arc<DataFile>>,
    /// By [`DataFile::deletes_from`].
    deletes: HashMap<Option<FileId>, Vec<Arc<DataFile>>>,
}

impl LiveFiles {
    pub(super) fn follow(&mut self, storage: &Storage, metadata: &Metadata) -> Result<()> {
        if self.snapshot_id == metadata.current_id() {
            return Ok(());
        }
        let earlier = std::mem::take(self).manifests.into_iter();
        let mut known: HashMap<_, _> = earlier.map(|(manifest, files)| (manifest.url, files)).collect();
        let Some(snapshot) = metadata.current()? else { return Ok(()) };

        for manifest in manifest::read_list(storage, snapshot)? {
            metadata.partition_fields(manifest.group.1)?;
            let files = match known.remove(&manifest.url) {
                Some(files) => files,
                None => manifest.files(storage)?.into_iter().map(Arc::new).collect(),
            };

            for file in files.iter().cloned() {
                match file.content {
                    Content::Data => self.data.extend([(file.id(), file)]),
                    Content::PositionDeletes => self.deletes.entry(file.deletes_from).or_default().push(file),
                }
            }
            self.manifests.push((manifest, files));
        }

        self.snapshot_id = Some(snapshot.snapshot_id);
        Ok(())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &DataFile> + Clone {
        self.manifests.iter().flat_map(|(_, files)| files).map(Arc::as_ref)
    }

    /// The files that have deletes only for `data`.
    pub(super) fn own_deletes(&self, data: &DataFile) -> impl Iterator<Item = &DataFile> {
        self.deletes.get(&Some(data.id())).into_iter().flatten().map(Arc::as_ref)
    }

    /// The files of other programs that can have deletes for `data` and for other files.
    pub(super) fn shared_deletes(&self, data: &DataFile) -> impl Iterator<Item = &DataFile> {
        self.deletes.get(&None).into_iter().flatten().map(Arc::as_ref).filter(|file| file.partition == data.partition)
    }

    /// The delete files whose data file another program has removed.
    pub(super) fn dangling_deletes(&self) -> impl Iterator<Item = &DataFile> {
        self.all().filter(|file| file.deletes_from.is_some_and(|data| !self.data.contains_key(&data)))
    }
}
