//! Frees local disk space by removing segments that are in the bucket. Reads of them then download the data.
//!
//! Only *closed* segments, which no longer grow, are removed: the oldest first, while they exceed
//! `tier.local_bytes_max` or the `local.retention.*` configs of their topic. The uploaded copy is first read back and
//! verified, because it will be the only one.
//!
//! An uploaded file has a *chunk list* beside it, which names its objects (*chunks*), and later stands in for it. A
//! chunk that is noted in `uploader.damaged` makes the next round upload the file again.
//!
//! `Worker` (in `worker.rs`) does the periodic work with the bucket for one *shard*, a replicated log, on this member.
//! `self.shard` is that shard, and `self.tier` has its directory in the bucket, its local directory and its options.
//! `set_tiered_offsets` tells the readers of a partition how far it is uploaded, and from which offset on it is local.
//! `options.share` gives this shard's part of a limit that applies to the whole node.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use daybook_bucket::BucketError;
use daybook_segment::{PartitionFiles, SegmentEnds, TieredOffsets, chunk_list_path};

use super::Worker;
use crate::chunk::read_list;
use crate::error::TierError;
use crate::local_files::{if_exists, sync_parent};
use crate::transfer::in_parallel;

/// The data or the index of a segment that is not the last of its partition. It never changes.
pub(super) struct ClosedFile {
    pub path: PathBuf,
    pub bytes: u64,
    pub is_uploaded: bool,
    partition: Arc<PartitionFiles>,
    segment: SegmentEnds,
    written: SystemTime,
    /// By the `local.retention.*` configs of its topic.
    is_expired: bool,
}

impl Worker {
    /// The closed files on the local disk, oldest first. Also reports where the segments are.
    pub(super) fn closed_files(&self) -> Result<Vec<ClosedFile>, TierError> {
        let mut files = Vec::new();
        let mut bucket_only_bytes = 0;
        let now = self.shard.clock().now_ms();
        for topic in self.shard.catalog().topics() {
            // The negative values, which mean no limit of their own, are not parsed.
            let limit = |name: &str| topic.configs.get(name)?.trim().parse::<u64>().ok();
            let expired_before = limit("local.retention.ms").map(|age| now.saturating_sub_unsigned(age));
            for partition in topic.partition_ids().filter_map(|id| self.shard.files().get(id)) {
                let mut bytes_after = partition.bytes();
                let mut offsets = TieredOffsets::default();
                for segment in partition.closed_segments() {
                    bytes_after = bytes_after.saturating_sub(segment.data_bytes);
                    let is_expired = expired_before.is_some_and(|time| segment.max_timestamp.0 < time)
                        || limit("local.retention.bytes").is_some_and(|limit| bytes_after >= limit);
                    for (path, bytes) in segment.files(partition.id()) {
                        let path = self.tier.shard_dir.join(path);
                        let is_uploaded = chunk_list_path(&path).try_exists()?;
                        if is_uploaded {
                            offsets.uploaded_to = segment.next_offset;
                        }
                        if let Some(file) = if_exists(fs::metadata(&path))? {
                            let partition = Arc::clone(&partition);
                            let written = file.modified()?;
                            files.push(ClosedFile {
                                path,
                                bytes,
                                is_uploaded,
                                partition,
                                segment,
                                written,
                                is_expired,
                            });
                        } else {
                            offsets.local_from = segment.next_offset;
                            bucket_only_bytes += bytes;
                        }
                    }
                }
                partition.set_tiered_offsets(offsets);
            }
        }
        let pending = files.iter().filter(|file| !file.is_uploaded);
        metrics::gauge!("daybook_tier_pending_bytes", self.tier.labels()).set(total_bytes(pending) as f64);
        metrics::gauge!("daybook_tier_local_bytes", self.tier.labels()).set(total_bytes(files.iter()) as f64);
        metrics::gauge!("daybook_tier_bucket_only_bytes", self.tier.labels()).set(bucket_only_bytes as f64);
        files.sort_by_key(|file| file.written);
        Ok(files)
    }

    pub(super) fn evict(&self, files: &[ClosedFile]) -> Result<(), TierError> {
        let mut bytes = total_bytes(files.iter());
        for file in files.iter().filter(|file| file.is_uploaded) {
            if file.is_expired || bytes > self.tier.options.share.of(self.tier.options.local_bytes_max) {
                self.evict_file(file)?;
                bytes -= file.bytes;
            }
        }
        Ok(())
    }

    fn evict_file(&self, file: &ClosedFile) -> Result<(), TierError> {
        let list = chunk_list_path(&file.path);
        let Some(chunks) = if_exists(read_list(&list))? else { return Ok(()) };
        let damaged = in_parallel(&chunks, |chunk| match chunk.download(&self.tier.bucket) {
            Ok(_) => Ok(None),
            Err(error @ BucketError::Unavailable { .. }) => Err(error.into()),
            Err(error) => {
                tracing::error!(file = %file.path.display(), %error, "keeping the local file");
                Ok(Some(*chunk))
            }
        })?;
        // The lock keeps the list from being removed as damaged at the same time.
        let mut uploader = self.tier.uploader.lock();
        uploader.damaged.extend(damaged.into_iter().flatten());
        if !chunks.iter().any(|chunk| uploader.damaged.contains(chunk)) {
            // The process that wrote the list may have been killed before its own fsync.
            if_exists(sync_parent(&list).and_then(|()| fs::remove_file(&file.path)))?;
            file.partition.close_files(&file.segment);
        }
        Ok(())
    }
}

fn total_bytes<'a>(files: impl Iterator<Item = &'a ClosedFile>) -> u64 {
    files.map(|file| file.bytes).sum()
}
