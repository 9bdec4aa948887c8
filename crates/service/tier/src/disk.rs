//! Lets a shard read segments that have left the local disk, without knowing about the bucket.
//!
//! This is an implementation of `Disk`. If a file is missing but has a *chunk list*, which names its pieces in the
//! bucket, it opens as usual, and reads download those pieces. All other operations go to the real disk.
//!
//! Only `read_at` of such a file sends requests. Recovery and checkpoints open, measure and remove closed segments but
//! never read them, so they do not depend on the bucket.

use std::fs;
use std::io::{self, ErrorKind, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use daybook_bucket::BucketError;
use daybook_segment::{CHUNK_LIST_SUFFIX, chunk_list_path};
use daybook_world::{Disk, DiskError, DiskFile, RealDisk, Verb};
use parking_lot::Mutex;

use crate::cache::ChunkCache;
use crate::chunk::{Chunk, positioned, read_list};
use crate::local_files::{if_exists, sync_parent};

/// Chunks that are downloaded ahead of a sequential reader.
const READ_AHEAD_CHUNKS: usize = 2;

/// How a damaged or missing chunk is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedChunks {
    Fail,
    /// So that a repair can keep the batches of the other chunks.
    ReadAsZeros,
}

#[derive(Debug)]
pub(crate) struct TieredDisk {
    pub cache: Arc<ChunkCache>,
    root: PathBuf,
    local: RealDisk,
    damaged: DamagedChunks,
    /// Held to remove a file or to add its chunk list, so that no list outlives its file.
    names: Mutex<()>,
}

#[derive(Debug)]
struct BucketFile {
    cache: Arc<ChunkCache>,
    path: PathBuf,
    chunks: Vec<(u64, Chunk)>,
    damaged: DamagedChunks,
    /// The number of the chunk after the one that was read last.
    expected: AtomicUsize,
}

impl TieredDisk {
    pub fn open(root: &Path, cache: Arc<ChunkCache>, damaged: DamagedChunks) -> Result<Self, DiskError> {
        Ok(Self { cache, root: root.to_owned(), local: RealDisk::open(root)?, damaged, names: Mutex::default() })
    }

    /// The bucket's copy of a file, even if there is a local one. Its chunks are downloaded again.
    pub fn open_uncached(&self, path: &Path) -> Option<Arc<dyn DiskFile>> {
        let path = self.root.join(path);
        let chunks = read_list(&chunk_list_path(&path)).ok()?;
        self.cache.retain(|chunk| !chunks.contains(chunk));
        Some(self.bucket_file(path, positioned(&chunks)))
    }

    fn bucket_file(&self, path: PathBuf, chunks: Vec<(u64, Chunk)>) -> Arc<dyn DiskFile> {
        let cache = Arc::clone(&self.cache);
        let damaged = self.damaged;
        Arc::new(BucketFile { cache, path, chunks, damaged, expected: usize::MAX.into() })
    }

    /// Durably renames `list` to be the chunk list of `file`, unless that file was removed.
    pub fn attach(&self, list: &Path, file: &Path) -> io::Result<()> {
        let names = self.names.lock();
        if file.try_exists()? {
            fs::rename(list, chunk_list_path(file))?;
        }
        drop(names);
        if_exists(sync_parent(file)).map(drop)
    }
}

impl Disk for TieredDisk {
    fn open(&self, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
        let missing = match self.local.open(path) {
            Err(error) if error.is_missing() => error,
            opened => return opened,
        };
        let path = self.root.join(path);
        let damaged = self.damaged;
        let chunks = match read_list(&chunk_list_path(&path)) {
            Ok(chunks) => positioned(&chunks),
            // For a repair, a file with a damaged chunk list opens as an empty file.
            Err(error) if error.kind() == ErrorKind::InvalidData && damaged == DamagedChunks::ReadAsZeros => Vec::new(),
            Err(source) => return Err(DiskError { source, ..missing }),
        };
        Ok(self.bucket_file(path, chunks))
    }

    fn list(&self, path: &Path) -> Result<Vec<String>, DiskError> {
        let of_file = |name: &String| name.strip_suffix(CHUNK_LIST_SUFFIX).unwrap_or(name).to_owned();
        let mut names: Vec<String> = self.local.list(path)?.iter().map(of_file).collect();
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        Ok(self.local.exists(path)? || self.local.exists(&chunk_list_path(path))?)
    }

    fn remove(&self, path: &Path) -> Result<(), DiskError> {
        let _names = self.names.lock();
        match (self.local.remove(&chunk_list_path(path)), self.local.remove(path)) {
            (Err(error), other) | (other, Err(error)) if error.is_missing() => other,
            (list, file) => list.and(file),
        }
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let _names = self.names.lock();
        self.local.remove_dir_all(path)
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.local.create_dir_all(path)
    }

    fn create(&self, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.local.create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.local.rename(from, to)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        self.local.sync_dir(path)
    }

    fn bytes_free(&self) -> Result<u64, DiskError> {
        self.local.bytes_free()
    }

    fn bytes_free_in(&self, dir: &Path) -> Result<u64, DiskError> {
        self.local.bytes_free_in(dir)
    }
}

impl BucketFile {
    fn read_chunk(&self, number: usize, part: &mut [u8], at: u64) -> io::Result<()> {
        if self.expected.swap(number + 1, Ordering::Relaxed) == number {
            for (_, chunk) in self.chunks.iter().skip(number + 1).take(READ_AHEAD_CHUNKS) {
                self.cache.read_ahead(*chunk);
            }
        }
        match self.cache.read(self.chunks[number].1, part, at) {
            Ok(()) => {}
            Err(error @ BucketError::Unavailable { .. }) => return Err(io::Error::other(error)),
            Err(_) if self.damaged == DamagedChunks::ReadAsZeros => part.fill(0),
            Err(_) if !chunk_list_path(&self.path).exists() => {
                return Err(io::Error::other("it was deleted during the read; try again"));
            }
            Err(damage) => return Err(io::Error::new(ErrorKind::InvalidData, damage)),
        }
        Ok(())
    }

    fn read_only(&self, verb: Verb) -> Result<(), DiskError> {
        Err(DiskError { verb, path: self.path.clone(), source: io::Error::other("it is only in the bucket") })
    }
}

impl DiskFile for BucketFile {
    fn read_at(&self, buffer: &mut [u8], at: u64) -> Result<usize, DiskError> {
        let mut number = self.chunks.partition_point(|(start, chunk)| start + chunk.bytes() <= at);
        let mut done = 0;
        while done < buffer.len()
            && let Some((start, chunk)) = self.chunks.get(number)
        {
            let from = at + done as u64 - start;
            let count = (buffer.len() - done).min((chunk.bytes() - from) as usize);
            let failed = |source| DiskError { verb: Verb::Read, path: self.path.clone(), source };
            self.read_chunk(number, &mut buffer[done..done + count], from).map_err(failed)?;
            number += 1;
            done += count;
        }
        Ok(done)
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.chunks.last().map_or(0, |(start, chunk)| start + chunk.bytes()))
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> Result<(), DiskError> {
        self.read_only(Verb::Write)
    }

    fn set_len(&self, _: u64) -> Result<(), DiskError> {
        self.read_only(Verb::Resize)
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
