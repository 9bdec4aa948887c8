//! Builds a shard from a restore point and the log after it. The objects of the original cluster are only read.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use daybook::{DataDir, SHARD};
use daybook_apply::ShardState;
use daybook_kv::Store;
use daybook_segment::chunk_list_path;
use daybook_settings::{BucketUrl, TierSettings};
use daybook_shard::{Replay, Storage};
use daybook_snapshot::{Import, Origin};
use daybook_types::{Lsn, Term, TimestampMs};
use daybook_wal::Record;
use daybook_world::{Disk, RealDisk};

use crate::bucket::{Bucket, in_parallel};
use crate::chunk::{Chunk, encode_list, positioned};
use crate::disk::DamagedChunks;
use crate::history::{LogPart, Restorable};
use crate::local_files::{TAKE_OVER_FILE, replace, write_synced};
use crate::references::{Listing, PointId};
use crate::tier::{of_cluster, tiered_disk};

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
    settings: TierSettings,
    url: BucketUrl,
    bucket: Bucket,
    points: Vec<PointId>,
    parts: Vec<LogPart>,
    first_lsn_max: Lsn,
}

impl BucketRestore {
    /// The clusters that have a restore point below `url`, which is the value of their `tier.url`.
    pub fn find(url: &BucketUrl, settings: &TierSettings) -> anyhow::Result<Vec<Self>> {
        let (root, mut found) = (Bucket::connect(url, settings)?, Vec::new());
        for cluster_id in root.directories()? {
            let bucket = of_cluster(&root, &cluster_id);
            let (points, parts) = (Listing::read(&bucket)?.points, LogPart::list(&bucket)?);
            if !points.is_empty() {
                found.push(Self {
                    cluster_id,
                    settings: settings.clone(),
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
        data: &DataDir,
        views_dir: &Path,
        target: RestoreTarget,
        keep_in_bucket: bool,
        progress: &mut dyn FnMut(u64),
    ) -> anyhow::Result<(Arc<Store>, Origin)> {
        let (point, dir) = (self.point_for(target)?, Storage::shard_dir(SHARD));
        let (mut disk, mut own): (Arc<dyn Disk>, _) = (Arc::new(RealDisk::open(&data.path)?), None);
        if keep_in_bucket {
            let root = Bucket::connect(self.settings.url.as_ref().unwrap_or(&self.url), &self.settings)?;
            let own = own.insert(of_cluster(&root, &data.cluster_id));
            disk = tiered_disk(own, &self.settings, data, DamagedChunks::Fail)?;
            replace(&data.path.join(&dir), TAKE_OVER_FILE, &[])?;
        }
        let kv = Arc::new(self.copy_point(point, data, views_dir, own.as_ref(), progress)?);
        let mut replay = Replay::open(&disk, &dir, Arc::clone(&kv), Box::new(ShardState::restore(&kv)?))?;
        let lsn = self.replay(&mut replay, point.entry, target, progress)?;
        replay.checkpoint()?;
        let origin = Origin { cluster_id: self.cluster_id.clone(), lsn, time: Storage::checkpoint_time(&kv)? };
        Ok((kv, origin))
    }

    fn point_for(&self, target: RestoreTarget) -> anyhow::Result<PointId> {
        let reaches = |point: &&PointId| match target {
            RestoreTarget::Latest => true,
            RestoreTarget::Lsn(lsn) => (point.entry.1..=Restorable::of(point, &self.parts).last).contains(&lsn),
            RestoreTarget::Time(time) => point.time <= time,
        };
        let found = self.points.iter().filter(|point| point.entry.1 <= self.first_lsn_max).rfind(reaches).copied();
        found.with_context(|| format!("{} cannot restore that LSN or time; --list shows what it can", self.url))
    }

    fn copy_point(
        &self,
        id: PointId,
        data: &DataDir,
        views_dir: &Path,
        own: Option<&Bucket>,
        progress: &mut dyn FnMut(u64),
    ) -> anyhow::Result<Store> {
        let point = id.read(&self.bucket)?;
        let mut import = Import::begin(&data.path.join(Storage::shard_dir(SHARD)), daybook_kv::Options::default())?;
        for page in &point.pages {
            import.add_page(page.download(&self.bucket)?)?;
            progress(page.bytes());
        }
        let pages = point.views.iter().map(|page| page.download(&self.bucket).map_err(|error| error.to_string()));
        daybook_view::import_dump(pages, views_dir)
            .map_err(|error| anyhow::anyhow!("can't restore the materialized views: {error}"))?;
        let files = import.files();
        let lengths = point.files.iter().map(|chunks| chunks.iter().map(Chunk::bytes).sum::<u64>());
        let is_consistent = lengths.eq(files.iter().map(|file| file.bytes));
        ensure!(is_consistent, self.bucket.damaged(&id.name(), "its files do not match its index store"));
        for (file, chunks) in files.iter().zip(&point.files) {
            fs::create_dir_all(file.path.parent().unwrap_or(&data.path))?;
            match own.filter(|_| file.is_closed) {
                Some(own) => self.copy_chunks(chunks, own, data.node_id, &file.path),
                None => self.download(chunks, &file.path),
            }
            .with_context(|| format!("can't restore {}", file.path.display()))?;
            progress(file.bytes);
        }
        Ok(import.finish()?)
    }

    fn download(&self, chunks: &[Chunk], path: &Path) -> anyhow::Result<()> {
        let file = File::create(path)?;
        in_parallel(&positioned(chunks), |(at, chunk)| Ok(file.write_all_at(&chunk.download(&self.bucket)?, *at)?))?;
        Ok(file.sync_all()?)
    }

    fn copy_chunks(&self, chunks: &[Chunk], to: &Bucket, node: u32, path: &Path) -> anyhow::Result<()> {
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
    ) -> anyhow::Result<Lsn> {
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
                    let lsn = last.1;
                    bail!("the log in the bucket has a gap after LSN {lsn}; use --to-lsn {lsn}, or see --list");
                }
                break;
            };
            progress(record.payload.len() as u64);
            if !replay.apply(&record, until).with_context(|| format!("can't apply the entry at LSN {}", record.lsn))? {
                break;
            }
            last = (record.term, record.lsn);
        }
        Ok(last.1)
    }

    fn entries_after(&self, entry: (Term, Lsn)) -> anyhow::Result<Vec<Record>> {
        for part in self.parts.iter().rev().filter(|part| part.continues(entry.1)) {
            let records = part.read_after(&self.bucket, entry);
            let records = records.with_context(|| format!("can't restore beyond LSN {}", entry.1))?;
            if !records.is_empty() {
                return Ok(records);
            }
        }
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests;
