//! Uploads files to the bucket as chunks, and keeps other members from deleting those chunks.
//!
//! A *chunk* is an object with a piece of a file, named after the hash of its content. All members have the same
//! records, so they share their chunks. Each member publishes a numbered *reference list* with the chunks that it uses,
//! and the leader deletes the chunks that no list and no restore point has. There are no locks, and a deletion by a
//! former leader can arrive at any later time. So a chunk must be protected without interruption, from before its
//! upload until its last use:
//!
//! - A new chunk is in no list yet. Its name has the number of its uploader's current list, and it is kept until that
//!   member publishes a later one.
//! - Each list *holds* the chunks of all files that this member has in the bucket.
//! - To share the chunk of another member, this member first publishes it as *wanted*. It then checks again that
//!   another member or a restore point still has it.
//!
//! For example, member 2 needs a chunk that member 1 holds. If the second check still finds it in the list of member 1,
//! the chunk was never without a reference, and member 2 uses it. Otherwise the leader may already have decided to
//! delete it, so member 2 uploads the same content under a new name.
//!
//! The caller must record the chunks that it receives before the next list is published: in a restore point, or in a
//! *chunk list*, which is the local file that stands for an uploaded one.
//!
//! A *restore point* is a copy of the whole state in the bucket, and refers to chunks too. `Ownership` detects whether
//! another copy of this data directory has published a list under the same node id, and numbers the lists.
//! `incoming_dir` has a snapshot that is arriving from another member, and `POINT_FILE` lists the chunks of the last
//! restore point that this member took.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{self, File};
use std::io::{BufReader, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use daybook_bucket::{Bucket, BucketError};
use daybook_segment::PARTITIONS_DIR;
use daybook_shard::snapshot::PINS_DIR;
use daybook_upkeep::rewrite::Stop;

use crate::chunk::{Chunk, Content, positioned, read_list};
use crate::error::{SplitError, TierError};
use crate::local_files::{POINT_FILE, chunk_lists, if_exists, sync_parent};
use crate::ownership::Ownership;
use crate::references::{ListId, Listing, PointId, ReferenceList, RestorePoint};
use crate::split::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, split_batches, split_evenly, split_growing_end};
use crate::transfer::in_parallel;

/// Attempts to read the lists of the other members while they replace them.
const LIST_ATTEMPTS_MAX: usize = 5;

/// Writes the chunks and the reference list of one member.
#[derive(Debug)]
pub(crate) struct Uploader {
    /// Whether the last check allowed this directory to write.
    pub is_owner: Arc<AtomicBool>,
    /// Set when this directory takes over from another copy.
    pub has_other_history: Arc<AtomicBool>,
    /// Chunks that failed verification, or are missing. They are not used again, and local files replace them.
    pub damaged: HashSet<Chunk>,
    bucket: Bucket,
    node: u32,
    shard_dir: PathBuf,
    incoming_dir: PathBuf,
    ownership: Ownership,
    list: ReferenceList,
    /// `None` if `list` may not be the valid one, or if chunks were uploaded since.
    published: Option<ListId>,
}

/// A local file and the contents of its chunks.
pub(crate) struct SplitFile {
    pub path: PathBuf,
    contents: Vec<Content>,
}

/// Uploads that use the chunks which the bucket already has. No list is published while this exists.
pub(crate) struct Upload<'a> {
    uploader: &'a Uploader,
    existing: HashMap<Content, Chunk>,
}

impl SplitFile {
    pub fn read(path: PathBuf, bytes: u64, stop: &Stop) -> Result<Self, TierError> {
        let split = || {
            let file = &mut BufReader::new(File::open(&path)?);
            match is_segment(&path) {
                true => split_batches(file, bytes, CHUNK_BYTES_MIN, stop),
                false => split_evenly(file, bytes),
            }
        };

        match split() {
            Ok(contents) => Ok(Self { contents, path }),
            Err(cause) => Err(TierError::Split { path, cause }),
        }
    }

    /// Divides the last chunk further, so that a later upload of the longer file can use most of it.
    pub fn with_growing_end(mut self) -> Result<Self, TierError> {
        let Some((last, earlier)) = self.contents.split_last() else { return Ok(self) };
        let begins_within_batch = earlier.last().is_some_and(|content| u64::from(content.bytes) == CHUNK_BYTES_MAX);
        if begins_within_batch {
            return Ok(self);
        }

        let split = || -> Result<_, SplitError> {
            let mut bytes = vec![0; last.bytes as usize];
            let at = earlier.iter().map(|content| u64::from(content.bytes)).sum();
            File::open(&self.path)?.read_exact_at(&mut bytes, at)?;
            split_growing_end(&bytes, is_segment(&self.path))
        };
        let pieces = split().map_err(|cause| TierError::Split { path: self.path.clone(), cause })?;
        self.contents.pop();
        self.contents.extend(pieces);
        Ok(self)
    }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "seg")
}

impl Uploader {
    pub fn open(bucket: Bucket, node: u32, shard_dir: &Path, incoming_dir: PathBuf) -> Result<Self, TierError> {
        Ok(Self {
            is_owner: Arc::default(),
            has_other_history: Arc::default(),
            damaged: HashSet::new(),
            bucket,
            node,
            shard_dir: shard_dir.to_owned(),
            incoming_dir,
            ownership: Ownership::read(shard_dir)?,
            list: ReferenceList::default(),
            published: None,
        })
    }

    /// Publishes the reference list if it has changed. Returns the listing from before. Fails if this directory must not
    /// write to the bucket.
    pub fn publish(&mut self, mut wanted: BTreeSet<Chunk>) -> Result<Listing, TierError> {
        let listing = Listing::read(&self.bucket)?;
        for path in chunk_lists(&self.incoming_dir)? {
            match if_exists(read_list(&path)) {
                // A snapshot that is arriving has not finished writing this list.
                Err(error) if error.kind() == ErrorKind::InvalidData => {}
                chunks => wanted.extend(chunks?.into_iter().flatten()),
            }
        }
        let list = ReferenceList { held: self.local_chunks()?, wanted: wanted.into_iter().collect() };
        let current = listing.current().get(&self.node).copied();
        // The check fails if this directory must not write. `Ok(true)` means that it takes over from another copy.
        let checked = self.ownership.check(current, listing.lists.is_empty() && list != ReferenceList::default());
        self.has_other_history.fetch_or(matches!(checked, Ok(true)), Ordering::AcqRel);
        self.is_owner.store(checked.is_ok(), Ordering::Release);
        checked?;
        if current.is_none() || current != self.published || list != self.list {
            self.published = None;
            let id = self.ownership.next_list(self.node)?;
            id.write(&self.bucket, &list)?;
            self.list = list;
            self.published = Some(id);
            self.bucket.delete(listing.lists.iter().filter(|old| old.node == self.node).map(ListId::name))?;
        }
        self.ownership.confirm()?;
        Ok(listing)
    }

    /// The chunks that the last published list holds, sorted.
    pub fn held(&self) -> &[Chunk] {
        &self.list.held
    }

    /// Prepares to store `files`, and to use the objects of the restore point `previous`. The lists of removed members
    /// protect nothing, so they are ignored.
    pub fn begin(
        &mut self,
        files: &[SplitFile],
        previous: Option<&(PointId, RestorePoint)>,
        is_removed: &dyn Fn(u32) -> bool,
    ) -> Result<Upload<'_>, TierError> {
        let needed: HashSet<&Content> = files.iter().flat_map(|file| &file.contents).collect();
        let wanted = self.held_by_others(is_removed, |chunk| needed.contains(&chunk.content))?;
        let mut of_point = BTreeSet::new();
        if let Some((_, point)) = previous {
            let of_files = point.files.iter().flatten().filter(|chunk| needed.contains(&chunk.content));
            of_point.extend(of_files.chain(point.pages()));
        }

        self.publish(&wanted | &of_point)?;
        // This is the second check. Only the chunks that are still referred to after the publication may be shared.
        let mut shared = match wanted.is_empty() {
            true => wanted,
            false => self.held_by_others(is_removed, |chunk| wanted.contains(chunk))?,
        };
        if let Some((id, _)) = previous
            && Listing::read(&self.bucket)?.points.contains(id)
        {
            shared.append(&mut of_point);
        }

        let usable = self.list.held.iter().chain(&shared).filter(|chunk| !self.damaged.contains(chunk));
        let existing = usable.map(|chunk| (chunk.content, *chunk)).collect();
        self.published = None;
        Ok(Upload { uploader: self, existing })
    }

    /// The relevant chunks that the current lists of the other members hold.
    fn held_by_others(
        &self,
        is_removed: &dyn Fn(u32) -> bool,
        is_relevant: impl Fn(&Chunk) -> bool,
    ) -> Result<BTreeSet<Chunk>, BucketError> {
        let mut held = BTreeSet::new();
        for _ in 0..LIST_ATTEMPTS_MAX {
            let mut is_complete = true;
            let lists = Listing::read(&self.bucket)?.current().into_values();
            for id in lists.filter(|id| id.node != self.node && !is_removed(id.node)) {
                match id.read(&self.bucket) {
                    Ok(list) => held.extend(list.held.into_iter().filter(&is_relevant)),
                    Err(error @ BucketError::Unavailable { .. }) => return Err(error),
                    Err(_) => is_complete = false,
                }
            }
            if is_complete {
                break;
            }
        }
        Ok(held)
    }

    /// The chunks to which the local chunk lists refer.
    fn local_chunks(&self) -> Result<Vec<Chunk>, TierError> {
        let mut chunks = read_list(&self.shard_dir.join(POINT_FILE)).unwrap_or_default();
        // The partitions are read before the pins of backups. A list is linked into a pin before it is removed from its
        // partition, so this order cannot miss one.
        for dir in [PARTITIONS_DIR, PINS_DIR] {
            for path in chunk_lists(&self.shard_dir.join(dir))? {
                let list = if_exists(read_list(&path)).map(Option::unwrap_or_default);
                let is_damaged = match &list {
                    Ok(list) => list.iter().any(|chunk| self.damaged.contains(chunk)),
                    Err(error) => error.kind() == ErrorKind::InvalidData,
                };
                let file = path.with_extension("");
                if is_damaged && file.exists() {
                    tracing::warn!(file = %file.display(), "the copy in the bucket is damaged; uploading the file again");
                    if_exists(fs::remove_file(&path).and_then(|()| sync_parent(&path)))?;
                } else {
                    chunks.extend(list.map_err(|cause| TierError::ChunkList { file, cause })?);
                }
            }
        }
        chunks.sort_unstable();
        chunks.dedup();
        Ok(chunks)
    }
}

impl Upload<'_> {
    /// Returns the chunks of the file; `None` if it was removed.
    pub fn file(&self, split: &SplitFile) -> Result<Option<Vec<Chunk>>, TierError> {
        let Some(file) = if_exists(File::open(&split.path))? else { return Ok(None) };
        let chunks: Vec<Chunk> = split.contents.iter().map(|content| self.chunk_of(*content)).collect();
        let mut new = positioned(&chunks);
        new.retain(|(_, chunk)| !self.existing.contains_key(&chunk.content));
        in_parallel(&new, |(at, chunk)| {
            let mut bytes = vec![0; chunk.bytes() as usize];
            file.read_exact_at(&mut bytes, *at)?;
            if Content::of(&bytes) != chunk.content {
                return Err(TierError::ChangedFile { path: split.path.clone(), at: *at });
            }

            Ok(self.uploader.bucket.put(&chunk.name(), bytes.into())?)
        })?;
        Ok(Some(chunks))
    }

    pub fn bytes(&self, bytes: Bytes) -> Result<Chunk, BucketError> {
        let chunk = self.chunk_of(Content::of(&bytes));
        if !self.existing.contains_key(&chunk.content) {
            self.uploader.bucket.put(&chunk.name(), bytes)?;
        }
        Ok(chunk)
    }

    /// An object with the content of `chunk`, if this upload may refer to one.
    pub fn existing(&self, chunk: &Chunk) -> Option<Chunk> {
        self.existing.get(&chunk.content).copied()
    }

    fn chunk_of(&self, content: Content) -> Chunk {
        let new = Chunk { content, node: self.uploader.node, sequence: self.uploader.ownership.sequence };
        self.existing.get(&content).copied().unwrap_or(new)
    }
}
