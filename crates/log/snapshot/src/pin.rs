//! The sender: keeps a checkpoint readable while the shard continues.
//!
//! A pin consists of open scans of the index store and hard links to the segment files. The bytes that a checkpoint has
//! recorded never change, so a link is as good as a copy. Pinning takes no lock that the shard needs: if a checkpoint
//! interferes, the attempt is repeated.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, fs, thread};

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_kv::{KvError, Space, Store};
use daybook_world::Verb;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::error::{SnapshotError, cannot};
use crate::file::{OpenFile, Partitions, create_parent, ignoring, remove};
use crate::message::{CHUNK_BYTES, HASH_BYTES_MAX, IndexEntry, PinId, Request, encode_page, seal};

const PINS_DIR: &str = "pins";
const PINS_MAX: usize = 8;
const ATTEMPTS_MAX: usize = 20;
/// A pin keeps deleted files on the disk, so it must not outlive its receiver for long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The pinned checkpoints of one shard. Cheap to clone.
#[derive(Clone)]
pub struct Pins {
    shard_dir: PathBuf,
    kv: Weak<Store>,
    pinned: Arc<Mutex<HashMap<PinId, Pin>>>,
}

type Scan = Box<dyn Iterator<Item = Result<IndexEntry, KvError>> + Send>;

type ViewPages = Box<dyn Iterator<Item = Result<Bytes, String>> + Send>;

struct Pin {
    links: Links,
    files: Vec<(PathBuf, u64)>,
    scan: Scan,
    next_page: u64,
    views: Option<ViewPages>,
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
        Self { shard_dir: shard_dir.to_owned(), kv: Arc::downgrade(kv), pinned: Arc::default() }
    }

    /// Pins the last committed checkpoint until the receiver releases it or is idle for two minutes. `hold` is dropped
    /// then. Fails with `Busy` if there are too many pins.
    pub fn pin(&self, hold: impl Send + 'static) -> Result<PinId, SnapshotError> {
        let mut pinned = self.pinned.lock();
        let kv = self.kv.upgrade().ok_or(SnapshotError::NotPinned)?;
        if pinned.len() >= PINS_MAX {
            return Err(SnapshotError::Busy);
        }
        let id = PinId(Uuid::new_v4().as_u64_pair().1);
        let links = Links(self.shard_dir.join(PINS_DIR).join(id.0.to_string()));
        let mut attempts = 1;
        let (scan, partitions) = loop {
            match self.capture(&kv, &links) {
                Err(SnapshotError::Busy) if attempts < ATTEMPTS_MAX => attempts += 1,
                captured => break captured?,
            }
        };
        let (used, uses) = mpsc::sync_channel(1);
        let all = Arc::downgrade(&self.pinned);
        let expire = move || {
            while uses.recv_timeout(IDLE_TIMEOUT).is_ok() {}
            if all.upgrade().is_some_and(|all| all.lock().remove(&id).is_some()) {
                tracing::warn!("released a pinned checkpoint because its receiver stopped reading");
            }
        };
        thread::Builder::new().name("pin".to_owned()).spawn(expire).map_err(cannot(Verb::Create, &links.0))?;
        pinned.insert(
            id,
            Pin { links, files: partitions.files(), scan, next_page: 0, views: None, used, _hold: Box::new(hold) },
        );
        Ok(id)
    }

    /// Adds the state of views to a pin, as opaque pages that are not empty.
    pub fn attach_views(&self, pin: PinId, pages: ViewPages) -> Result<(), SnapshotError> {
        self.pinned.lock().get_mut(&pin).ok_or(SnapshotError::NotPinned)?.views = Some(pages);
        Ok(())
    }

    /// Answers one request of a receiver. Safe on arbitrary input.
    pub fn answer(&self, request: Bytes) -> Result<Bytes, SnapshotError> {
        let (id, request) = Request::decode(request)?;
        let mut pinned = self.pinned.lock();
        let pin = pinned.get_mut(&id).ok_or(SnapshotError::NotPinned)?;
        let _ = pin.used.try_send(());
        let answer = match request {
            Request::Page { number } => return pin.page(number),
            Request::Hash { file, range } => {
                let file = pin.open(file, &range, HASH_BYTES_MAX)?;
                drop(pinned);
                file.hash(range, None)?.to_be_bytes().to_vec()
            }
            Request::Read { file, range } => {
                let file = pin.open(file, &range, CHUNK_BYTES)?;
                drop(pinned);
                file.read(range)?
            }
            Request::Views => {
                let page = pin.views.as_mut().and_then(Iterator::next).transpose();
                page.map_err(|cause| SnapshotError::Exchange { cause })?.unwrap_or_default().into()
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

    /// Fails with `Busy` if a checkpoint interfered. The links are kept, so the next attempt is shorter.
    fn capture(&self, kv: &Store, links: &Links) -> Result<(Scan, Partitions), SnapshotError> {
        let scan = |space| kv.scan(space, &[]).map(move |entry| entry.map(|(key, value)| (space, key, value)));
        // Every checkpoint changes the LSN in this space.
        let meta = || scan(Space::Meta).collect::<Result<Vec<_>, _>>();
        let before = meta()?;
        let (all, ends) = (Vec::from(Space::ALL.map(scan)), scan(Space::Partitions));
        if meta()? != before {
            return Err(SnapshotError::Busy);
        }
        let mut partitions = Partitions::default();
        for entry in ends {
            partitions.add(&entry?)?;
        }
        for (path, _) in partitions.files() {
            let (file, link) = (self.shard_dir.join(&path), links.0.join(&path));
            create_parent(&link)?;
            match ignoring(ErrorKind::AlreadyExists, fs::hard_link(&file, &link)) {
                Err(error) if error.kind() == ErrorKind::NotFound && meta()? != before => {
                    return Err(SnapshotError::Busy);
                }
                linked => linked.map_err(cannot(Verb::Create, &link))?,
            }
        }
        Ok((Box::new(all.into_iter().flatten()), partitions))
    }
}

impl Pin {
    fn page(&mut self, number: u64) -> Result<Bytes, SnapshotError> {
        if number != self.next_page {
            return Err(DecodeError::Malformed.into());
        }
        self.next_page += 1;
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while bytes < CHUNK_BYTES as usize
            && let Some(entry) = self.scan.next().transpose()?
        {
            // The tag and two lengths take nine bytes.
            bytes += 9 + entry.1.len() + entry.2.len();
            entries.push(entry);
        }
        Ok(encode_page(&entries))
    }

    fn open(&self, file: u64, range: &Range<u64>, bytes_max: u64) -> Result<OpenFile, SnapshotError> {
        let (path, bytes) = self.files.get(file as usize).ok_or(DecodeError::Malformed)?;
        if range.is_empty() || range.end > *bytes || range.end - range.start > bytes_max {
            return Err(DecodeError::Malformed.into());
        }
        Ok(OpenFile::read_only(&self.links.0.join(path))?)
    }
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
