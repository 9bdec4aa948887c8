//! Derives the list of a checkpoint's segment files from its index store.
//!
//! When a checkpoint is copied, no path crosses the network. The sender and the receiver both compute this list, and
//! requests name a file by its position in it. Each file has a valid length, because the last segment of a partition
//! can have grown since the checkpoint.
//!
//! The rest of this file has the file operations of a copy, whose errors name the path.
//!
//! The *index store* is the key-value store with all state other than records. For each partition it has the *file
//! ends*: the list of its segments with their valid lengths.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use daybook_kv::Space;
use daybook_segment::FileEnds;
use daybook_types::PartitionId;
use daybook_types::codec::DecodeError;
use daybook_world::{DiskError, Verb, observe_read};
use xxhash_rust::xxh3::Xxh3Default;

use crate::snapshot::error::cannot;
use crate::snapshot::message::{CHUNK_BYTES, IndexEntry};

/// A segment file or its index.
#[derive(Debug)]
pub struct CheckpointFile {
    pub path: PathBuf,
    /// Later bytes do not belong to the checkpoint.
    pub bytes: u64,
    /// Its segment is not the last of its partition, so it never changes.
    pub is_closed: bool,
}

/// The partitions of a checkpoint, in the order of the index store.
#[derive(Default)]
pub(crate) struct Partitions(pub Vec<(PartitionId, FileEnds)>);

impl Partitions {
    /// Ignores entries other than file ends.
    pub fn add(&mut self, (space, key, value): &IndexEntry) -> Result<(), DecodeError> {
        if let Some(id) = FileEnds::partition_of(key).filter(|_| *space == Space::Partitions) {
            self.0.push((id, FileEnds::decode(value).map_err(|_| DecodeError::Malformed)?));
        }
        Ok(())
    }

    /// Paths below the shard's directory, with their valid lengths.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        self.0.iter().flat_map(|(id, ends)| ends.files(*id)).collect()
    }

    /// [`Self::files`] in the shard's directory `dir`.
    pub fn files_in(&self, dir: &Path) -> Vec<CheckpointFile> {
        let growing = self.growing_files();
        let file = |(path, bytes)| CheckpointFile { is_closed: !growing.contains(&path), path: dir.join(path), bytes };
        self.files().into_iter().map(file).collect()
    }

    /// The files of each partition's last segment.
    pub fn growing_files(&self) -> BTreeSet<PathBuf> {
        let last = self.0.iter().filter_map(|(id, ends)| Some(ends.segments.last()?.files(*id)));
        last.flatten().map(|(path, _)| path).collect()
    }

    /// Makes the names of the files below `dir`, and of `dir` itself, durable.
    pub fn sync_names(&self, dir: &Path) -> Result<(), DiskError> {
        let files = self.files();
        let above = files.iter().flat_map(|(path, _)| path.ancestors().skip(1));
        let dirs: BTreeSet<&Path> = above.chain([Path::new(""), Path::new("..")]).collect();
        dirs.into_iter().try_for_each(|below| OpenFile::read_only(&dir.join(below))?.sync())
    }
}

pub(crate) struct OpenFile {
    pub file: File,
    pub path: PathBuf,
}

impl OpenFile {
    pub fn read_only(path: &Path) -> Result<Self, DiskError> {
        Ok(Self { file: File::open(path).map_err(cannot(Verb::Open, path))?, path: path.to_owned() })
    }

    /// Creates the file and its directory if necessary, and sets its length to `bytes`.
    pub fn writable(path: &Path, bytes: u64) -> Result<Self, DiskError> {
        create_parent(path)?;
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path);
        let file = Self { file: file.map_err(cannot(Verb::Create, path))?, path: path.to_owned() };
        if file.bytes()? != bytes {
            file.file.set_len(bytes).map_err(cannot(Verb::Resize, path))?;
        }
        Ok(file)
    }

    pub fn bytes(&self) -> Result<u64, DiskError> {
        Ok(self.file.metadata().map_err(cannot(Verb::Inspect, &self.path))?.len())
    }

    pub fn read(&self, range: Range<u64>) -> Result<Vec<u8>, DiskError> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        observe_read(&self.path, range.clone(), || self.file.read_exact_at(&mut bytes, range.start))
            .map_err(cannot(Verb::Read, &self.path))?;
        Ok(bytes)
    }

    pub fn write(&self, bytes: &[u8], at: u64) -> Result<(), DiskError> {
        self.file.write_all_at(bytes, at).map_err(cannot(Verb::Write, &self.path))
    }

    /// Returns the hash of `range`, and copies the range to `copy` if there is one.
    pub fn hash(&self, range: Range<u64>, copy: Option<&Self>) -> Result<u128, DiskError> {
        let mut hash = Xxh3Default::new();
        for chunk in chunks(range, CHUNK_BYTES) {
            let bytes = self.read(chunk.clone())?;
            hash.update(&bytes);
            copy.map_or(Ok(()), |copy| copy.write(&bytes, chunk.start))?;
        }
        Ok(hash.digest128())
    }

    pub fn sync(&self) -> Result<(), DiskError> {
        self.file.sync_all().map_err(cannot(Verb::Sync, &self.path))
    }
}

pub(crate) fn chunks(range: Range<u64>, bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(bytes as usize).map(move |start| start..start.saturating_add(bytes).min(end))
}

pub(crate) fn create_parent(path: &Path) -> Result<(), DiskError> {
    path.parent().map_or(Ok(()), |parent| fs::create_dir_all(parent).map_err(cannot(Verb::CreateDir, parent)))
}

/// Removes a file or a directory, if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), DiskError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    ignoring(ErrorKind::NotFound, removed).map_err(cannot(Verb::Remove, path))
}

/// The paths in `dir`; none if it does not exist.
pub(crate) fn list(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    let paths = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    ignoring(ErrorKind::NotFound, paths).map_err(cannot(Verb::List, dir))
}

pub(crate) fn ignoring<T: Default>(kind: ErrorKind, result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == kind { Ok(T::default()) } else { Err(error) })
}
