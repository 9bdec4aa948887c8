//! Builds a shard from a restore point and the log after it. The objects of the original cluster are only read.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use daybook_apply::ShardState;
use daybook_bucket::{Bucket, BucketUrl};
use daybook_kv::Store;
use daybook_segment::chunk_list_path;
use daybook_shard::{Replay, Storage};
use daybook_snapshot::{Import, Origin};
use daybook_types::{Lsn, ShardId, Term, TimestampMs};
use daybook_wal::Record;
use daybook_world::{Disk, RealDisk};

use crate::chunk::{Chunk, encode_list, positioned};
use crate::disk::DamagedChunks;
use crate::error::{RestoreError, TierError};
use crate::history::{LogPart, Restorable};
use crate::local_files::{TAKE_OVER_FILE, replace, write_synced};
use crate::options::{TierDirectory, TierOptions};
use crate::references::{Listing, PointId};
use crate::tier::{of_cluster, tiered_disk};
use crate::transfer::in_parallel;

/// The last entry that a restore applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreTarget {
    Latest,
    Lsn(Lsn),
    /// The last entry that is not later.
    Time(TimestampMs),
}

/// The restore points and the log of one cluster.
#[derive(Debug)]
pub struct BucketRestore {
    pub cluster_id: String,
    options: TierOptions,
    url: BucketUrl,
    bucket: Bucket,
    points: Vec<PointId>,
    parts: Vec<LogPart>,
    first_lsn_max: Lsn,
}

impl BucketRestore {
    /// The clusters that have a restore point below `url`, which is the value of their `tier.url`.
    pub fn find(url: &BucketUrl, options: &TierOptions, shard: ShardId) -> Result<Vec<Self>, RestoreError> {
        let (root, mut found) = (Bucket::connect(url, &options.bucket)?, Vec::new());
        for cluster_id in root.directories()? {
            let bucket = of_cluster(&root, &cluster_id, shard);
            let (points, parts) = (Listing::read(&bucket)?.points, LogPart::list(&bucket)?);
            if !points.is_empty() {
                found.push(Self {
                    cluster_id,
                    options: options.clone(),
                    url: url.clone(),
                    bucket,
                    points,
                    parts,
                    first_lsn_max: Lsn(u64::MAX),
                });
            }
        }
        Ok(found)
    }

    /// One range for each restore point, oldest first.
    pub fn restorable(&self) -> Vec<Restorable> {
        self.points.iter().map(|point| Restorable::of(point, &self.parts)).collect()
    }

    /// Ignores the restore points after `lsn`, for example because one is damaged. Their entries are applied from the log.
    pub fn start_no_later_than(&mut self, lsn: Lsn) {
        self.first_lsn_max = lsn;
    }

    /// Builds the shard of the new directory `data`, without a WAL. Returns its index store and the entry that was
    /// reached. With `keep_in_bucket`, closed segments are copied to the new cluster's part of the bucket instead of the
    /// disk. `progress` receives byte counts. Fails if the target cannot be reached exactly, or if an object is damaged.
    pub fn restore(
        &self,
        data: &TierDirectory,
        views_dir: &Path,
        target: RestoreTarget,
        keep_in_bucket: bool,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(Arc<Store>, Origin), RestoreError> {
        let (point, dir) = (self.point_for(target)?, Storage::shard_dir(data.shard));
        let (mut disk, mut own): (Arc<dyn Disk>, _) = (Arc::new(RealDisk::open(&data.path)?), None);
        if keep_in_bucket {
            let root = Bucket::connect(self.options.url.as_ref().unwrap_or(&self.url), &self.options.bucket)?;
            let own = own.insert(of_cluster(&root, &data.cluster_id, data.shard));
            disk = tiered_disk(own, &self.options, data, DamagedChunks::Fail)?;
            replace(&data.path.join(&dir), TAKE_OVER_FILE, &[])?;
        }
        let kv = Arc::new(self.copy_point(point, data, views_dir, own.as_ref(), progress)?);
        let mut replay = Replay::open(&disk, &dir, Arc::clone(&kv), Box::new(ShardState::restore(&kv)?))?;
        let lsn = self.replay(&mut replay, point.entry, target, progress)?;
        replay.checkpoint()?;
        let origin = Origin { cluster_id: self.cluster_id.clone(), lsn, time: Storage::checkpoint_time(&kv)? };
        Ok((kv, origin))
    }

    fn point_for(&self, target: RestoreTarget) -> Result<PointId, RestoreError> {
        let reaches = |point: &&PointId| match target {
            RestoreTarget::Latest => true,
            RestoreTarget::Lsn(lsn) => (point.entry.1..=Restorable::of(point, &self.parts).last).contains(&lsn),
            RestoreTarget::Time(time) => point.time <= time,
        };
        let found = self.points.iter().filter(|point| point.entry.1 <= self.first_lsn_max).rfind(reaches).copied();
        found.ok_or_else(|| RestoreError::OutOfRange { url: self.url.clone() })
    }

    fn copy_point(
        &self,
        id: PointId,
        data: &TierDirectory,
        views_dir: &Path,
        own: Option<&Bucket>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Store, RestoreError> {
        let point = id.read(&self.bucket)?;
        let mut import =
            Import::begin(&data.path.join(Storage::shard_dir(data.shard)), daybook_kv::Options::default())?;
        for page in &point.pages {
            import.add_page(page.download(&self.bucket)?)?;
            progress(page.bytes());
        }
        let pages = point.views.iter().map(|page| page.download(&self.bucket).map_err(|error| error.to_string()));
        daybook_view::import_dump(pages, views_dir).map_err(RestoreError::Views)?;
        let files = import.files();
        let lengths = point.files.iter().map(|chunks| chunks.iter().map(Chunk::bytes).sum::<u64>());
        let is_consistent = lengths.eq(files.iter().map(|file| file.bytes));
        if !is_consistent {
            return Err(self.bucket.damaged(&id.name(), "its files do not match its index store").into());
        }

        for (file, chunks) in files.iter().zip(&point.files) {
            fs::create_dir_all(file.path.parent().unwrap_or(&data.path))?;
            match own.filter(|_| file.is_closed) {
                Some(own) => self.copy_chunks(chunks, own, data.node_id, &file.path),
                None => self.download(chunks, &file.path),
            }
            .map_err(|cause| RestoreError::File { path: file.path.clone(), cause: cause.into() })?;
            progress(file.bytes);
        }
        Ok(import.finish()?)
    }

    fn download(&self, chunks: &[Chunk], path: &Path) -> Result<(), TierError> {
        let file = File::create(path)?;
        in_parallel(&positioned(chunks), |(at, chunk)| Ok(file.write_all_at(&chunk.download(&self.bucket)?, *at)?))?;
        Ok(file.sync_all()?)
    }

    fn copy_chunks(&self, chunks: &[Chunk], to: &Bucket, node: u32, path: &Path) -> Result<(), TierError> {
        let copies = in_parallel(chunks, |chunk| {
            let copy = Chunk { content: chunk.content, node, sequence: 0 };
            to.put(&copy.name(), chunk.download(&self.bucket)?)?;
            Ok(copy)
        })?;
        Ok(write_synced(&chunk_list_path(path), &encode_list(&copies))?)
    }

    /// Returns the last LSN that was applied.
    fn replay(
        &self,
        replay: &mut Replay,
        mut last: (Term, Lsn),
        target: RestoreTarget,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Lsn, RestoreError> {
        let until = if let RestoreTarget::Time(time) = target { time } else { TimestampMs(i64::MAX) };
        let mut records = Vec::new().into_iter();
        while target != RestoreTarget::Lsn(last.1) {
            if records.as_slice().is_empty() {
                records = self.entries_after(last)?.into_iter();
            }
            let Some(record) = records.next() else {
                let mut ends =
                    self.parts.iter().map(|part| part.last).chain(self.points.iter().map(|point| point.entry));
                if matches!(target, RestoreTarget::Lsn(_)) || ends.any(|end| end > last) {
                    return Err(RestoreError::Gap { lsn: last.1 });
                }
                break;
            };
            progress(record.payload.len() as u64);
            if !replay.apply(&record, until).map_err(|cause| RestoreError::Apply { lsn: record.lsn, cause })? {
                break;
            }
            last = (record.term, record.lsn);
        }
        Ok(last.1)
    }

    fn entries_after(&self, entry: (Term, Lsn)) -> Result<Vec<Record>, RestoreError> {
        for part in self.parts.iter().rev().filter(|part| part.continues(entry.1)) {
            let records = part.read_after(&self.bucket, entry);
            let records = records.map_err(|cause| RestoreError::UnreadableLog { lsn: entry.1, cause })?;
            if !records.is_empty() {
                return Ok(records);
            }
        }
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests;
