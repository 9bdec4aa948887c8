//! A backup directory: one complete checkpoint, and possibly an incomplete newer one.
//!
//! An update builds `checkpoint.incoming/`, verifies it and renames it. The previous checkpoint is valid until then: the two share
//! files by hard links, and a shared file is only extended. Verifying and restoring never write to the directory.
//!
//! Each data shard has a subdirectory of the same form, with its log in place of the views.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};
use daybook_kv::Store;
use daybook_types::codec::{Codec, DecodeError, Reader};
use daybook_types::{Lsn, ShardId, TimestampMs};
use daybook_world::Verb;

use crate::snapshot::error::{SnapshotError, cannot};
use crate::snapshot::file::{OpenFile, Partitions, create_parent, list, remove};
use crate::snapshot::message::{IndexEntry, PinId, decode_page, seal, to_ops, unseal};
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
    /// Those of [`crate::snapshot::Pins::attach_data_shard`].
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

#[derive(Debug)]
struct Manifest {
    origin: Origin,
    /// The length of each page in the index file.
    pages: Vec<u32>,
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

        let incoming = dir.join(INCOMING_DIR);
        let mut kept: Vec<_> = pins.data_shards.iter().map(|(shard, _)| shard_dir(&incoming, *shard)).collect();
        kept.push(incoming.join(daybook_segment::PARTITIONS_DIR));
        list(&incoming)?.iter().filter(|path| !kept.contains(path)).try_for_each(|path| remove(path))?;

        // The logs come first, because their shards keep only a limited amount.
        let mut logs = Vec::new();
        for (shard, pin) in &pins.data_shards {
            let file = OpenFile::writable(&shard_dir(&incoming, *shard).join(LOG_FILE), 0)?;
            logs.push(receiver.with_pin(*pin, |receiver| receiver.attachment(&file))?);
        }

        let views = pins.has_views.then(|| receiver.attachment(&OpenFile::writable(&incoming.join(VIEWS_FILE), 0)?));
        let manifest = Manifest::receive(&mut receiver, origin, &incoming, previous, views.transpose()?)?;
        for ((shard, pin), log) in pins.data_shards.iter().zip(logs) {
            let to = shard_dir(&incoming, *shard);
            let previous = previous.map(|dir| shard_dir(dir, *shard));
            receiver
                .with_pin(*pin, |receiver| Manifest::receive(receiver, origin, &to, previous.as_deref(), Some(log)))?
                .write(&to)?;
        }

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
        let path = self.dir.join(self.attachment);
        let file = path.exists().then(|| OpenFile::read_only(&path)).transpose()?;
        let mut at = 0;
        let end = file.as_ref().map_or(Ok(0), OpenFile::bytes)?;
        let mut next = move || -> Result<_, SnapshotError> {
            let Some(file) = file.as_ref().filter(|_| at < end) else { return Ok(None) };
            let start = at + 4;
            at = end.min(start + u64::from(Bytes::from(file.read(at..start)?).get_u32()));
            Ok(Some(Bytes::from(file.read(start..at)?)))
        };
        Ok(std::iter::from_fn(move || next().transpose()))
    }

    fn read_files(
        &self,
        partitions: &Partitions,
        copy_to: Option<&Path>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), SnapshotError> {
        let files = partitions.files();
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
        let index = OpenFile::writable(&to.join(INDEX_FILE), 0)?;
        let mut pages = Vec::new();
        let partitions = receiver.index(|page, _| {
            pages.push(page.len() as u32);
            Ok(index.write(page, index.bytes()?)?)
        })?;
        index.sync()?;

        let mut hashes = receiver.files(&partitions, to, previous, Reuse::Link)?;
        hashes.extend(attachment);
        Ok(Self { origin: origin.clone(), pages, data_shards: Vec::new(), hashes })
    }

    /// Also reads it back, with the index file.
    fn write(&self, dir: &Path) -> Result<(), SnapshotError> {
        let mut numbers = self.pages.clone();
        if !self.data_shards.is_empty() {
            // No page is empty, so a zero ends their lengths.
            numbers.push(0);
            numbers.extend(self.data_shards.iter().map(|shard| shard.0));
        }

        let bytes = seal(|out| {
            out.put(&self.origin);
            out.put(&numbers);
            self.hashes.iter().for_each(|hash| out.put(hash));
        });
        let file = OpenFile::writable(&dir.join(MANIFEST_FILE), 0)?;
        file.write(&bytes, 0)?;
        file.sync()?;
        OpenFile::read_only(dir)?.sync()?;

        Self::read(dir)?.read_index(dir, |_| Ok(())).map(drop)
    }

    fn read(dir: &Path) -> Result<Self, SnapshotError> {
        let file = OpenFile::read_only(&dir.join(MANIFEST_FILE))?;
        let mut from = unseal(file.read(0..file.bytes()?)?.into()).map_err(|error| damaged(&file, error))?;
        let origin = from.get()?;

        let mut numbers = from.get::<Vec<u32>>()?.into_iter();
        Ok(Self {
            origin,
            pages: numbers.by_ref().take_while(|bytes| *bytes > 0).collect(),
            data_shards: numbers.map(ShardId).collect(),
            hashes: from.list_to_end(Reader::get)?,
        })
    }

    fn read_index(
        &self,
        dir: &Path,
        mut each: impl FnMut(Vec<IndexEntry>) -> Result<(), SnapshotError>,
    ) -> Result<Partitions, SnapshotError> {
        let file = OpenFile::read_only(&dir.join(INDEX_FILE))?;
        if file.bytes()? != self.pages.iter().copied().map(u64::from).sum::<u64>() {
            return Err(SnapshotError::Damaged { file: file.path });
        }
        let mut partitions = Partitions::default();
        let mut at = 0;
        for bytes in &self.pages {
            let page = Bytes::from(file.read(at..at + u64::from(*bytes))?);
            at += u64::from(*bytes);
            let entries = decode_page(page).map_err(|error| damaged(&file, error))?;
            entries.iter().try_for_each(|entry| partitions.add(entry))?;
            each(entries)?;
        }
        Ok(partitions)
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
