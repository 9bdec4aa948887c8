//! Updates, verifies and restores the directory that `daybook backup` writes. It has one complete checkpoint of a
//! server, and possibly an incomplete newer one.
//!
//! An update builds `checkpoint.incoming/`, verifies it and renames it. The previous checkpoint is valid until then: the two share
//! files by hard links, and a shared file is only extended. Of the index store and the views, only the entries that the
//! previous checkpoint lacks are transferred, but their files are written whole, so they keep no erased data. Verifying and restoring never write to the directory.
//!
//! Each data shard has a subdirectory of the same form, with its log in place of the views.
//!
//! The *index store* is the key-value store with all state other than records. It is saved as *pages*, which are lists
//! of its entries. The server *pins* a checkpoint to keep it readable during the transfer. A *data shard* is a further
//! log with the records of some partitions.
//!
//! A *checkpoint* is a shard's state on disk as of one entry: its index store and the segment files that this lists. A
//! `Receiver` (`pull.rs`) fetches both from the server. The *attachment* is one further file: the state of the
//! materialized views, or for a data shard its log after the checkpoint. The *manifest* has the hashes of all files.
//! `seal` adds a format version and a checksum to some bytes, and `unseal` checks them.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use daybook_kv::Store;
use daybook_kv::pages::{decode_page, encode_page};
use daybook_types::codec::{Codec, DecodeError};
use daybook_types::{Lsn, ShardId, TimestampMs};
use daybook_world::Verb;

use crate::snapshot::error::{SnapshotError, cannot};
use crate::snapshot::file::{OpenFile, Partitions, create_parent, list, remove};
use crate::snapshot::message::{IndexEntry, PinId, Request, index_entries, seal, to_ops, unseal};
use crate::snapshot::page_file::{PageFile, read_pages};
use crate::snapshot::pull::{Exchange, INDEX_DIR, Receiver, Reuse, Transferred};

const INCOMING_DIR: &str = "checkpoint.incoming";
const COMPLETE_PREFIX: &str = "checkpoint-";
const MANIFEST_FILE: &str = "manifest";
const INDEX_FILE: &str = "index.pages";
const VIEWS_FILE: &str = "views.pages";
const LOG_FILE: &str = "log.pages";
const SHARD_PREFIX: &str = "shard-";
const LOCK_FILE: &str = "backup.lock";
/// As for a data directory: other users have no access.
const DIRECTORY_MODE: u32 = 0o750;

/// Where and when a backup was taken.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct Origin {
    pub cluster_id: String,
    /// The backup contains at least the entries up to this one.
    pub lsn: Lsn,
    pub time: TimestampMs,
}

/// What the sender has pinned.
#[derive(Clone, Debug)]
pub struct BackupPins {
    pub main: PinId,
    /// The sender has called [`crate::snapshot::Pins::attach_views`].
    pub has_views: bool,
    /// The pins of the data shards, from [`crate::snapshot::Pins::attach_data_shard`].
    pub data_shards: Vec<(ShardId, PinId)>,
    /// The data shards that the sender cannot read.
    pub omitted_shards: Vec<ShardId>,
}

/// The complete checkpoint of a backup directory. It cannot be updated while this value exists.
#[derive(Debug)]
pub struct Backup {
    dir: PathBuf,
    manifest: Manifest,
    /// The file of views, or that of a data shard's log.
    attachment: &'static str,
    _lock: Option<File>,
}

#[derive(Debug, Codec)]
struct Manifest {
    origin: Origin,
    index_hash: u128,
    data_shards: Vec<ShardId>,
    /// The hash of each partition file, and then of the attachment if there is one.
    hashes: Vec<u128>,
}

impl Backup {
    /// Replaces the backup in `dir` with the pinned checkpoint, and releases the pin. Refuses a directory with other
    /// files, with a backup of another cluster, with a later backup, or with an omitted shard. After an error the previous
    /// backup is intact.
    pub fn update(
        dir: &Path,
        origin: &Origin,
        pins: &BackupPins,
        exchange: Exchange<'_>,
    ) -> Result<Transferred, SnapshotError> {
        let mut receiver = Receiver::new(pins.main, exchange);
        let _lock = lock_for_update(dir)?;
        let earlier = complete_checkpoints(dir)?;
        let previous = earlier.last().map(|(_, path)| path.as_path());
        if let Some(previous) = previous {
            Manifest::read(previous)?.check_successor(origin, pins, dir)?;
        }

        // Keep the directories in which an interrupted update has left segment files, so that those need not be sent
        // again.
        let incoming = dir.join(INCOMING_DIR);
        let mut kept: Vec<_> = pins.data_shards.iter().map(|(shard, _)| shard_dir(&incoming, *shard)).collect();
        kept.push(incoming.join(daybook_segment::PARTITIONS_DIR));
        list(&incoming)?.iter().filter(|path| !kept.contains(path)).try_for_each(|path| remove(path))?;

        // The logs come first, because their shards keep only a limited amount.
        let mut logs = Vec::new();
        for (shard, pin) in &pins.data_shards {
            let path = shard_dir(&incoming, *shard).join(LOG_FILE);
            logs.push(receiver.with_pin(*pin, |receiver| receive_log(receiver, &path))?);
        }

        let views = pins.has_views.then(|| receive_entries(&mut receiver, VIEWS_FILE, &incoming, previous));
        let manifest = Manifest::receive(&mut receiver, origin, &incoming, previous, views.transpose()?)?;
        for ((shard, pin), log) in pins.data_shards.iter().zip(logs) {
            let to = shard_dir(&incoming, *shard);
            let previous = previous.map(|dir| shard_dir(dir, *shard));
            receiver
                .with_pin(*pin, |receiver| Manifest::receive(receiver, origin, &to, previous.as_deref(), Some(log)))?
                .write(&to)?;
        }

        // Dropping the receiver releases the pin, which is no longer needed.
        let transferred = receiver.transferred;
        drop(receiver);
        Manifest { data_shards: pins.data_shards.iter().map(|(shard, _)| *shard).collect(), ..manifest }
            .write(&incoming)?;

        let number = earlier.last().map_or(1, |(number, _)| number.saturating_add(1));
        fs::rename(&incoming, dir.join(format!("{COMPLETE_PREFIX}{number}")))
            .map_err(cannot(Verb::Rename, &incoming))?;
        OpenFile::read_only(dir)?.sync()?;
        earlier.iter().try_for_each(|(_, path)| remove(path))?;
        Ok(transferred)
    }

    /// Opens the latest complete backup in `dir`. Fails with `NoBackup` if there is none, and with `InUse` while the
    /// directory is locked for an update.
    pub fn open(dir: &Path) -> Result<Self, SnapshotError> {
        let lock = File::open(dir.join(LOCK_FILE)).ok();
        if lock.as_ref().is_some_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock))) {
            return Err(SnapshotError::InUse { dir: dir.to_owned() });
        }
        let (_, dir) = complete_checkpoints(dir)?.pop().ok_or(SnapshotError::NoBackup { dir: dir.to_owned() })?;
        Ok(Self { manifest: Manifest::read(&dir)?, dir, attachment: VIEWS_FILE, _lock: lock })
    }

    /// The parts of the data shards. They can be read while this value exists.
    pub fn data_shards(&self) -> Result<Vec<(ShardId, Self)>, SnapshotError> {
        let open = |shard: &ShardId| {
            let dir = shard_dir(&self.dir, *shard);
            Ok((*shard, Self { manifest: Manifest::read(&dir)?, dir, attachment: LOG_FILE, _lock: None }))
        };
        self.manifest.data_shards.iter().map(open).collect()
    }

    pub fn origin(&self) -> &Origin {
        &self.manifest.origin
    }

    /// Compares every byte with its checksum. `progress` receives the size of each partition file.
    pub fn verify(&self, progress: &mut dyn FnMut(u64)) -> Result<(), SnapshotError> {
        self.read_files(&self.manifest.read_index(&self.dir, |_| Ok(()))?, None, progress)?;
        self.data_shards()?.iter().try_for_each(|(_, part)| part.verify(progress))
    }

    /// Builds a shard directory without a WAL in the empty directory `to`, with the checks of [`Self::verify`].
    /// Returns its open index store. Everything is durable on return.
    pub fn restore(&self, to: &Path, progress: &mut dyn FnMut(u64)) -> Result<Store, SnapshotError> {
        let index = to.join(INDEX_DIR);
        create_parent(&index)?;
        let store = Store::open(&index, daybook_kv::Options::default())?;
        let partitions = self.manifest.read_index(&self.dir, |entries| Ok(store.commit(to_ops(entries))?))?;
        self.read_files(&partitions, Some(to), progress)?;
        partitions.sync_names(to)?;
        Ok(store)
    }

    /// The pages of views if the backup has any, or those of a data shard's log. [`Self::restore`] checks them.
    pub fn attached_pages(&self) -> Result<impl Iterator<Item = Result<Bytes, SnapshotError>>, SnapshotError> {
        Ok(read_pages(&self.dir.join(self.attachment))?.map(|page| Ok(page?)))
    }

    fn read_files(
        &self,
        partitions: &Partitions,
        copy_to: Option<&Path>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), SnapshotError> {
        let files = partitions.files();
        // A hash after those of the partition files belongs to the attachment.
        if let Some(hash) = self.manifest.hashes.get(files.len()) {
            let file = OpenFile::read_only(&self.dir.join(self.attachment))?;
            if file.hash(0..file.bytes()?, None)? != *hash {
                return Err(SnapshotError::Damaged { file: file.path });
            }
        }
        for (number, (path, bytes)) in files.into_iter().enumerate() {
            let file = OpenFile::read_only(&self.dir.join(&path))?;
            let copy = copy_to.map(|dir| OpenFile::writable(&dir.join(&path), 0)).transpose()?;
            if file.bytes()? < bytes || Some(&file.hash(0..bytes, copy.as_ref())?) != self.manifest.hashes.get(number) {
                return Err(SnapshotError::Damaged { file: file.path });
            }
            copy.map_or(Ok(()), |copy| copy.sync())?;
            progress(bytes);
        }
        Ok(())
    }
}

impl Manifest {
    /// A scheduled backup must not replace good data with that of a server that has lost its own.
    fn check_successor(self, next: &Origin, pins: &BackupPins, dir: &Path) -> Result<(), SnapshotError> {
        let Origin { cluster_id, lsn, .. } = self.origin;
        let dir = dir.to_owned();
        if cluster_id != next.cluster_id {
            return Err(SnapshotError::OtherCluster { dir, found: cluster_id, expected: next.cluster_id.clone() });
        }
        if lsn > next.lsn {
            return Err(SnapshotError::Newer { dir, found: lsn.0, offered: next.lsn.0 });
        }
        match self.data_shards.into_iter().find(|shard| pins.omitted_shards.contains(shard)) {
            Some(shard) => Err(SnapshotError::OmittedShard { dir, shard: shard.0 }),
            None => Ok(()),
        }
    }

    /// Copies the index store and the partitions of one shard. `attachment` is the hash of that file.
    fn receive(
        receiver: &mut Receiver<'_>,
        origin: &Origin,
        to: &Path,
        previous: Option<&Path>,
        attachment: Option<u128>,
    ) -> Result<Self, SnapshotError> {
        let index_hash = receive_entries(receiver, INDEX_FILE, to, previous)?;
        let mut manifest = Self { origin: origin.clone(), index_hash, data_shards: Vec::new(), hashes: Vec::new() };
        let partitions = manifest.read_index(to, |_| Ok(()))?;

        manifest.hashes = receiver.files(&partitions, to, previous, Reuse::Link)?;
        manifest.hashes.extend(attachment);
        Ok(manifest)
    }

    /// Writes the manifest, and reads it back to check it.
    fn write(&self, dir: &Path) -> Result<(), SnapshotError> {
        let file = OpenFile::writable(&dir.join(MANIFEST_FILE), 0)?;
        file.write(&seal(|out| out.put(self)), 0)?;
        file.sync()?;
        OpenFile::read_only(dir)?.sync()?;

        Self::read(dir).map(drop)
    }

    fn read(dir: &Path) -> Result<Self, SnapshotError> {
        let file = OpenFile::read_only(&dir.join(MANIFEST_FILE))?;
        let mut from = unseal(file.read(0..file.bytes()?)?.into()).map_err(|error| damaged(&file, error))?;
        Ok(from.get()?)
    }

    fn read_index(
        &self,
        dir: &Path,
        mut each: impl FnMut(Vec<IndexEntry>) -> Result<(), SnapshotError>,
    ) -> Result<Partitions, SnapshotError> {
        let file = OpenFile::read_only(&dir.join(INDEX_FILE))?;
        if file.hash(0..file.bytes()?, None)? != self.index_hash {
            return Err(SnapshotError::Damaged { file: file.path });
        }
        let mut partitions = Partitions::default();
        for page in read_pages(&file.path)? {
            let entries = decode_page(&page?).and_then(index_entries).map_err(|error| damaged(&file, error))?;
            entries.iter().try_for_each(|entry| partitions.add(entry))?;
            each(entries)?;
        }
        Ok(partitions)
    }
}

/// Writes the file `name` of the index store or of the views in `to`, and returns its hash.
fn receive_entries(
    receiver: &mut Receiver<'_>,
    name: &str,
    to: &Path,
    previous: Option<&Path>,
) -> Result<u128, SnapshotError> {
    // If the previous file is damaged, the entries from there on are transferred again.
    let earlier_pages = previous.and_then(|dir| read_pages(&dir.join(name)).ok()).into_iter().flatten();
    let earlier = earlier_pages.map_while(|page| decode_page(&page.ok()?).ok()).flatten();

    let received_before = receiver.transferred.bytes_received;
    let mut file = PageFile::create(&to.join(name))?;
    let mut page_bytes = 0;
    receiver.pages(name == VIEWS_FILE, earlier, |entries| {
        let page = encode_page(&entries);
        page_bytes += page.len() as u64;
        Ok(file.append(&page)?)
    })?;

    let received = receiver.transferred.bytes_received - received_before;
    receiver.transferred.bytes_reused += page_bytes.saturating_sub(received);
    Ok(file.finish()?)
}

/// Writes the log of a data shard to `path`, and returns the hash of that file.
fn receive_log(receiver: &mut Receiver<'_>, path: &Path) -> Result<u128, SnapshotError> {
    let mut file = PageFile::create(path)?;
    loop {
        let page = unseal(receiver.ask(&Request::Log)?)?.rest();
        if page.is_empty() {
            return Ok(file.finish()?);
        }
        receiver.transferred.bytes_received += page.len() as u64;
        file.append(&page)?;
    }
}

fn shard_dir(checkpoint: &Path, shard: ShardId) -> PathBuf {
    checkpoint.join(format!("{SHARD_PREFIX}{shard}"))
}

fn damaged(file: &OpenFile, error: DecodeError) -> SnapshotError {
    match error {
        DecodeError::Short | DecodeError::Malformed => SnapshotError::Damaged { file: file.path.clone() },
        other_version => other_version.into(),
    }
}

fn lock_for_update(dir: &Path) -> Result<File, SnapshotError> {
    create_parent(dir)?;
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(dir).map_err(cannot(Verb::CreateDir, dir))?;
    let path = dir.join(LOCK_FILE);
    if !path.exists() && list(dir)?.iter().any(|path| !path.ends_with("lost+found")) {
        return Err(SnapshotError::Foreign { dir: dir.to_owned() });
    }
    let lock = OpenFile::writable(&path, 0)?.file;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(SnapshotError::InUse { dir: dir.to_owned() }),
        Err(TryLockError::Error(error)) => Err(cannot(Verb::Open, &path)(error).into()),
    }
}

/// In ascending order. There are several only after an interrupted update.
fn complete_checkpoints(dir: &Path) -> Result<Vec<(u64, PathBuf)>, SnapshotError> {
    let number = |path: &Path| path.file_name()?.to_str()?.strip_prefix(COMPLETE_PREFIX)?.parse().ok();
    let mut found: Vec<(u64, _)> = list(dir)?.into_iter().filter_map(|path| Some((number(&path)?, path))).collect();
    found.sort();
    Ok(found)
}
