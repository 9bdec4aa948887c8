//! The *scrub*: a background pass that reads all files of a shard at a limited rate, once a day by default. Old records
//! are rarely read, so damage could otherwise stay unnoticed until the other copies are damaged too.
//!
//! It only reads. Each store records what is found, and is repaired as if a client's read had found it.
//!
//! A *shard* is one replicated log with its files: the WAL, the *segments* with the records of its partitions, and the
//! *index store*, a key-value store with all other state. Every node has shard 0 (`SHARD`), and can have replicas of
//! further ones.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use daybook::{DataDir, MEMBER_FILE, NODE_FILE, SHARD};
use daybook_handle::ShardHandle;
use daybook_kv::Store;
use daybook_settings::ScrubSettings;
use daybook_types::Lsn;
use daybook_upkeep::rewrite::{Pace, Stop};
use daybook_wal::Wal;
use rand::seq::SliceRandom;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// A server that has just started needs its disk for clients.
const FIRST_PAUSE_MAX: Duration = Duration::from_secs(60);
const WAL_READ_BYTES: usize = 1024 * 1024;
/// A segment file stays open for at least this long after its last use, and for at most twice as long.
const UNUSED_FILE_KEPT: Duration = Duration::from_secs(5);

/// Receives the bytes that were read, waits as the rate requires, and returns whether to continue.
type Worked<'a> = &'a mut dyn FnMut(u64) -> bool;

/// The files of one shard, except those of views.
pub(crate) struct ShardFiles {
    pub data: Weak<DataDir>,
    pub shard: ShardHandle,
    pub index: Weak<Store>,
    pub wal: Weak<Wal>,
}

/// Runs `pass` on another thread at the configured interval, until the future is dropped. The passes of a process run
/// one at a time, so the rate does not grow with the number of shards.
pub async fn repeat_scrub(settings: ScrubSettings, mut pass: impl Fn(Worked<'_>) + Send + 'static) {
    static TURN: Mutex<()> = Mutex::const_new(());
    let stop = Stop::default();
    let interval = Duration::from_millis(settings.interval_ms);
    let _running = stop.on_drop();

    let mut pause = interval.min(FIRST_PAUSE_MAX);
    loop {
        tokio::time::sleep(pause).await;
        let began = Instant::now();
        let _turn = TURN.lock().await;

        let mut pace = Pace::new(settings.bytes_per_second_max.0, stop.clone());
        let thread = spawn_blocking(move || {
            daybook_world::paced_scan(|| pass(&mut |bytes| pace.worked(bytes).is_ok()));
            pass
        });
        match thread.await {
            Ok(returned) => {
                pass = returned;
                pause = interval.saturating_sub(began.elapsed());
            }
            Err(error) => return tracing::error!(%error, "the scrub has panicked; restart the server"),
        }
    }
}

/// Writes the second copies of `node.toml` and `member.toml`, or replaces a damaged copy.
pub(crate) fn repair_text_files(data: &Path) {
    for path in [NODE_FILE, MEMBER_FILE].map(|name| data.join(name)) {
        match daybook_world::repair_durable(data, &path) {
            Ok(false) => {}
            Ok(true) => tracing::info!(file = %path.display(), "restored a missing or damaged copy of a file"),
            Err(error) => tracing::warn!(file = %path.display(), %error, "cannot restore the copies of a file"),
        }
    }
}

impl ShardFiles {
    /// Scrubs the files, and closes the unused ones, until the future is dropped.
    pub async fn maintain(self, settings: ScrubSettings) {
        // Damage that the index store finds while it merges tables shows only as a failed checkpoint.
        let mut status = self.shard.status();
        let index = self.index.clone();
        let after_failure = async move {
            let stop = Stop::default();
            let _running = stop.on_drop();
            if status.wait_for(|status| status.failure.is_some()).await.is_ok() {
                let _ = spawn_blocking(move || scrub_index(&index, &mut |_| stop.look().is_ok())).await;
            }
        };

        let segments = Arc::clone(self.shard.files());
        let close_unused = async move {
            loop {
                tokio::time::sleep(UNUSED_FILE_KEPT).await;
                segments.close_unused_files();
            }
        };

        tokio::join!(after_failure, close_unused, repeat_scrub(settings, move |worked| self.scrub(worked)));
    }

    fn scrub(&self, paced: Worked<'_>) {
        let worked = &mut |bytes| {
            metrics::counter!("daybook_scrub_bytes_total").increment(bytes);
            paced(bytes)
        };

        self.scrub_text_files();
        scrub_index(&self.index, worked);
        self.scrub_wal(worked);
        self.scrub_segments(worked);
        metrics::counter!("daybook_scrub_passes_total").increment(u64::from(self.shard.id() == SHARD));
    }

    fn scrub_text_files(&self) {
        let (Some(data), shard) = (self.data.upgrade(), self.shard.id()) else { return };
        if shard == SHARD {
            repair_text_files(&data.path);
        } else if let Err(error) = data.repair_replica_file(shard) {
            tracing::warn!(%shard, %error, "cannot restore the copies of the replica's file");
        }
    }

    /// Ends at the entry that is applied now, because the log can grow faster than it is read.
    fn scrub_wal(&self, worked: Worked<'_>) {
        let mut from = Lsn(0);
        let last = self.shard.applied();
        while let Some((next, bytes)) = self.wal.upgrade().and_then(|wal| wal.verify(from, WAL_READ_BYTES))
            && worked(bytes)
        {
            from = if next > last { Lsn(u64::MAX) } else { next };
        }
    }

    fn scrub_segments(&self, worked: Worked<'_>) {
        let partitions = self.shard.files().all();
        let mut segments: Vec<_> =
            partitions.iter().flat_map(|files| files.segments().into_iter().map(move |ends| (files, ends))).collect();
        // A server that is restarted before each pass ends must not always read the same ones.
        segments.shuffle(&mut rand::rng());

        while let Some((files, ends)) = segments.pop().filter(|_| worked(0)) {
            if let Err(error) = files.scrub(ends, worked)
                && !error.is_damage()
            {
                tracing::warn!(%error, "cannot verify a segment");
            }
            metrics::gauge!("daybook_scrub_pending_segments").set(segments.len() as f64);
        }
    }
}

fn scrub_index(index: &Weak<Store>, worked: Worked<'_>) {
    if let Some(index) = index.upgrade() {
        index.scrub(worked);
    }
}
