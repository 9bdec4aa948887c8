//! Keeps the WAL from being freed before it is uploaded to the bucket.
//!
//! A checkpoint normally frees the entries before it. But a restore to any LSN needs all entries, and the upload can be
//! behind. So the uploader stores the last entry that it has copied in this shared value, and the shard keeps the later
//! ones, up to a limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use daybook_types::Lsn;

/// The last entry that an archive has copied. Later entries are kept, up to four times `log_keep_bytes`. Clones share it.
#[derive(Clone, Debug)]
pub struct ArchivedLog(Arc<AtomicU64>);

impl ArchivedLog {
    pub(crate) fn get(&self) -> Lsn {
        Lsn(self.0.load(Ordering::Acquire))
    }

    pub fn set(&self, lsn: Lsn) {
        self.0.store(lsn.0, Ordering::Release);
    }
}

/// Keeps no entries.
impl Default for ArchivedLog {
    fn default() -> Self {
        Self(Arc::new(u64::MAX.into()))
    }
}
