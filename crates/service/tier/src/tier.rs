//! Starts and stops the *tier* of one shard on this member: the part that keeps segments, restore points and the log in
//! a bucket.
//!
//! The node opens it before the shard, because the shard must read its files through the tier's `Disk`. Two threads
//! then run. One uploads the log. The other uploads segments and restore points, and deletes what has expired, so that
//! a large upload never delays the log. At a stop, the last entries are uploaded.
//!
//! A *restore point* is a whole checkpoint in the bucket. Files are stored as *chunks*, and each member publishes a
//! *reference list* with those that it uses, so that they are not deleted. Shard 0 is the main log of the cluster.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use daybook_bucket::Bucket;
use daybook_handle::{ShardHandle, StopSignal};
use daybook_shard::snapshot::Pins;
use daybook_shard::{ArchivedLog, ShardControl, Storage};
use daybook_types::{Lsn, ShardId, Term};
use daybook_upkeep::rewrite::Stop;
use daybook_view::ViewStates;
use daybook_wal::Wal;
use daybook_world::{Disk, DiskFile, RealDisk};
use metrics::Label;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use crate::archive_log::Archiver;
use crate::cache::ChunkCache;
use crate::disk::{DamagedChunks, TieredDisk};
use crate::error::TierError;
use crate::local_files::CACHE_DIR;
use crate::options::{TierDirectory, TierOptions};
use crate::positions::MAIN;
use crate::references::Listing;
use crate::upload::Uploader;
use crate::worker::Worker;

/// How long an orderly stop waits for the last entries to reach the bucket.
const STOP_WAIT_MAX: Duration = Duration::from_secs(15);
/// How often a lasting failure is logged.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The connection of a data directory to its bucket.
pub struct Tier {
    pub(crate) options: TierOptions,
    pub(crate) shard: ShardId,
    /// See [`TierDirectory::node_id`].
    pub(crate) owner: u32,
    /// The directory of this shard.
    pub(crate) bucket: Bucket,
    /// `tier.url`, which has a directory for each cluster.
    pub(crate) root: Bucket,
    pub(crate) cluster_id: String,
    pub(crate) shard_dir: PathBuf,
    pub(crate) disk: Arc<TieredDisk>,
    pub(crate) uploader: Mutex<Uploader>,
    /// Whether this data directory may write to the bucket. A copy of another directory may not.
    pub(crate) is_owner: Arc<AtomicBool>,
    pub(crate) views: OnceLock<Arc<dyn ViewStates>>,
    pub(crate) archived: ArchivedLog,
    /// The log in the bucket has a gap before this LSN.
    pub(crate) point_needed: AtomicU64,
    /// The bucket has the erasures up to this LSN.
    pub(crate) rules_stored_to: AtomicU64,
    /// The term in which this member leads, once it is known to be above all others in the bucket.
    pub(crate) claimed_term: Mutex<Term>,
    /// Another copy of this directory has written entries, which can have the terms and LSNs of this one's.
    pub(crate) has_other_history: Arc<AtomicBool>,
    /// The names of the threads whose last round has failed.
    pub(crate) failing_tasks: Mutex<BTreeSet<&'static str>>,
}

/// The disk of a stopped node, including the segments in its bucket. It never writes to the bucket.
pub fn offline_disk(
    options: &TierOptions,
    data: &TierDirectory,
    damaged: DamagedChunks,
) -> Result<Arc<dyn Disk>, TierError> {
    let Some(url) = &options.url else { return Ok(Arc::new(RealDisk::open(&data.path)?)) };
    let bucket = of_cluster(&Bucket::connect(url, &options.bucket)?, &data.cluster_id, data.shard);
    let lists = || crate::local_files::chunk_lists(&data.path.join(Storage::shard_dir(data.shard)));
    // With a wrong URL, a repair would regard all segments as lost.
    if damaged == DamagedChunks::ReadAsZeros && !lists()?.is_empty() && Listing::read(&bucket)?.lists.is_empty() {
        return Err(TierError::UnusedBucket { url: bucket.url() });
    }

    Ok(tiered_disk(&bucket, options, data, damaged)?)
}

impl Tier {
    /// Prepares the tier of one shard, or returns `None` if `tier.url` is empty. It sends no request, so a node can
    /// start while its bucket is unavailable.
    pub fn open(options: &TierOptions, data: &TierDirectory) -> Result<Option<Arc<Self>>, TierError> {
        let Some(url) = &options.url else { return Ok(None) };
        let root = Bucket::connect(url, &options.bucket)?;
        let bucket = of_cluster(&root, &data.cluster_id, data.shard);
        let shard_dir = data.path.join(Storage::shard_dir(data.shard));
        let disk = tiered_disk(&bucket, options, data, DamagedChunks::Fail)?;
        let uploader = Uploader::open(bucket.clone(), data.node_id, &shard_dir, data.incoming_dir.clone())?;
        let archived = ArchivedLog::default();
        archived.set(Lsn(0));
        tracing::info!(%bucket, "using object storage");
        Ok(Some(Arc::new(Self {
            options: options.clone(),
            shard: data.shard,
            owner: data.node_id,
            bucket,
            root,
            cluster_id: data.cluster_id.clone(),
            shard_dir,
            disk,
            is_owner: Arc::clone(&uploader.is_owner),
            has_other_history: Arc::clone(&uploader.has_other_history),
            uploader: Mutex::new(uploader),
            views: OnceLock::new(),
            archived,
            point_needed: AtomicU64::new(0),
            rules_stored_to: AtomicU64::new(0),
            claimed_term: Mutex::default(),
            failing_tasks: Mutex::default(),
        })))
    }

    /// The disk on which the shard must open its files.
    pub fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// The bucket's copy of a segment file, for a repair. Its cached chunks are discarded, because they can be damaged too.
    pub fn open_uncached(&self, path: &Path) -> Option<Arc<dyn DiskFile>> {
        self.disk.open_uncached(path)
    }

    /// How far the WAL may be purged.
    pub fn archived(&self) -> ArchivedLog {
        self.archived.clone()
    }

    /// Describes the copies of deleted events that remain in the bucket after a scavenge.
    pub fn remaining_copies(&self) -> String {
        let TierOptions { restore_window_ms, restore_point_interval_ms, interval_ms, patch_age_ms_max, .. } =
            self.options;
        let segments_ms = restore_window_ms + 2 * (restore_point_interval_ms + interval_ms);
        let minutes = segments_ms.div_ceil(60_000);
        let row_minutes = (segments_ms + patch_age_ms_max + restore_point_interval_ms).div_ceil(60_000);
        format!(
            "in {}: the old segments and log, for about {minutes} min after all members have run a scavenge; \
             the names of streams and the rows of views, for about {row_minutes} min",
            self.bucket
        )
    }

    /// Gives the tier access to the views. Restore points of shard 0 contain their state, so none is taken before this
    /// call.
    pub fn share_views(&self, views: Arc<dyn ViewStates>) {
        let _ = self.views.set(views);
    }

    /// Keeps the chunks that the incoming snapshot refers to from being deleted. The sender must keep that snapshot
    /// pinned until this returns, so that they are never without a reference. Blocks.
    pub fn hold_incoming(&self) -> Result<(), TierError> {
        let listing = self.uploader.lock().publish(BTreeSet::new())?;
        let has_others = listing.current().len() > 1 || !listing.points.is_empty();
        if has_others { Ok(()) } else { Err(TierError::NotShared { url: self.bucket.url() }) }
    }

    /// The directory of another shard, which is only read.
    pub(crate) fn bucket_of(&self, shard: ShardId) -> Bucket {
        of_cluster(&self.root, &self.cluster_id, shard)
    }

    /// The labels of this shard's metrics. The metrics of shard 0 have none.
    pub(crate) fn labels(&self) -> Vec<Label> {
        Vec::from_iter((self.shard != MAIN).then(|| Label::new("shard", self.shard.to_string())))
    }

    /// Does the background work until `signal`. `main` is shard 0. It must have ended before the engine closes.
    pub fn run(
        self: Arc<Self>,
        main: ShardHandle,
        shard: ShardHandle,
        control: ShardControl,
        wal: Weak<Wal>,
        pins: Pins,
        signal: StopSignal,
    ) -> impl Future<Output = ()> + use<> {
        shard.note_archived(Lsn(0));
        let stop = Stop::default();
        let checking = Arc::clone(&self).check_writes(main.clone(), control.clone());
        let mut status = shard.status();
        // `led` has the last term in which this member has led. At the stop, the log thread uploads the rest of that
        // term.
        let (leading, led) = tokio::sync::watch::channel(None);
        // The `Archiver` uploads the log, and the `Worker` does the other periodic work.
        let mut archiver = Archiver { tier: Arc::clone(&self), shard: shard.clone(), wal, position: None };
        let mut worker = Worker {
            tier: Arc::clone(&self),
            main,
            shard,
            control,
            pins,
            runtime: Handle::current(),
            stop: stop.clone(),
            waiting: HashMap::new(),
            reported_progress: None,
            collected: None,
            damage_at_point: 0,
            abandoned_at_point: 0,
            erased: Default::default(),
            hashes: Default::default(),
            patched_since: None,
        };
        worker.report_erasures("the bucket has not been examined yet");

        let for_segments = Arc::clone(&self);
        let for_log = Arc::clone(&self);
        let running = Running { bucket: self.bucket.clone(), stop: stop.clone() };
        let segments =
            spawn_blocking(move || repeat("segments", &for_segments, &worker.stop.clone(), || worker.round()));
        let (archiving, archived) = tokio::sync::oneshot::channel::<()>();
        let log = spawn_blocking(move || {
            repeat("log", &for_log, &stop, || archiver.round());
            let led = *led.borrow();
            if let Some(Err(error)) = led.map(|term| archiver.finish(term)) {
                tracing::warn!(%error, "the last entries are not in the bucket; the next start copies them");
            }
            drop(archiving);
        });

        async move {
            let note_terms = status.wait_for(|status| {
                leading.send_modify(|led| *led = status.leadership.map(|leadership| leadership.term).or(*led));
                false
            });
            let note_terms = async {
                drop(note_terms.await);
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = note_terms => {}
                () = signal.wait() => {}
                () = checking => {}
            }

            // The log thread gets a limited time for its last upload, and signals its end by dropping `archiving`.
            // Dropping `running` then closes the bucket, so that no request keeps the threads waiting.
            running.stop.request_stop();
            let _ = tokio::time::timeout(STOP_WAIT_MAX, archived).await;
            drop(running);
            if let Err(error) = segments.await.and(log.await) {
                tracing::error!(%error, "a thread of the object-store tier panicked");
            }

            // If the shard has only moved to another member, this process continues, and must not report its old
            // values.
            metrics::gauge!("daybook_tier_pending_bytes", self.labels()).set(0.0);
            metrics::gauge!("daybook_tier_local_bytes", self.labels()).set(0.0);
            metrics::gauge!("daybook_tier_bucket_only_bytes", self.labels()).set(0.0);
            metrics::gauge!("daybook_tier_bucket_bytes", self.labels()).set(0.0);
            metrics::gauge!("daybook_tier_cache_bytes", self.labels()).set(0.0);
            metrics::gauge!("daybook_tier_missing_chunks", self.labels()).set(0.0);
        }
    }
}

/// Stops the threads on drop, also if their task is cancelled.
struct Running {
    bucket: Bucket,
    stop: Stop,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.request_stop();
        self.bucket.close();
    }
}

/// The directory of a cluster's shard.
pub(crate) fn of_cluster(bucket: &Bucket, cluster_id: &str, shard: ShardId) -> Bucket {
    of_shard(&bucket.below(cluster_id), shard)
}

pub(crate) fn of_shard(cluster: &Bucket, shard: ShardId) -> Bucket {
    cluster.below(&format!("shard-{shard}"))
}

pub(crate) fn tiered_disk(
    bucket: &Bucket,
    options: &TierOptions,
    data: &TierDirectory,
    damaged: DamagedChunks,
) -> Result<Arc<TieredDisk>, TierError> {
    let dir = Storage::shard_dir(data.shard).join(CACHE_DIR);
    // Durably, because the shard's own directory may be new.
    RealDisk::open(&data.path)?.create_dir_all(&dir)?;
    let cache = ChunkCache::open(bucket.clone(), data.path.join(&dir), options.cache_bytes_max, options.share.clone())
        .map_err(|cause| TierError::File { verb: "empty", path: dir, cause })?;
    Ok(Arc::new(TieredDisk::open(&data.path, cache, damaged)?))
}

fn repeat(task: &'static str, tier: &Tier, stop: &Stop, mut round: impl FnMut() -> Result<(), TierError>) {
    let interval = Duration::from_millis(tier.options.interval_ms);
    let shard = tier.shard.0;
    let labels = [vec![Label::new("task", task)], tier.labels()].concat();
    let set_failing = |is: bool| {
        metrics::gauge!("daybook_tier_failing", labels.clone()).set(f64::from(is));
        let mut failing = tier.failing_tasks.lock();
        failing.remove(task);
        failing.extend(is.then_some(task));
    };

    let mut failures = 0_u64;
    let mut reported = None::<Instant>;
    loop {
        let began = Instant::now();
        match round() {
            Err(_) if stop.look().is_err() => break,
            Err(error) => {
                failures += 1;
                let error = error.to_string();
                if failures == 1 {
                    tracing::warn!(task, shard, error, "object storage failed; trying again");
                } else if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                    reported = Some(Instant::now());
                    tracing::error!(task, shard, error, "object storage is failing; local data is kept");
                }
            }
            Ok(()) if failures > 0 => {
                failures = 0;
                reported = None;
                tracing::info!(task, shard, "object storage works again");
            }
            Ok(()) => {}
        }
        set_failing(failures > 0);
        let pause = if failures > 0 { interval } else { interval.saturating_sub(began.elapsed()) };
        if stop.sleep(pause).is_err() {
            break;
        }
    }

    set_failing(false);
}
