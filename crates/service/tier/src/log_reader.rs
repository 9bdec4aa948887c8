//! Reads the log of one shard from the bucket, in order, while its cluster may still be uploading it.
//!
//! `daybook restore --follow` uses this to keep a read-only copy current. A promotion and a recovery use it to get the
//! entries that their member has missed. It only lists and downloads objects, so the other cluster is not affected.
//!
//! `Tier` (in `tier.rs`) connects one *shard*, a replicated log, on this member to the object store. Its `bucket` is
//! the directory of that shard there. The log is stored as *parts*, objects with consecutive entries. Parts of
//! different leaders can overlap, so an entry is identified by its Raft term and its LSN, and `read` tries each part
//! that can continue the log. A *restore point* is a copy of the shard's whole state at one entry. In a *promotion* or
//! a *recovery*, members take over from a cluster or a region that is lost.

use std::collections::VecDeque;

use daybook_bucket::{Bucket, BucketError, BucketUrl};
use daybook_types::{Lsn, ShardId, Term};
use daybook_wal::Record;

use crate::error::RestoreError;
use crate::history::LogPart;
use crate::options::TierOptions;
use crate::references::Listing;
use crate::tier::{Tier, of_shard};

/// A position in the log of a shard. All methods block.
#[derive(Debug)]
pub struct LogReader {
    bucket: Bucket,
    /// The last entry that the caller has.
    last: (Term, Lsn),
    /// The parts of the last listing that were not read yet.
    parts: VecDeque<LogPart>,
}

impl Tier {
    /// A reader of the entries of this shard that follow `last`.
    pub fn log_after(&self, last: (Term, Lsn)) -> LogReader {
        LogReader { bucket: self.bucket.clone(), last, parts: VecDeque::new() }
    }
}

impl LogReader {
    /// Creates a reader of the entries of `shard` that follow `last`. `url` is the `tier.url` of the cluster.
    pub fn open(
        url: &BucketUrl,
        options: &TierOptions,
        cluster_id: &str,
        shard: ShardId,
        last: (Term, Lsn),
    ) -> Result<Self, RestoreError> {
        let cluster = Bucket::connect(url, &options.bucket)?.below(cluster_id);
        Ok(Self { bucket: of_shard(&cluster, shard), last, parts: VecDeque::new() })
    }

    /// A reader of the same log that begins after `last`.
    pub fn after(&self, last: (Term, Lsn)) -> Self {
        Self { bucket: self.bucket.clone(), last, parts: VecDeque::new() }
    }

    /// The last entry of the shard that the bucket has in its log or as a restore point.
    pub fn newest_entry(&self) -> Result<Option<(Term, Lsn)>, RestoreError> {
        let point = self.newest_point()?;
        Ok(LogPart::list(&self.bucket)?.last().map(|part| part.last).max(point))
    }

    /// Looks for new parts of the log.
    pub fn list(&mut self) -> Result<(), RestoreError> {
        self.parts = LogPart::list_after(&self.bucket, self.last)?.into();
        Ok(())
    }

    /// Whether the last listing has parts that were not read. After an empty [`Self::read`], they are behind a gap.
    pub fn has_unread_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    /// The entries of the next part. Empty if no listed part continues the log.
    pub fn read(&mut self) -> Result<Vec<Record>, RestoreError> {
        for part in self.parts.iter().filter(|part| part.continues(self.last.1)) {
            let records = match part.read_after(&self.bucket, self.last) {
                // It has expired since the listing.
                Err(BucketError::Missing { .. }) => continue,
                read => read.map_err(|cause| RestoreError::UnreadableLog { lsn: self.last.1, cause })?,
            };

            if let Some(record) = records.last() {
                self.last = (record.term, record.lsn);
                while self.parts.pop_front_if(|part| part.last <= self.last).is_some() {}
                return Ok(records);
            }
        }
        Ok(Vec::new())
    }

    /// The entry of the newest restore point. `None` if the shard has none.
    pub fn newest_point(&self) -> Result<Option<(Term, Lsn)>, RestoreError> {
        Ok(Listing::read(&self.bucket)?.points.last().map(|point| point.entry))
    }
}
