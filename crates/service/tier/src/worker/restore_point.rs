//! Stores a *restore point*: the whole state of a replicated log (a *shard*) as of one entry, in the bucket. `daybook
//! restore` begins from one, and so needs only the log after it. On the leader, the `Worker` (`worker.rs`) calls
//! `take_point_if_due` in each of its rounds.
//!
//! Suppose that the last point is at entry 5,000, and the shard has reached 9,000. `take_point` then does this:
//!
//! 1. It dumps the materialized views, writes a checkpoint, and *pins* it, which keeps its files from being deleted.
//! 2. It uploads the views and the *index store*, which has all state other than records. Where possible, it stores
//!    only a *patch*, their difference from the point at 5,000.
//! 3. It uploads the segments that the bucket lacks, in pieces called *chunks*. A file that is already uploaded has a
//!    local *chunk list*, which names its chunks.
//! 4. It writes the object that lists all these pieces. An interrupted upload therefore leaves no restore point.
//!
//! Records can also be in further logs, the *data shards*, which have their own restore points. If entry 9,000 of the
//! main shard refers to entry 700 of a data shard, then 700 is the *position* of that shard. Step 4 waits until the
//! bucket can restore it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use daybook_bucket::BucketError;
use daybook_kv::pages::entries_of;
use daybook_segment::chunk_list_path;
use daybook_shard::Storage;
use daybook_types::{Term, TimestampMs};

use super::Worker;
use crate::chunk::{Chunk, encode_list, read_list};
use crate::error::TierError;
use crate::local_files::{POINT_FILE, TEMPORARY_FILE, if_exists, replace};
use crate::parts::PartWriter;
use crate::positions::{self, MAIN, Positions, positions_of};
use crate::references::{Listing, PointId, RestorePoint};

/// How long the data shards may take to store their logs, in addition to two intervals.
const DATA_SHARD_WAIT_MAX: Duration = Duration::from_secs(10);
const DATA_SHARD_PAUSE_MAX: Duration = Duration::from_secs(1);

impl Worker {
    /// Takes a point if one is due. `last` is the newest in the bucket. Every term gets one, because the previous
    /// leader may have left a gap in the log. Otherwise one is due after a known gap (`point_needed`), or when the last
    /// is old and something has changed. The main shard waits until its views run (`tier.views`).
    pub(super) fn take_point_if_due(&mut self, last: Option<PointId>, term: Term) -> Result<(), TierError> {
        if self.tier.shard == MAIN && self.tier.views.get().is_none() {
            return Ok(());
        }

        let is_due = last.is_none_or(|PointId { entry: (point_term, lsn), time }| {
            let age_ms = |time: TimestampMs| self.shard.clock().now_ms().abs_diff(time.0);
            let is_old = age_ms(time) >= self.tier.options.restore_point_interval_ms;
            // A deleted row stays in the base of a patch, and for some time in the recent changes of its table. Those
            // expire without a new entry, so even a point without a patch must be replaced.
            let has_old_rows = age_ms(self.patched_since.unwrap_or(time)) >= self.tier.options.patch_age_ms_max;
            let is_before_gap = lsn.0 < self.tier.point_needed.load(Ordering::Acquire);
            // Retention keeps the records that the tables and views in the last restore point have not read. Their
            // checkpoints can advance without a new entry, and a new restore point then lets retention continue.
            let is_awaited = self.tier.views.get().is_some_and(|views| views.holds().is_ahead_of_bucket());
            point_term < term || is_before_gap || (is_old && (lsn < self.shard.applied() || is_awaited || has_old_rows))
        });
        let damage = self.tier.uploader.lock().damaged.len();
        // A new point is also due when more chunks are known to be damaged, or an operator has given up another data
        // shard as lost (*abandoned* it). A restore from an earlier point could not pass the last batches of that shard
        // if they have not reached the bucket.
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

    /// Whether each data shard has a restore point at or before its position. If not, the main shard waits without an
    /// error, because that first point can take hours, and the leader of the data shard reports its own failures.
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

    /// The restore point whose objects the next one can use. A damaged one is ignored.
    fn last_point(&self) -> Result<Option<(PointId, RestorePoint)>, BucketError> {
        let Some(id) = Listing::read(&self.tier.bucket)?.points.pop() else { return Ok(None) };
        match id.read(&self.tier.bucket) {
            Err(error @ BucketError::Unavailable { .. }) => Err(error),
            point => Ok(point.ok().map(|point| (id, point))),
        }
    }

    pub(super) fn take_point(&mut self) -> Result<PointId, TierError> {
        // `publish` stores this member's list of the chunks that it uses. It also removes the chunk lists that refer to
        // damaged chunks, so that the pin does not get them.
        self.tier.uploader.lock().publish(BTreeSet::new())?;
        // An *erasure* removes the data of a person. `clean_after` is the last one, if this point is free of its data.
        // That is checked before the views are dumped, because the dump can have erased data unless the erasure had
        // ended before it began.
        let erasures = self.main.erasures();
        let last_erasure = erasures.iter().last().map(|erasure| erasure.id.as_u128());
        let clean_after = if self.is_cleaned(&erasures)? { last_erasure } else { None };
        // The offsets that the views have stored are also read first, so the dump has at least this progress.
        let stored_offsets = self.tier.views.get().and_then(|views| views.holds().own());
        // The views are dumped before the checkpoint of the log, which must contain all that they have read.
        let view_pages = self.tier.views.get().map(|views| self.runtime.block_on(views.dump(None)));
        let view_pages = view_pages.transpose().map_err(TierError::Views)?;

        // The positions in the checkpoint are not known exactly, but lie between `before` and `after`.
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

        let mut point = RestorePoint { clean_after, ..RestorePoint::default() };
        // `files` gets the files that their chunk lists do not cover, and `file_indexes` their places in `point.files`.
        let mut file_indexes = Vec::new();
        let mut files = Vec::new();
        for file in pinned.files() {
            let chunks = if_exists(read_list(&chunk_list_path(&file.path)))?.unwrap_or_default();
            if chunks.iter().map(Chunk::bytes).sum::<u64>() != file.bytes {
                let split = self.split(file.path.clone(), file.bytes)?;
                file_indexes.push(point.files.len());
                files.push(if file.is_closed { split } else { split.with_growing_end()? });
            }
            point.files.push(chunks);
        }

        let previous = self.last_point()?;
        let mut uploader = self.tier.uploader.lock();
        let upload = uploader.begin(&files, previous.as_ref(), &|node| self.is_removed(node))?;
        let patch_age_ms_max = self.tier.options.patch_age_ms_max;
        let is_recent = previous.as_ref().is_some_and(|(last, _)| last.time.0.abs_diff(id.time.0) < patch_age_ms_max);
        let previous = previous.map(|(_, point)| point).unwrap_or_default();
        let mut hashes = self.hashes.successor(&self.tier.shard_dir.join(TEMPORARY_FILE));
        let mut parts = PartWriter {
            upload: &upload,
            bucket: &self.tier.bucket,
            // A patch keeps the bytes of the previous point, so that must be recent, and free of all erased data.
            may_patch: is_recent && previous.clean_after == last_erasure,
            now: id.time,
            patch_age_ms_max,
            earlier_hashes: &self.hashes,
            hashes: &mut hashes,
            stop: &self.stop,
        };

        let of_views = entries_of(view_pages.into_iter().flatten()).map(|entry| entry.map_err(TierError::Views));
        point.views = parts.write(of_views, &previous.views)?;
        point.index = parts.write(pinned.entries().map(|entry| Ok(entry?)), &previous.index)?;
        self.hashes = hashes;
        for (index, file) in file_indexes.iter().zip(&files) {
            point.files[*index] = upload.file(file)?.ok_or(TierError::MissingPinnedFile)?;
        }

        let own: Vec<Chunk> =
            file_indexes.iter().flat_map(|n| &point.files[*n]).chain(point.pages()).copied().collect();
        // This file puts the new objects into this member's next reference list, which keeps them from being deleted.
        replace(&self.tier.shard_dir, POINT_FILE, &encode_list(&own))?;

        if !(before.is_empty() && after.is_empty()) {
            self.wait_for_data_shards(&before, &after)?;
            positions::write(&self.tier.bucket, &id, &before)?;
        }
        id.write(&self.tier.bucket, &point)?;
        self.patched_since = point.patched_since();
        if let Some(views) = self.tier.views.get() {
            views.holds().set_in_bucket(stored_offsets);
        }
        tracing::info!(shard = self.tier.shard.0, lsn = entry.1.0, "stored a restore point in the bucket");
        Ok(id)
    }
}
