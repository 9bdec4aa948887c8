//! The witness: a small file outside the log's directory that records what the log must contain.
//!
//! A log cannot show that its own end is missing, or that it is an older copy. The witness is written after the log and
//! before an acknowledgement, so it never claims more than the log had. It is one sector, which is overwritten in place.
//! See `docs/formats/wal.md`.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::{Lsn, Term};
use daybook_world::{Disk, DiskError, DiskFile};
use parking_lot::Mutex;

use crate::format::{FORMAT_VERSION, decode_log_id, encode_log_id, u32_at, u64_at};

const MAGIC: [u8; 8] = *b"daybkWIT";
const HARD_STATE_AT: usize = 46;
const APPLIED_AT: usize = 76;
const CRC_AT: usize = 92;
const FILE_BYTES: usize = 96;

/// The content of a witness.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Witnessed {
    /// A second copy of Raft's term and vote, of at most 30 bytes. Empty if there is none.
    pub hard_state: Bytes,
    /// The log must reach this entry, unless it is not synced and power failed.
    pub acknowledged: Option<(Term, Lsn)>,
    /// The log must reach this entry in any case.
    pub synced: Option<(Term, Lsn)>,
    /// Damage may have removed entries, and they have not been received again.
    pub is_log_incomplete: bool,
    /// The last entry that the member has applied as a learner, or zeros. After a power failure, the log can lack it.
    pub applied: (Term, Lsn),
}

/// The witness of one log. While it has no content, it has no file, and changes have no effect.
#[derive(Debug)]
pub struct Witness {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// What the last sync covered. Locked during a sync, and before `current`.
    durable: Mutex<Option<Witnessed>>,
    current: Mutex<Option<(Witnessed, Arc<dyn DiskFile>)>>,
}

impl Witness {
    /// Reads the witness at `path`. If the file is missing or damaged, the witness has no content.
    pub fn open(disk: Arc<dyn Disk>, path: PathBuf) -> Result<Self, DiskError> {
        let current = match disk.open(&path) {
            Ok(file) => read(&*file).map(|content| (content, file)),
            Err(error) if error.is_missing() => None,
            Err(error) => return Err(error),
        };
        Ok(Self { disk, path, durable: Mutex::default(), current: Mutex::new(current) })
    }

    pub fn get(&self) -> Option<Witnessed> {
        self.current.lock().as_ref().map(|(content, _)| content.clone())
    }

    /// Creates the file, or replaces its content. Durable on return.
    pub fn set(&self, content: Witnessed) -> Result<(), DiskError> {
        let file = self.open_or_create()?;
        *self.current.lock() = Some((content, file));
        self.sync()
    }

    /// Changes the content. The change survives the end of the process at once, and a power failure after [`Self::sync`].
    pub fn update(&self, change: impl FnOnce(&mut Witnessed)) -> Result<(), DiskError> {
        let Some((content, file)) = &mut *self.current.lock() else { return Ok(()) };
        change(content);
        write(&**file, content)
    }

    /// Makes the content durable. Also restores a file that was damaged, replaced or removed.
    pub fn sync(&self) -> Result<(), DiskError> {
        let mut durable = self.durable.lock();
        let Some(before) = self.get() else { return Ok(()) };
        let file = self.open_or_create()?;
        let stored = read(&*file);

        let mut current = self.current.lock();
        let Some((content, open_file)) = &mut *current else { return Ok(()) };
        *open_file = Arc::clone(&file);
        // Nothing has changed since the last sync, and the file is intact.
        if stored == *durable && stored.as_ref() == Some(content) {
            return Ok(());
        }
        write(&*file, content)?;
        drop(current);

        let is_new_name = durable.take().is_none() || stored.is_none();
        file.sync_data()?;
        if is_new_name {
            self.sync_name()?;
        }
        // An update can come during the fsync, so only the content from before it is certain to be durable.
        *durable = Some(before);
        Ok(())
    }

    /// Durably deletes the file of the witness. Does nothing if the witness has no content.
    pub fn remove(&self) -> Result<(), DiskError> {
        let mut durable = self.durable.lock();
        *durable = None;
        if self.current.lock().take().is_none() || !self.disk.exists(&self.path)? {
            return Ok(());
        }

        self.disk.remove(&self.path)?;
        self.sync_name()
    }

    fn open_or_create(&self) -> Result<Arc<dyn DiskFile>, DiskError> {
        match self.disk.open(&self.path) {
            Err(error) if error.is_missing() => self.disk.create(&self.path),
            opened => opened,
        }
    }

    fn sync_name(&self) -> Result<(), DiskError> {
        self.disk.sync_dir(self.path.parent().unwrap_or(Path::new("")))
    }
}

fn write(file: &dyn DiskFile, content: &Witnessed) -> Result<(), DiskError> {
    assert!(
        content.hard_state.len() <= APPLIED_AT - HARD_STATE_AT,
        "a hard state of {} bytes",
        content.hard_state.len()
    );

    let mut bytes = Vec::with_capacity(FILE_BYTES);
    bytes.extend(MAGIC);
    bytes.extend(FORMAT_VERSION.to_le_bytes());
    for (term, lsn) in [content.acknowledged, content.synced].map(encode_log_id) {
        bytes.extend(term.to_le_bytes());
        bytes.extend(lsn.to_le_bytes());
    }
    bytes.extend([u8::from(content.is_log_incomplete), content.hard_state.len() as u8]);
    bytes.extend_from_slice(&content.hard_state);
    bytes.resize(APPLIED_AT, 0);
    bytes.extend(content.applied.0.0.to_le_bytes());
    bytes.extend(content.applied.1.0.to_le_bytes());
    bytes.extend(crc_fast::crc32_iscsi(&bytes).to_le_bytes());

    file.write_all_at(&[IoSlice::new(&bytes)], 0)
}

fn read(file: &dyn DiskFile) -> Option<Witnessed> {
    let mut bytes = [0; FILE_BYTES];
    let is_intact = file.read_at(&mut bytes, 0).ok()? == FILE_BYTES
        && bytes[..8] == MAGIC
        && u32_at(&bytes, 8) == FORMAT_VERSION
        && u32_at(&bytes, CRC_AT) == crc_fast::crc32_iscsi(&bytes[..CRC_AT]);

    let [acknowledged, synced] = [12, 28].map(|at| decode_log_id(u64_at(&bytes, at), u64_at(&bytes, at + 8)));
    let hard_state = Bytes::copy_from_slice(bytes[HARD_STATE_AT..APPLIED_AT].get(..usize::from(bytes[45]))?);
    let applied = (Term(u64_at(&bytes, APPLIED_AT)), Lsn(u64_at(&bytes, APPLIED_AT + 8)));
    is_intact.then_some(Witnessed { applied, hard_state, acknowledged, synced, is_log_incomplete: bytes[44] != 0 })
}
