//! Lets a caller keep a segment file under a second name, so that it need not copy large payloads (decision 219).
//!
//! A file with a second name is never reused. When it is purged, the log only removes its own name.

use std::path::Path;
use std::sync::Arc;

use daybook_types::Lsn;
use daybook_world::{DiskError, DiskFile};

use super::Wal;
use crate::format::RECORD_HEADER_BYTES;
use crate::index::SegmentFile;
use crate::provisional;

/// Where the payload of an entry is stored.
#[derive(Clone, Debug)]
pub struct StoredPayload {
    segment: Arc<SegmentFile>,
    /// The position of its first byte in the file.
    pub at: u64,
}

impl StoredPayload {
    /// Identifies the file. Later files have higher numbers.
    pub fn file_number(&self) -> u64 {
        self.segment.first_seq.0
    }

    pub fn file_bytes(&self) -> u64 {
        self.segment.capacity
    }

    pub fn file(&self) -> &dyn DiskFile {
        &*self.segment.file
    }
}

impl Wal {
    /// Finds the payload of an entry; `None` if the log no longer has its file.
    pub fn locate(&self, lsn: Lsn) -> Option<StoredPayload> {
        let run = self.index.read().run(lsn, lsn.next(), 0)?;
        Some(StoredPayload { at: u64::from(run.positions[0]) + RECORD_HEADER_BYTES, segment: run.segment })
    }

    /// Creates a hard link to the file of `payload`. The file may be reused unless [`Self::locate`] still finds the
    /// entry afterwards.
    pub fn link(&self, payload: &StoredPayload, to: &Path) -> Result<(), DiskError> {
        // In this order, because the sync thread renames the first to the second.
        match self.disk.link(&provisional::path_of(&payload.segment.path), to) {
            Err(error) if error.is_missing() => self.disk.link(&payload.segment.path, to),
            linked => linked,
        }
    }
}
