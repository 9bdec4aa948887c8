//! One round of the periodic work with the bucket, which each member runs for each of its shards.
//!
//! Every member uploads its *closed* segments, which no longer grow, and removes local copies above the limits. A
//! follower waits for the leader's upload, so that it finds most of its data already there. The leader also stores a
//! *restore point*, which is a whole checkpoint, when one is due, and deletes the objects that are no longer needed.
//!
//! Files are stored as *chunks*, and a local *chunk list* names those of one file. Each member *publishes* a reference
//! list with all chunks that it uses, and to *collect* is to delete the others. `MAIN`, or shard 0, is the main log. A
//! *data shard* is a further log with the records of some partitions.
//!
//! `Tier` (in `tier.rs`) has the shard's directory in the bucket, and the `uploader`, which publishes the reference
//! list. Before a leader writes, it *claims* its Raft term: it checks that no other process has stored anything in that
//! term or a later one (`term.rs`). An *erasure* removes the data of a person, also from the bucket
//! (`worker/erase.rs`). The argument of `follow_erasures` says whether this member leads.

mod erase;
mod evict;
mod restore_point;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_bucket::BucketError;
use daybook_handle::ShardHandle;
use daybook_shard::snapshot::{Pins, seal};
use daybook_shard::{MemberId, ShardControl};
use daybook_types::codec::Reader;
use daybook_types::{Lsn, NodeId, TimestampMs};
use daybook_upkeep::rewrite::Stop;
use tokio::runtime::Handle;

use self::erase::ErasureProgress;
use self::evict::ClosedFile;
use crate::chunk::{Chunk, encode_list};
use crate::delete_expired::{expire, expire_before, garbage, stored_chunks};
use crate::error::TierError;
use crate::local_files::{POINT_FILE, TEMPORARY_FILE, if_exists, write_synced};
use crate::parts::HashCache;
use crate::positions::{self, MAIN};
use crate::tier::Tier;
use crate::transfer::get_sealed;
use crate::upload::SplitFile;

/// The checkpoint whose closed segments the leader has uploaded. It only prevents duplicate uploads.
const PROGRESS_OBJECT: &str = "progress";
/// After this many bytes or files of uploads, local files are removed.
const GROUP_BYTES: u64 = 256 * 1024 * 1024;
const GROUP_FILES_MAX: usize = 1000;

pub(crate) struct Worker {
    pub tier: Arc<Tier>,
    /// Shard 0, which can be `shard` itself.
    pub main: ShardHandle,
    pub shard: ShardHandle,
    pub control: ShardControl,
    pub pins: Pins,
    pub runtime: Handle,
    pub stop: Stop,
    /// For each file that is not uploaded, the LSN at which it was first seen closed.
    pub waiting: HashMap<PathBuf, Lsn>,
    pub reported_progress: Option<Lsn>,
    pub collected: Option<Instant>,
    /// The number of damaged chunks that were known at the last restore point.
    pub damage_at_point: usize,
    /// The number of data shards that were abandoned at the last restore point.
    pub abandoned_at_point: usize,
    pub erased: ErasureProgress,
    /// The hashes of the entries in the last restore point of this process, while it leads. The next one makes its
    /// patches from them.
    pub hashes: HashCache,
    /// The time of the oldest patch in that restore point.
    pub patched_since: Option<TimestampMs>,
}

impl Worker {
    pub fn round(&mut self) -> Result<(), TierError> {
        self.run_steps().inspect_err(|error| {
            // Every round needs all chunk lists, so the repair must not wait until a reader finds the damage.
            if let TierError::ChunkList { file, cause } = error
                && daybook_world::is_damage(cause)
            {
                self.shard.files().report_file(file, error);
            }
            self.report_erasures(&error.to_string());
        })
    }

    /// Eviction, uploads, the restore point, deletions and erasures are each tried, even if another of them has failed.
    /// The round ends early if the local files cannot be listed or changed, the references cannot be published, or the
    /// term cannot be claimed, because the later steps rely on those.
    fn run_steps(&mut self) -> Result<(), TierError> {
        let status = self.shard.status().borrow().clone();
        if status.snapshot_needed.is_some() {
            return Ok(());
        }

        // This call also notes in each partition which segments are only in the bucket. Background readers need that at
        // once, so it comes before the check whether this member has caught up.
        let files = self.closed_files()?;
        if !status.caught_up {
            return Ok(());
        }

        let mut uploader = self.tier.uploader.lock();
        let last_point = uploader.publish(BTreeSet::new())?.points.pop();
        let cache_bytes = self.tier.disk.cache.retain(|chunk| uploader.held().binary_search(chunk).is_ok());
        drop(uploader);
        metrics::gauge!("daybook_tier_cache_bytes", self.tier.labels()).set(cache_bytes as f64);
        if let Some(point) = last_point {
            metrics::gauge!("daybook_tier_restore_point_lsn", self.tier.labels()).set(point.entry.1.0 as f64);
        }
        let evicted = self.evict(&files);
        let Some(leadership) = status.leadership else {
            self.hashes = HashCache::default();
            // This file keeps the chunks of the last restore point that this member took as the leader. The new leader
            // can use them for its own first restore point, so they are released only when that exists.
            if last_point.is_some_and(|point| point.entry.0 >= status.term) {
                if_exists(fs::remove_file(self.tier.shard_dir.join(POINT_FILE)))?;
            }
            let ready = self.uploaded_by_leader(&files).map_err(TierError::from);
            let uploaded = ready.and_then(|ready| self.upload(ready));
            return evicted.and(uploaded).and(self.follow_erasures(false));
        };
        if let Some(used) = self.tier.claim_term(leadership.term)? {
            return self.skip_terms(leadership.term, &used).and(evicted);
        }
        // A region that is cut off can keep its leader after a promotion. That leader must not delete anything.
        if let Some(later) = last_point.filter(|point| point.entry.0 > leadership.term && self.shard.is_replicated()) {
            return Err(TierError::TermInUse {
                url: self.tier.bucket.below(&later.name()).url(),
                term: leadership.term,
            });
        }
        let uploaded = self.upload(files.iter().filter(|file| !file.is_uploaded).collect());
        let reported = self.report_progress(status.checkpoint);
        let taken =
            self.take_point_if_due(last_point, leadership.term).map_err(|error| TierError::RestorePoint(error.into()));
        let collected = self.collect_if_due().map_err(|error| TierError::Collect(error.into()));
        evicted.and(uploaded).and(reported).and(taken).and(collected).and(self.follow_erasures(true))
    }

    /// A follower waits for the leader, so that it finds its chunks in the bucket.
    fn uploaded_by_leader<'a>(&mut self, files: &'a [ClosedFile]) -> Result<Vec<&'a ClosedFile>, BucketError> {
        let earlier = std::mem::take(&mut self.waiting);
        let now = self.shard.applied();
        let since = |file: &ClosedFile| (file.path.clone(), earlier.get(&file.path).copied().unwrap_or(now));
        self.waiting = files.iter().filter(|file| !file.is_uploaded).map(since).collect();
        if self.waiting.is_empty() {
            return Ok(Vec::new());
        }
        let progress = match get_sealed(&self.tier.bucket, PROGRESS_OBJECT, Reader::u64) {
            Err(BucketError::Missing { .. }) => Lsn(0),
            progress => Lsn(progress?),
        };
        Ok(files.iter().filter(|file| self.waiting.get(&file.path).is_some_and(|since| *since <= progress)).collect())
    }

    fn report_progress(&mut self, checkpoint: Lsn) -> Result<(), TierError> {
        if self.shard.is_replicated() && self.reported_progress != Some(checkpoint) {
            self.tier.uploader.lock().publish(BTreeSet::new())?;
            self.tier.bucket.put(PROGRESS_OBJECT, seal(|out| out.u64(checkpoint.0)))?;
            self.reported_progress = Some(checkpoint);
        }
        Ok(())
    }

    /// A file that cannot be read is reported after the others are uploaded.
    fn upload(&self, files: Vec<&ClosedFile>) -> Result<(), TierError> {
        let mut group = Vec::new();
        let mut bytes = 0;
        let mut result = Ok(());
        for (number, file) in (1..).zip(&files) {
            self.stop.look()?;
            match self.split(file.path.clone(), file.bytes) {
                Ok(split) => group.push(split),
                Err(error) if file.path.exists() => result = Err(error),
                Err(_) => {}
            }
            bytes += file.bytes;
            if !group.is_empty() && (bytes >= GROUP_BYTES || group.len() == GROUP_FILES_MAX || number == files.len()) {
                self.upload_group(&std::mem::take(&mut group))?;
                self.evict(&self.closed_files()?)?;
                bytes = 0;
            }
        }
        result
    }

    /// Verifies the file first, because the checksums of chunks would make damage look valid.
    fn split(&self, path: PathBuf, bytes: u64) -> Result<SplitFile, TierError> {
        self.shard.files().scrub_file(&path, &mut |_| self.stop.look().is_ok())?;
        SplitFile::read(path, bytes, &self.stop)
    }

    fn upload_group(&self, files: &[SplitFile]) -> Result<(), TierError> {
        let mut uploader = self.tier.uploader.lock();
        let upload = uploader.begin(files, None, &|node| self.is_removed(node))?;
        let list = self.tier.shard_dir.join(TEMPORARY_FILE);
        for file in files {
            let Some(chunks) = upload.file(file)? else { continue };
            write_synced(&list, &encode_list(&chunks))
                .and_then(|()| self.tier.disk.attach(&list, &file.path))
                .map_err(|cause| TierError::File { verb: "write the chunk list of", path: file.path.clone(), cause })?;
        }
        Ok(())
    }

    fn collect_if_due(&mut self) -> Result<(), TierError> {
        let interval = Duration::from_millis(self.tier.options.restore_point_interval_ms);
        if self.collected.is_some_and(|at| at.elapsed() < interval) {
            return Ok(());
        }

        match self.collect() {
            // After a migration, the chunks of the earlier restore points are unknown. So all stay until those expire.
            Err(TierError::Bucket(BucketError::Unsupported { .. })) => self.collected = Some(Instant::now()),
            collected => _ = collected?,
        }
        Ok(())
    }

    /// Deletes the expired restore points, and then the chunks that nothing refers to. Returns false, and deletes
    /// nothing, while the clock is not trusted, because a wrong time could expire points that are needed.
    fn collect(&mut self) -> Result<bool, TierError> {
        let Tier { bucket, options, .. } = &*self.tier;
        let Some(now) = self.shard.clock().trusted_ms() else { return Ok(false) };

        if self.tier.shard == MAIN {
            let window = TimestampMs(now.saturating_sub_unsigned(options.restore_window_ms))..=TimestampMs(now);
            expire(bucket, window, &|node| self.is_removed(node))?;
            positions::expire(bucket)?;
        } else {
            self.expire_unneeded_points()?;
        }

        let members = self.owners();
        let chunks = stored_chunks(bucket)?;
        self.note_missing(&chunks);
        bucket.delete(garbage(bucket, chunks, &members)?.iter().map(Chunk::name))?;
        self.collected = Some(Instant::now());
        Ok(true)
    }

    /// Deletes the restore points of a data shard that shard 0 no longer needs. It has no restore window of its own.
    fn expire_unneeded_points(&self) -> Result<(), BucketError> {
        let needed = positions::oldest_needed(&self.tier.bucket_of(MAIN), self.tier.shard)?;
        expire_before(&self.tier.bucket, needed, &|node| self.is_removed(node))
    }

    /// The members that must have a reference list.
    fn owners(&self) -> Vec<u32> {
        let owner = |id: MemberId| if self.tier.shard == MAIN { id.node.0 } else { id.incarnation };
        self.shard.members().iter().map(|member| owner(member.id)).filter(|owner| !self.is_removed(*owner)).collect()
    }

    fn note_missing(&self, stored: &HashSet<Chunk>) {
        let mut uploader = self.tier.uploader.lock();
        let missing: Vec<Chunk> = uploader.held().iter().copied().filter(|chunk| !stored.contains(chunk)).collect();
        metrics::gauge!("daybook_tier_bucket_bytes", self.tier.labels())
            .set(stored.iter().map(Chunk::bytes).sum::<u64>() as f64);
        metrics::gauge!("daybook_tier_missing_chunks", self.tier.labels()).set(missing.len() as f64);
        if let Some(new) = missing.iter().find(|chunk| !uploader.damaged.contains(chunk)) {
            let error = BucketError::Missing { url: self.tier.bucket.below(&new.name()).to_string() };
            tracing::error!(count = missing.len(), %error, "the bucket has lost objects");
        }
        uploader.damaged.extend(missing);
    }

    /// Whether the owner of a reference list is gone. `owner` is a node id in shard 0. In a data shard, it is the
    /// *incarnation* of a replica, a number that each new replica gets. Once true, the answer stays true.
    fn is_removed(&self, owner: u32) -> bool {
        if self.tier.shard == MAIN {
            return self.main.member_infos().is_removed(NodeId(owner));
        }

        // Incarnations only grow, so a higher one belongs to a plan that this member has not applied yet.
        let map = self.main.shard_map().borrow().clone();
        map.shards.get(&self.tier.shard).is_some_and(|info| {
            let known = || info.all_replicas().map(|member| member.incarnation);
            known().all(|known| known != owner) && known().any(|known| known > owner)
        })
    }
}
