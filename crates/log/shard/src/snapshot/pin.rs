//! The sender's side of a backup or a snapshot. A transfer can take hours, while later checkpoints replace and delete
//! files. So the sender *pins* one checkpoint, which keeps it readable, and answers the receiver's requests from that
//! pin.
//!
//! A pin consists of open scans of the index store and hard links to the segment files. The bytes that a checkpoint has
//! recorded never change, so a link is as good as a copy. Pinning takes no lock that the shard needs: if a checkpoint
//! interferes, the attempt is repeated.
//!
//! The *index store* is the key-value store with all state other than records. It is sent in *pages*, which are lists
//! of its entries. A segment that has moved to the bucket leaves a *chunk list* on the disk, which names the objects
//! with its bytes. A *data shard* is a further log, whose pin a backup reads through the pin of shard 0.
//!
//! A *checkpoint* is a shard's state on disk as of one entry: its index store, and the segment files that this lists.
//! The store is divided into *spaces*. `Space::Meta` has single values such as the checkpoint's LSN, and
//! `Space::Partitions` has the files and their lengths. Requests name a file by its index in that list. `seal` adds a
//! format version and a checksum to an answer.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::iter::Peekable;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, fs};

use bytes::Bytes;
use daybook_kv::pages::{Entry, PAGE_BYTES, digest, encode_patch, entries_of, take_entries};
use daybook_kv::{KvError, Space, Store};
use daybook_segment::{PartitionStore, chunk_list_path};
use daybook_types::codec::DecodeError;
use daybook_world::{Disk, DiskError, Verb, scan_step};
use parking_lot::Mutex;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use crate::snapshot::error::{SnapshotError, cannot};
use crate::snapshot::file::{CheckpointFile, OpenFile, Partitions, create_parent, ignoring, remove};
use crate::snapshot::message::{CHUNK_BYTES, HASH_BYTES_MAX, IndexEntry, PinId, Request, seal, section_of};

/// The directory of all pins, below that of their shard.
pub const PINS_DIR: &str = "pins";
const PINS_MAX: usize = 8;
const ATTEMPTS_MAX: usize = 20;
/// A pin keeps deleted files on the disk, so it must not outlive its receiver for long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The pinned checkpoints of one shard. Cheap to clone.
#[derive(Clone)]
pub struct Pins {
    shard_dir: PathBuf,
    kv: Weak<Store>,
    files: Weak<PartitionStore>,
    /// Reads the files that are only in the bucket.
    tier: Option<Arc<dyn Disk>>,
    pinned: Arc<Mutex<HashMap<PinId, Pin>>>,
}

type Entries<E> = Peekable<Box<dyn Iterator<Item = Result<Entry, E>> + Send>>;

type ViewPages = Box<dyn Iterator<Item = Result<Bytes, String>> + Send>;

/// The pinned checkpoint of a data shard, which can be on another member. It stays pinned until this value is dropped.
pub trait DataPin: Send + Sync {
    /// Carries a request to the [`Pins`] of that shard.
    fn answer(&self, request: Bytes) -> Result<Bytes, String>;

    /// The next opaque page of the log after the checkpoint; empty at the end.
    fn next_log_page(&self) -> Result<Bytes, String>;
}

/// A checkpoint that stays readable until this value is dropped.
pub struct PinnedCheckpoint {
    _links: Links,
    files: Vec<CheckpointFile>,
    meta: Vec<IndexEntry>,
    scan: Entries<KvError>,
}

struct Pin {
    checkpoint: PinnedCheckpoint,
    next_page: u64,
    /// The entries of the page that the receiver has asked for last.
    page: Vec<Entry>,
    views: Option<Entries<String>>,
    data_pins: HashMap<PinId, Arc<dyn DataPin>>,
    /// Restarts the idle timeout.
    used: SyncSender<()>,
    _hold: Box<dyn Send>,
}

/// A directory of hard links, which is removed on drop.
struct Links(PathBuf);

impl Pins {
    /// Removes the links that an earlier process left in `shard_dir`. Only a pin keeps `kv` open.
    pub fn new(shard_dir: &Path, kv: &Arc<Store>) -> Self {
        drop(Links(shard_dir.join(PINS_DIR)));
        Self {
            shard_dir: shard_dir.to_owned(),
            kv: Arc::downgrade(kv),
            files: Weak::new(),
            tier: None,
            pinned: Arc::default(),
        }
    }

    /// Includes the files that are only in a bucket. `tier` must open them by their absolute paths.
    #[must_use]
    pub fn with_tier(self, tier: Option<Arc<dyn Disk>>) -> Self {
        Self { tier, ..self }
    }

    /// Reports the damage that transfers find to `files`, so that it is repaired before they are repeated.
    #[must_use]
    pub fn reporting_to(self, files: &Arc<PartitionStore>) -> Self {
        Self { files: Arc::downgrade(files), ..self }
    }

    /// Pins the last committed checkpoint for a reader in this process.
    pub fn pin_locally(&self) -> Result<PinnedCheckpoint, SnapshotError> {
        let kv = self.kv.upgrade().ok_or(SnapshotError::NotPinned)?;
        let links = Links(self.shard_dir.join(PINS_DIR).join(Uuid::new_v4().simple().to_string()));
        let mut attempts = 1;
        let (scan, meta, partitions) = loop {
            match self.capture(&kv, &links) {
                Err(SnapshotError::Busy) if attempts < ATTEMPTS_MAX => attempts += 1,
                captured => break captured?,
            }
        };
        Ok(PinnedCheckpoint { files: partitions.files_in(&links.0), _links: links, meta, scan })
    }

    /// Pins the last committed checkpoint until the receiver releases it or is idle for two minutes. `hold` is dropped
    /// then. Fails with `Busy` if there are too many pins.
    pub fn pin(&self, hold: impl Send + 'static) -> Result<PinId, SnapshotError> {
        let mut pinned = self.pinned.lock();
        if pinned.len() >= PINS_MAX {
            return Err(SnapshotError::Busy);
        }
        let id = PinId(Uuid::new_v4().as_u64_pair().1);
        let checkpoint = self.pin_locally()?;
        let (used, uses) = mpsc::sync_channel(1);
        let all = Arc::downgrade(&self.pinned);
        let expire = move || {
            while uses.recv_timeout(IDLE_TIMEOUT).is_ok() {}
            if all.upgrade().is_some_and(|all| all.lock().remove(&id).is_some()) {
                tracing::warn!("released a pinned checkpoint because its receiver stopped reading");
            }
        };
        daybook_world::spawn_detached("pin", expire).map_err(cannot(Verb::Create, &self.shard_dir))?;
        pinned.insert(
            id,
            Pin {
                checkpoint,
                next_page: 0,
                page: Vec::new(),
                views: None,
                data_pins: HashMap::new(),
                used,
                _hold: Box::new(hold),
            },
        );
        Ok(id)
    }

    /// Adds the state of views to a pin, as pages that are complete by themselves.
    pub fn attach_views(&self, pin: PinId, pages: ViewPages) -> Result<(), SnapshotError> {
        let entries: Box<dyn Iterator<Item = _> + Send> = Box::new(entries_of(pages));
        self.pinned.lock().get_mut(&pin).ok_or(SnapshotError::NotPinned)?.views = Some(entries.peekable());
        Ok(())
    }

    /// Answers the requests for `id` from `data`, for as long as `pin` exists.
    pub fn attach_data_shard(&self, pin: PinId, id: PinId, data: Arc<dyn DataPin>) -> Result<(), SnapshotError> {
        self.pinned.lock().get_mut(&pin).ok_or(SnapshotError::NotPinned)?.data_pins.insert(id, data);
        Ok(())
    }

    /// [`PinnedCheckpoint::meta`] of a pin.
    pub fn meta(&self, pin: PinId, key: &[u8]) -> Option<Bytes> {
        self.pinned.lock().get(&pin)?.checkpoint.meta(key)
    }

    /// Answers one request of a receiver. Safe on arbitrary input.
    pub fn answer(&self, encoded: Bytes) -> Result<Bytes, SnapshotError> {
        let (id, request) = Request::decode(encoded.clone())?;
        if let Some(data) = self.use_data_pin(id) {
            let answer = match request {
                Request::Log => data.next_log_page().map(|page| seal(|out| out.raw(&page))),
                _ => data.answer(encoded),
            };
            return answer.map_err(|cause| SnapshotError::Exchange { cause });
        }

        let mut pinned = self.pinned.lock();
        let pin = pinned.get_mut(&id).ok_or(SnapshotError::NotPinned)?;
        let _ = pin.used.try_send(());
        let answer = match request {
            Request::NextPage { of_views, number } => return pin.advance(of_views, number),
            // `NextPage` has answered only with the last key and a digest of the page. The receiver now sends the
            // hashes of the entries that it already has, and gets the differences.
            Request::Patch { key, hashes } => {
                let entries = std::mem::take(&mut pin.page);
                drop(pinned);
                encode_patch(&entries, &key.hashes(&entries), &hashes).into()
            }
            Request::Hash { file, range } => {
                let path = pin.path(file, &range, HASH_BYTES_MAX)?;
                drop(pinned);
                xxh3_128(&self.read(&path, range)?).to_be_bytes().to_vec()
            }
            Request::Read { file, range } => {
                let path = pin.path(file, &range, CHUNK_BYTES)?;
                drop(pinned);
                self.read(&path, range)?
            }
            Request::KeepAlive => Vec::new(),
            Request::Log => return Err(DecodeError::Malformed.into()),
            // The range `0..1` serves only to look up the path. An empty answer means that the file itself is on this
            // disk.
            Request::ChunkList { file } => match pin.path(file, &(0..1), 1)? {
                path if path.exists() => Vec::new(),
                path => fs::read(chunk_list_path(&path)).map_err(cannot(Verb::Read, &path))?,
            },
            Request::Damaged { file } => {
                self.report(&pin.path(file, &(0..1), 1)?, &"its copy in a snapshot or backup is damaged");
                Vec::new()
            }
            Request::Release => {
                pinned.remove(&id);
                Vec::new()
            }
        };
        Ok(seal(|out| out.raw(&answer)))
    }

    /// The number of pinned checkpoints.
    pub fn count(&self) -> usize {
        self.pinned.lock().len()
    }

    /// Releases all pins. Their transfers fail with `NotPinned`.
    pub fn release_all(&self) {
        self.pinned.lock().clear();
    }

    fn use_data_pin(&self, id: PinId) -> Option<Arc<dyn DataPin>> {
        let pinned = self.pinned.lock();
        let (owner, data) = pinned.values().find_map(|pin| Some((pin, pin.data_pins.get(&id)?)))?;

        let _ = owner.used.try_send(());
        Some(Arc::clone(data))
    }

    fn report(&self, path: &Path, cause: &dyn fmt::Display) {
        if let Some(files) = self.files.upgrade() {
            files.report_file(path, cause);
        }
    }

    fn report_if_damage(&self, error: &DiskError) {
        if daybook_world::is_damage(&error.source) {
            self.report(&error.path, error);
        }
    }

    /// This can pause for writers, so the caller must hold no lock.
    fn read(&self, path: &Path, range: Range<u64>) -> Result<Vec<u8>, DiskError> {
        scan_step(|| self.read_file(path, range)).inspect_err(|error| self.report_if_damage(error))
    }

    fn read_file(&self, path: &Path, range: Range<u64>) -> Result<Vec<u8>, DiskError> {
        let Some(tier) = self.tier.as_ref().filter(|_| !path.exists()) else {
            return OpenFile::read_only(path)?.read(range);
        };
        let file = tier.open(&std::path::absolute(path).map_err(cannot(Verb::Open, path))?)?;
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let count = file.read_at(&mut bytes, range.start)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Links the file, its chunk list, or both. In this order, because the list exists before the file is removed.
    fn link(&self, file: &Path, link: &Path) -> std::io::Result<()> {
        let link_one = |from: &Path, to: &Path| ignoring(ErrorKind::AlreadyExists, fs::hard_link(from, to));
        let linked = link_one(file, link);
        if self.tier.is_some() { link_one(&chunk_list_path(file), &chunk_list_path(link)).or(linked) } else { linked }
    }

    /// Fails with `Busy` if a checkpoint interfered. The links are kept, so the next attempt is shorter.
    fn capture(
        &self,
        kv: &Store,
        links: &Links,
    ) -> Result<(Entries<KvError>, Vec<IndexEntry>, Partitions), SnapshotError> {
        let scan = |space| kv.scan(space, &[]).map(move |entry| entry.map(|(key, value)| (space, key, value)));
        // Every checkpoint changes the LSN in this space. If it is the same before and after the other scans were
        // opened, they all see one checkpoint.
        let meta = || scan(Space::Meta).collect::<Result<Vec<_>, _>>();
        let before = meta()?;
        let all = all_entries(kv);
        let ends = scan(Space::Partitions);
        if meta()? != before {
            return Err(SnapshotError::Busy);
        }
        let mut partitions = Partitions::default();
        for entry in ends {
            partitions.add(&entry?)?;
        }
        for (path, _) in partitions.files() {
            let file = self.shard_dir.join(&path);
            let link = links.0.join(&path);
            create_parent(&link)?;
            match self.link(&file, &link) {
                Err(error) if error.kind() == ErrorKind::NotFound && meta()? != before => {
                    return Err(SnapshotError::Busy);
                }
                linked => {
                    linked.map_err(cannot(Verb::Create, &link)).inspect_err(|error| self.report_if_damage(error))?
                }
            }
        }
        Ok((all, before, partitions))
    }
}

impl PinnedCheckpoint {
    /// The files, with their pinned paths. A file that is in the bucket may have only a chunk list.
    pub fn files(&self) -> &[CheckpointFile] {
        &self.files
    }

    /// Looks up a key in the space of single values.
    pub fn meta(&self, key: &[u8]) -> Option<Bytes> {
        self.meta.iter().find(|entry| entry.1 == key).map(|entry| entry.2.clone())
    }

    /// The entries of the index store. They can be read only once.
    pub fn entries(&mut self) -> impl Iterator<Item = Result<Entry, KvError>> {
        &mut self.scan
    }
}

impl Pin {
    /// Answers [`Request::NextPage`].
    fn advance(&mut self, of_views: bool, number: u64) -> Result<Bytes, SnapshotError> {
        if number != self.next_page {
            return Err(DecodeError::Malformed.into());
        }
        self.next_page += 1;

        self.page = match of_views {
            true => {
                let views = self.views.as_mut().ok_or(DecodeError::Malformed)?;
                take_entries(views, None, PAGE_BYTES).map_err(|cause| SnapshotError::Exchange { cause })?
            }
            false => take_entries(&mut self.checkpoint.scan, None, PAGE_BYTES)?,
        };
        let summary = self.page.last().map(|last| (last.name(), digest(&self.page)));
        Ok(seal(|out| out.put(&summary)))
    }

    fn path(&self, file: u64, range: &Range<u64>, bytes_max: u64) -> Result<PathBuf, SnapshotError> {
        let CheckpointFile { path, bytes, .. } =
            self.checkpoint.files.get(file as usize).ok_or(DecodeError::Malformed)?;
        if range.is_empty() || range.end > *bytes || range.end - range.start > bytes_max {
            return Err(DecodeError::Malformed.into());
        }
        Ok(path.clone())
    }
}

/// Opens the scans of all spaces now, in the order of their sections.
fn all_entries(kv: &Store) -> Entries<KvError> {
    let mut spaces = Space::ALL;
    spaces.sort_by_key(|space| space.tag());

    let scans = spaces.map(|space| {
        let section = section_of(space);
        kv.scan(space, &[]).map(move |entry| entry.map(|(key, value)| Entry { section: section.clone(), key, value }))
    });
    let entries: Box<dyn Iterator<Item = _> + Send> = Box::new(Vec::from(scans).into_iter().flatten());
    entries.peekable()
}

impl Drop for Links {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.0) {
            tracing::warn!(%error, "can't remove a pinned checkpoint; the next start tries again");
        }
    }
}

impl fmt::Debug for Pins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pins").field("shard_dir", &self.shard_dir).finish_non_exhaustive()
    }
}
