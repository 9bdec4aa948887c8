//! The leader stores a whole checkpoint in the bucket: the index store, the views, and the files that are not there yet.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use daybook_segment::chunk_list_path;
use daybook_shard::Storage;
use daybook_types::{Term, TimestampMs};
use daybook_view::ViewStates;

use super::Worker;
use crate::chunk::{Chunk, encode_list, read_list};
use crate::error::TierError;
use crate::local_files::{POINT_FILE, if_exists, replace};
use crate::references::{PointId, RestorePoint};

impl Worker {
    /// Every term gets a restore point, because the previous leader may have left a gap in the log.
    pub(super) fn take_point_if_due(&mut self, last: Option<PointId>, term: Term) -> Result<(), TierError> {
        let Some(views) = self.tier.views.get() else { return Ok(()) };
        let is_due = last.is_none_or(|PointId { entry: (point_term, lsn), time }| {
            let is_old = self.shard.clock().now_ms().abs_diff(time.0) >= self.tier.options.restore_point_interval_ms;
            let is_before_gap = lsn.0 < self.tier.point_needed.load(Ordering::Acquire);
            point_term < term || is_before_gap || (is_old && lsn < self.shard.applied())
        });
        let damage = self.tier.uploader.lock().damaged.len();
        if is_due || damage > self.damage_at_point {
            self.take_point(&**views)?;
            self.damage_at_point = damage;
        }
        Ok(())
    }

    fn take_point(&self, views: &dyn ViewStates) -> Result<(), TierError> {
        // This removes the chunk lists that refer to damaged chunks, so that the pin does not get them.
        self.tier.uploader.lock().publish(BTreeSet::new())?;
        // Before the checkpoint, which must contain all that the views have read.
        let view_pages = self.runtime.block_on(views.dump(None)).map_err(TierError::Views)?;
        self.runtime.block_on(self.control.checkpoint())?;
        let mut pinned = self.pins.pin_locally()?;
        let entry = Storage::checkpoint_id_in(|key| pinned.meta(key))?.ok_or(TierError::NoCheckpoint)?;
        if self.tier.claim_term(entry.0)?.is_some() {
            return Err(TierError::LeaderChanged);
        }
        let id = PointId { entry, time: TimestampMs(self.shard.clock().now_ms()) };

        let (mut point, mut numbers, mut files) = (RestorePoint::default(), Vec::new(), Vec::new());
        for (path, bytes) in pinned.files() {
            let chunks = if_exists(read_list(&chunk_list_path(&path)))?.unwrap_or_default();
            if chunks.iter().map(Chunk::bytes).sum::<u64>() != bytes {
                numbers.push(point.files.len());
                files.push(self.split(path, bytes)?);
            }
            point.files.push(chunks);
        }
        let mut uploader = self.tier.uploader.lock();
        let upload = uploader.begin(&files, &|node| self.is_removed(node))?;
        for page in view_pages {
            point.views.push(upload.bytes(page.map_err(TierError::Views)?)?);
        }
        for (number, file) in numbers.iter().zip(&files) {
            point.files[*number] = upload.file(file)?.ok_or(TierError::MissingPinnedFile)?;
        }
        while let Some(page) = pinned.next_page()? {
            point.pages.push(upload.bytes(page)?);
        }
        let own: Vec<Chunk> =
            numbers.iter().flat_map(|n| &point.files[*n]).chain(&point.pages).chain(&point.views).copied().collect();
        replace(&self.tier.shard_dir, POINT_FILE, &encode_list(&own))?;
        id.write(&self.tier.bucket, &point)?;
        tracing::info!(lsn = entry.1.0, "stored a restore point in the bucket");
        Ok(())
    }
}
