//! The receiver's side of a snapshot or a backup, which copies a checkpoint from a running server. It fetches the index
//! store, derives the list of segment files from it, and then fetches the parts of those files that it does not have.
//!
//! Local bytes are used only if the sender reports the same hash for them. Equal names prove nothing, because members
//! roll and rewrite their segments independently.
//!
//! The *index store* is the key-value store with all state other than records. The sender has *pinned* the checkpoint,
//! so that it stays readable. A segment that has moved to the bucket leaves a *chunk list* on the disk, which names the
//! objects with its bytes. The *old state* is the shard directory that a snapshot replaces.
//!
//! A *checkpoint* is a shard's state on disk as of one entry. `Partitions` is its list of segment files with their
//! lengths, and requests name a file by its `number` in that list. The *growing* files are those of each partition's
//! last segment, which are always copied. `pages` (in another file) receives the index store in lists of entries. `ask`
//! sends one request, and `unseal` checks the version and the checksum of its answer.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::{fs, thread};

use bytes::Bytes;
use daybook_kv::pages::Entry;
use daybook_kv::{Space, Store};
use daybook_segment::{PartitionStore, SegmentEnds};
use daybook_types::PartitionId;
use daybook_types::codec::DecodeError;
use daybook_world::{RealDisk, Verb};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use crate::snapshot::error::{SnapshotError, cannot};
use crate::snapshot::file::{OpenFile, Partitions, chunks, create_parent, list, remove};
use crate::snapshot::message::{CHUNK_BYTES, HASH_BYTES_MAX, PinId, Request, index_entries, to_ops, unseal};
use crate::snapshot::old_state::{Meta, OldState, WantedFile, file_bytes};

/// The index store's directory in a shard.
pub(crate) const INDEX_DIR: &str = "index";
/// Bytes between fsyncs, so that neither a log on the same disk nor the next request waits for a whole file.
const SYNC_BYTES: u64 = 16 * CHUNK_BYTES;
/// The transfer continues during an fsync, until this many chunks wait.
const UNWRITTEN_CHUNKS_MAX: usize = 16;
/// A new index store has each entry in its journal and in a table.
const INDEX_COPIES: u64 = 2;

/// Carries a request to [`crate::snapshot::Pins::answer`], without retries. An error ends the transfer.
pub type Exchange<'a> = &'a mut dyn FnMut(Bytes) -> Result<Bytes, String>;

/// Keeps the bucket from deleting the chunks of all chunk lists in the new directory.
pub type HoldChunks<'a> = &'a dyn Fn() -> Result<(), String>;

/// The size of a completed transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transferred {
    /// Segment files and their indexes.
    pub files: u64,
    /// Includes the index store.
    pub bytes_received: u64,
    pub bytes_reused: u64,
    /// The files of which only the chunk list was copied.
    pub bytes_in_bucket: u64,
}

/// Builds `index/` and `partitions/` in `to` from a pinned checkpoint, and releases the pin. Everything is durable on
/// return. Matching bytes are reused from an earlier attempt in `to`, and from `old`, whose equal files become hard links.
/// After an error `to` is incomplete; call again with a new pin. After success, install `to` before `old` is opened again.
///
/// With `hold`, files that the sender has only in the bucket stay there, and only their chunk lists are copied.
pub fn pull<'a>(
    pin: PinId,
    exchange: Exchange<'a>,
    to: &Path,
    old: Option<&'a OldState<'a>>,
    kv: daybook_kv::Options,
    hold: Option<HoldChunks<'_>>,
) -> Result<Transferred, SnapshotError> {
    let mut receiver = Receiver::new(pin, exchange);
    receiver.shares_bucket = hold.is_some();
    receiver.old = old;

    let (partitions, missing_index) = receiver.store_index(&to.join(INDEX_DIR), kv)?;
    if let Some(old) = old {
        receiver.prepare(old, &partitions, to, missing_index)?;
    }
    receiver.files(&partitions, to, old.map(|old| old.dir), Reuse::Copy)?;

    if let Some(hold) = hold.filter(|_| receiver.transferred.bytes_in_bucket > 0) {
        hold().map_err(|cause| SnapshotError::Exchange { cause })?;
        // This fails if the pin has expired, in which case nothing may have kept the chunks meanwhile.
        receiver.ask(&Request::ChunkList { file: 0 })?;
    }
    Ok(receiver.transferred)
}

/// How a local file becomes part of the new directory, unless it is linked as part of an [`OldState`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reuse {
    Copy,
    /// By a hard link where possible. The file can be extended, so it must have no other writer.
    Link,
}

/// Releases its pin on drop.
pub(crate) struct Receiver<'a> {
    pin: PinId,
    /// The number of pages that were requested from `pin`.
    pub next_page: u64,
    exchange: Exchange<'a>,
    shares_bucket: bool,
    old: Option<&'a OldState<'a>>,
    /// How much of each old file equals the sender's, if the file is to be linked. By its path below the shard's directory.
    linkable: HashMap<PathBuf, u64>,
    pub transferred: Transferred,
}

impl<'a> Receiver<'a> {
    pub fn new(pin: PinId, exchange: Exchange<'a>) -> Self {
        Self {
            pin,
            next_page: 0,
            exchange,
            shares_bucket: false,
            old: None,
            linkable: HashMap::new(),
            transferred: Transferred::default(),
        }
    }

    /// Sends the requests of `work` to the pin of a data shard, which ends with this receiver's own.
    pub fn with_pin<T>(&mut self, pin: PinId, work: impl FnOnce(&mut Self) -> T) -> T {
        let own = std::mem::replace(&mut self.pin, pin);
        let own_page = std::mem::take(&mut self.next_page);
        let result = work(self);
        self.pin = own;
        self.next_page = own_page;
        result
    }

    /// Receives the index store into `dir`. If the disk has no room for it, only reads it, and also returns its size.
    fn store_index(&mut self, dir: &Path, kv: daybook_kv::Options) -> Result<(Partitions, u64), SnapshotError> {
        remove(dir)?;
        create_parent(dir)?;
        let old = self.old;
        let fits = |bytes: u64| old.is_none_or(|old| old.fits_index(bytes));
        let mut store = if fits(0) { Some(Store::open(dir, kv)?) } else { None };

        let mut meta = Meta::new();
        let mut bytes: u64 = 0;
        let mut partitions = Partitions::default();
        // `false` selects the index store instead of the views. No earlier copy is offered, so all entries are sent.
        self.pages(false, std::iter::empty(), |entries| {
            let page_bytes = INDEX_COPIES * entries.iter().map(Entry::bytes).sum::<usize>() as u64;
            let entries = index_entries(entries)?;
            entries.iter().try_for_each(|entry| partitions.add(entry))?;
            let single_values = entries.iter().filter(|entry| entry.0 == Space::Meta);
            meta.extend(single_values.map(|(_, key, value)| (key.clone(), value.clone())));

            bytes += page_bytes;
            if !fits(page_bytes) && store.take().is_some() {
                remove(dir)?;
            }
            if let Some(store) = &store {
                store.commit(to_ops(entries))?;
            }
            Ok(())
        })?;

        old.map_or(Ok(()), |old| (old.check)(&meta)).map_err(|cause| SnapshotError::Exchange { cause })?;
        Ok((partitions, if store.is_some() { 0 } else { bytes.max(1) }))
    }

    /// Finds the old files that can be linked, and makes sure that the others fit. `missing_index` is the size of the
    /// index store if it could not be stored, and otherwise 0.
    fn prepare(
        &mut self,
        old: &OldState<'_>,
        partitions: &Partitions,
        to: &Path,
        missing_index: u64,
    ) -> Result<(), SnapshotError> {
        remove_unusable(partitions, to)?;
        let growing = partitions.growing_files();
        let mut files = Vec::new();
        for (number, (path, bytes)) in (0..).zip(partitions.files()) {
            let may_be_in_bucket = self.shares_bucket && !growing.contains(&path);
            if !may_be_in_bucket || unseal(self.ask(&Request::ChunkList { file: number })?)?.rest().is_empty() {
                let old_bytes = file_bytes(&old.dir.join(&path)).min(bytes);
                files.push(WantedFile { number, path, bytes, old_bytes });
            }
        }

        // The lengths give a lower bound. It spares both members from reading all files for a snapshot that cannot fit.
        old.require_fit(&files, to, missing_index)?;
        for file in files.iter_mut().filter(|file| file.old_bytes > 0) {
            let equal = match OpenFile::read_only(&old.dir.join(&file.path)) {
                Ok(local) => self.compare(file.number, file.old_bytes, &local, &mut Xxh3Default::new(), None)?,
                Err(_) => 0,
            };
            if equal < file.old_bytes {
                file.old_bytes = 0;
            }
        }
        old.require_fit(&files, to, missing_index)?;

        (old.on_fit)();
        if !old.is_open {
            old.make_room(&files, to, missing_index)?;
        }
        if missing_index > 0 {
            let cause = "there is room for the index store only now, so it must be sent again".to_owned();
            return Err(SnapshotError::Exchange { cause });
        }
        self.linkable = old.linkable(&files);
        Ok(())
    }

    /// Makes `to` contain exactly the files of `partitions`. Returns the hashes of those that it copied.
    pub fn files(
        &mut self,
        partitions: &Partitions,
        to: &Path,
        local: Option<&Path>,
        reuse: Reuse,
    ) -> Result<Vec<u128>, SnapshotError> {
        remove_unusable(partitions, to)?;

        let mut hashes = Vec::new();
        let growing = partitions.growing_files();
        let copies = PartitionStore::open(Arc::new(RealDisk::open(to)?), Path::new(""))?;
        let mut numbers = 0..;
        for (id, segment) in partitions.0.iter().flat_map(|(id, ends)| ends.segments.iter().map(|ends| (*id, *ends))) {
            let first = numbers.start;
            for ((path, bytes), number) in segment.files(id).zip(&mut numbers) {
                if self.shares_bucket && !growing.contains(&path) && self.chunk_list(number, &to.join(&path))? {
                    self.transferred.bytes_in_bucket += bytes;
                    continue;
                }

                let local = local.and_then(|dir| OpenFile::read_only(&dir.join(&path)).ok());
                match (self.linkable.remove(&path), local) {
                    (Some(equal), Some(local)) => self.link(number, equal..bytes, &local, &to.join(&path))?,
                    (_, local) => hashes.push(self.file(number, bytes, &to.join(&path), local, reuse)?),
                }
                self.transferred.files += 1;
            }

            // If the sender does not get the report, its scrub finds the damage.
            verify_copy(&copies, to, id, segment).inspect_err(|_| drop(self.ask(&Request::Damaged { file: first })))?;
        }

        partitions.sync_names(to)?;
        Ok(hashes)
    }

    /// Returns whether the sender has the file only in the bucket.
    fn chunk_list(&mut self, number: u64, path: &Path) -> Result<bool, SnapshotError> {
        let list = unseal(self.ask(&Request::ChunkList { file: number })?)?.rest();
        if !list.is_empty() {
            unseal(list.clone()).inspect_err(|_| drop(self.ask(&Request::Damaged { file: number })))?;
            remove(path)?;
            let file = OpenFile::writable(&daybook_segment::chunk_list_path(path), 0)?;
            file.write(&list, 0)?;
            file.sync()?;
        }
        Ok(!list.is_empty())
    }

    /// Completes the file at `path` to `bytes`, and returns its hash. It starts from what an earlier attempt has left
    /// there, or else from the matching start of `local`.
    fn file(
        &mut self,
        number: u64,
        bytes: u64,
        path: &Path,
        local: Option<OpenFile>,
        reuse: Reuse,
    ) -> Result<u128, SnapshotError> {
        let mut hash = Xxh3Default::new();
        let reused = match (OpenFile::read_only(path).ok(), local) {
            (Some(earlier), _) => self.compare(number, bytes, &earlier, &mut hash, None)?,
            (None, Some(local)) if reuse == Reuse::Link => {
                let equal = self.compare(number, bytes, &local, &mut hash, None)?;
                create_parent(path)?;
                // If only a part of the local file matches, it must be copied. Truncating a link would damage the
                // previous backup.
                if equal < local.bytes()? || fs::hard_link(&local.path, path).is_err() {
                    local.hash(0..equal, Some(&OpenFile::writable(path, 0)?))?;
                }
                equal
            }
            (None, Some(local)) => {
                self.compare(number, bytes, &local, &mut hash, Some(&OpenFile::writable(path, 0)?))?
            }
            (None, None) => 0,
        };
        self.receive(number, reused..bytes, &OpenFile::writable(path, reused)?, &mut hash)?;
        Ok(hash.digest128())
    }

    /// Links `local`, which equals the sender's file up to the `missing` range, and appends that range.
    fn link(&mut self, number: u64, missing: Range<u64>, local: &OpenFile, path: &Path) -> Result<(), SnapshotError> {
        remove(path)?;
        create_parent(path)?;
        fs::hard_link(&local.path, path).map_err(cannot(Verb::Create, path))?;

        if missing.is_empty() {
            // The file can be longer. The open after the installation cuts it.
            self.transferred.bytes_reused += missing.end;
            return Ok(local.sync()?);
        }
        assert_eq!(local.bytes()?, missing.start, "a linked file is only extended");
        self.receive(number, missing.clone(), &OpenFile::writable(path, missing.start)?, &mut Xxh3Default::new())
    }

    /// Appends the `missing` range to `file` durably, and adds it to `hash`.
    fn receive(
        &mut self,
        number: u64,
        missing: Range<u64>,
        file: &OpenFile,
        hash: &mut Xxh3Default,
    ) -> Result<(), SnapshotError> {
        let Range { start: reused, end: bytes } = missing;
        thread::scope(|scope| {
            let (sender, received) = mpsc::sync_channel(UNWRITTEN_CHUNKS_MAX);
            let writer = thread::Builder::new().spawn_scoped(scope, || write_chunks(file, reused, received));
            let writer = writer.map_err(cannot(Verb::Write, &file.path))?;
            for range in chunks(reused..bytes, CHUNK_BYTES) {
                self.old.map_or(Ok(()), |old| old.require_room(bytes - range.start))?;
                let chunk = unseal(self.ask(&Request::Read { file: number, range: range.clone() })?)?.rest();
                if chunk.len() as u64 != range.end - range.start {
                    return Err(DecodeError::Malformed.into());
                }
                hash.update(&chunk);
                if sender.send(chunk).is_err() {
                    break;
                }
            }
            drop(sender);
            writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        self.transferred.bytes_reused += reused;
        self.transferred.bytes_received += bytes - reused;
        Ok(())
    }

    /// Returns the length of a prefix of `local` that equals the sender's file. Adds that prefix to `hash` and `copy`.
    fn compare(
        &mut self,
        number: u64,
        bytes: u64,
        local: &OpenFile,
        hash: &mut Xxh3Default,
        copy: Option<&OpenFile>,
    ) -> Result<u64, SnapshotError> {
        let mut equal = 0;
        for range in chunks(0..bytes.min(local.bytes()?), HASH_BYTES_MAX) {
            let Ok(chunk) = local.read(range.clone()) else { break };
            let expected = unseal(self.ask(&Request::Hash { file: number, range: range.clone() })?)?.rest();
            if expected[..] != xxh3_128(&chunk).to_be_bytes() {
                break;
            }
            hash.update(&chunk);
            copy.map_or(Ok(()), |copy| copy.write(&chunk, range.start).and_then(|()| copy.sync()))?;
            equal = range.end;
        }
        Ok(equal)
    }

    pub fn ask(&mut self, request: &Request) -> Result<Bytes, SnapshotError> {
        (self.exchange)(request.encode(self.pin)).map_err(|cause| SnapshotError::Exchange { cause })
    }
}

/// Removes the files of an earlier attempt in `to` that cannot be continued.
fn remove_unusable(partitions: &Partitions, to: &Path) -> Result<(), SnapshotError> {
    let root = to.join(daybook_segment::PARTITIONS_DIR);
    fs::create_dir_all(&root).map_err(cannot(Verb::CreateDir, &root))?;

    let wanted: HashSet<PathBuf> = partitions.files().iter().map(|(path, _)| to.join(path)).collect();
    for dir in list(&root)? {
        for path in list(&dir)? {
            // A linked file also belongs to the previous backup or to the old state, so it must not be truncated.
            if !wanted.contains(&path) || path.metadata().is_ok_and(|file| file.nlink() > 1) {
                remove(&path)?;
            }
        }
    }
    Ok(())
}

/// Checks the batches themselves: the hashes of a transfer do not detect damage on the sender's disk.
fn verify_copy(
    copies: &PartitionStore,
    dir: &Path,
    id: PartitionId,
    segment: SegmentEnds,
) -> Result<(), SnapshotError> {
    let local = match copies.paths(id, &segment).map(|path| dir.join(path).exists()) {
        [true, true] => segment,
        [true, false] => SegmentEnds { index_bytes: 0, ..segment },
        [false, _] => return Ok(()),
    };
    copies.verify_segment(id, local).map_err(|error| SnapshotError::Records { cause: error.to_string() })
}

/// Writes the chunks durably, beginning at byte `from`.
fn write_chunks(file: &OpenFile, from: u64, received: mpsc::Receiver<Bytes>) -> Result<(), SnapshotError> {
    let mut written = 0;
    for chunk in received {
        file.write(&chunk, from + written)?;
        written += chunk.len() as u64;
        if written.is_multiple_of(SYNC_BYTES) {
            file.sync()?;
        }
    }
    Ok(file.sync()?)
}

impl Drop for Receiver<'_> {
    fn drop(&mut self) {
        // If this fails, the pin expires.
        let _ = self.ask(&Request::Release);
    }
}
