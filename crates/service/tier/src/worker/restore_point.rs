//! The leader stores a whole checkpoint in the bucket: the index store, the views, and the files that are not there yet.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use daybook_segment::chunk_list_path;
use daybook_shard::Storage;
use daybook_types::{Term, TimestampMs};

use super::Worker;
use crate::chunk::{Chunk, encode_list, read_list};
use crate::error::TierError;
use crate::local_files::{POINT_FILE, if_exists, replace};
use crate::positions::{self, MAIN, Positions, positions_of};
use crate::references::{Listing, PointId, RestorePoint};

/// How long the data shards may take to store their logs, in addition to two intervals.
const DATA_SHARD_WAIT_MAX: Duration = Duration::from_secs(10);
const DATA_SHARD_PAUSE_MAX: Duration = Duration::from_secs(1);

impl Worker {
    /// Every term gets a restore point, because the previous leader may have left a gap in the log.
    pub(super) fn take_point_if_due(&mut self, last: Option<PointId>, term: Term) -> Result<(), TierError> {
        if self.tier.shard == MAIN && self.tier.views.get().is_none() {
            return Ok(());
        }

        let is_due = last.is_none_or(|PointId { entry: (point_term, lsn), time }| {
            let is_old = self.shard.clock().now_ms().abs_diff(time.0) >= self.tier.options.restore_point_interval_ms;
            let is_before_gap = lsn.0 < self.tier.point_needed.load(Ordering::Acquire);
            // Retention waits for the checkpoints of tables and views, which can advance without a new entry.
            let is_awaited = self.tier.views.get().is_some_and(|views| views.holds().is_ahead_of_bucket());
            point_term < term || is_before_gap || (is_old && (lsn < self.shard.applied() || is_awaited))
        });
        let damage = self.tier.uploader.lock().damaged.len();
        // A replay cannot pass the last batches of an abandoned shard if they have not reached the bucket.
        let abandoned = self.shard.shard_map().borrow().shards.values().filter(|info| info.is_abandoned).count();

        if (is_due || damage > self.damage_at_point || abandoned > self.abandoned_at_point)
            && self.have_data_shards_begun()?
        {
            self.take_point()?;
            self.damage_at_point = damage;
            self.abandoned_at_point = abandoned;
        }
        Ok(())
    }

    /// The first restore point of a data shard can take hours. Its own leader reports failures.
    fn have_data_shards_begun(&self) -> Result<bool, TierError> {
        for (shard, at) in positions_of(&self.shard) {
            if !Listing::read(&self.tier.bucket_of(shard))?.points.iter().any(|point| point.entry.1 <= at) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Waits until the bucket can restore all positions from `before` to `after`.
    fn wait_for_data_shards(&self, before: &Positions, after: &Positions) -> Result<(), TierError> {
        if !before.keys().eq(after.keys()) {
            return Err(TierError::DataShardsChanged);
        }

        let began = Instant::now();
        let interval = Duration::from_millis(self.tier.options.interval_ms);
        for ((shard, first), last) in before.iter().zip(after.values()) {
            while !positions::is_restorable(&self.tier.bucket_of(*shard), *first..=*last)? {
                if began.elapsed() > DATA_SHARD_WAIT_MAX + 2 * interval {
                    return Err(TierError::DataShardBehind { shard: *shard, lsn: *last });
                }
                self.stop.sleep(interval.min(DATA_SHARD_PAUSE_MAX))?;
            }
        }
        Ok(())
    }

    pub(super) fn take_point(&self) -> Result<PointId, TierError> {
        // This removes the chunk lists that refer to damaged chunks, so that the pin does not get them.
        self.tier.uploader.lock().publish(BTreeSet::new())?;
        // The dump has these checkpoints or later ones.
        let stored_offsets = self.tier.views.get().and_then(|views| views.holds().own());
        // Before the checkpoint, which must contain all that the views have read.
        let view_pages = self.tier.views.get().map(|views| self.runtime.block_on(views.dump(None)));
        let view_pages = view_pages.transpose().map_err(TierError::Views)?;

        let before = positions_of(&self.shard);
        self.runtime.block_on(self.control.checkpoint())?;
        let mut pinned = self.pins.pin_locally()?;
        let after = positions_of(&self.shard);

        let entry = Storage::checkpoint_id_in(|key| pinned.meta(key))?.ok_or(TierError::NoCheckpoint)?;
        // If another member was elected meanwhile, the checkpoint can have an entry of its term. A restore point with
        // that term would keep the new leader from claiming it.
        if !self.tier.has_claimed(entry.0) {
            return Err(TierError::LeaderChanged);
        }
        let id = PointId { entry, time: TimestampMs(self.shard.clock().now_ms()) };

        let mut point = RestorePoint::default();
        let mut numbers = Vec::new();
        let mut files = Vec::new();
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
        for page in view_pages.into_iter().flatten() {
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

        if !(before.is_empty() && after.is_empty()) {
            self.wait_for_data_shards(&before, &after)?;
            positions::write(&self.tier.bucket, &id, &before)?;
        }
        id.write(&self.tier.bucket, &point)?;
        if let Some(views) = self.tier.views.get() {
            views.holds().set_in_bucket(stored_offsets);
        }
        tracing::info!(shard = self.tier.shard.0, lsn = entry.1.0, "stored a restore point in the bucket");
        Ok(id)
    }
}
