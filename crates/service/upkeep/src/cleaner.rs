//! The *cleaner*: the background thread that runs retention and compaction, as in Kafka.
//!
//! At intervals, it advances the start of the partitions that exceed their limits, and compacts the partition that
//! needs it most. The leader of a partition proposes both as commands, and the cleaner of every member then rewrites
//! that member's own files. This file has the loop and its options. The steps are in `propose_trims.rs` and
//! `compact.rs`.
//!
//! The *main shard* is the log that every member has. The records of a partition can instead be in a *data shard*, a
//! further log of which some members have a *replica*. The shard with the files of a partition is its *holder*.
//!
//! The cleaner also merges small batches into larger ones. A *hold* is the first offset that a table, a view or a sink
//! has not read yet. `Stop::look` fails once a stop was requested.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use daybook_handle::{Definitions, ShardHandle, StopSignal};
use daybook_types::PartitionId;
use daybook_world::Clock;
use tokio::runtime::Handle;

use crate::error::CleanerError;
use crate::holds::{HeldRecords, HoldList, Holds};
use crate::key_ranges::KeyRanges;
use crate::needed_tombstones::IdentifyRows;
use crate::rewrite::Stop;
use crate::small_batches::SmallBatches;

/// Check intervals and resource limits.
#[derive(Clone, Debug)]
pub struct Options {
    /// Time between retention checks, and before the first. Kafka's `log.retention.check.interval.ms`.
    pub retention_interval: Duration,
    /// Time between compaction checks when there was nothing to compact. Kafka's `log.cleaner.backoff.ms`.
    pub compaction_interval: Duration,
    /// Read and written by compaction. Kafka's `log.cleaner.io.max.bytes.per.second`.
    pub bytes_per_second_max: u64,
    /// Memory for the keys of one compaction. Kafka's `log.cleaner.dedupe.buffer.size`.
    pub key_map_bytes_max: u64,
    /// Whether a table reads the last row of each key from the named topic. The caller provides this, because it needs the SQL parser.
    pub has_keyed_table: fn(&Definitions, &str) -> bool,
    /// How the tables of the named topic identify rows, if not by the bytes of keys. The caller provides this too.
    pub row_identities: fn(&ShardHandle, &str) -> Result<Vec<IdentifyRows>, String>,
    /// Reports which records the tables, views and sinks have not read yet, and so must be kept.
    pub holds: Arc<dyn Holds>,
    /// Receives the time of the next retention check, as a value of [`Clock::elapsed_ms`].
    pub next_retention_ms: Arc<AtomicI64>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            retention_interval: Duration::from_secs(300),
            compaction_interval: Duration::from_secs(15),
            bytes_per_second_max: 64 * 1024 * 1024,
            key_map_bytes_max: 128 * 1024 * 1024,
            has_keyed_table: |_, _| false,
            row_identities: |_, _| Ok(Vec::new()),
            holds: Arc::new(HeldRecords::default()),
            next_retention_ms: Arc::default(),
        }
    }
}

/// Retention and compaction. The leader of a partition decides both, and every member compacts its own files, in the main
/// shard and in its replicas. It can stop at any point without losing data.
#[derive(Debug)]
pub struct Cleaner {
    pub clock: Arc<dyn Clock>,
    pub options: Options,
}

/// Runs one cleaning step at a time on the caller's thread, which must not belong to an async runtime.
#[derive(Debug)]
pub struct Worker {
    pub(crate) shard: ShardHandle,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) options: Options,
    pub(crate) runtime: Handle,
    pub(crate) stop: Stop,
    /// Partitions that could not be compacted, and when.
    pub(crate) failed: HashMap<PartitionId, Instant>,
    pub(crate) small_batches: HashMap<PartitionId, SmallBatches>,
    /// The lowest and highest keys of the batches of one partition that is likely to need another pass.
    pub(crate) key_ranges: Option<(PartitionId, KeyRanges)>,
    pub(crate) started: Instant,
}

impl Cleaner {
    pub async fn run(self, shard: ShardHandle, stop: StopSignal) {
        let worker = Worker::new(shard, self.clock, self.options);
        let guard = worker.stop().on_drop();
        let thread = tokio::task::spawn_blocking(move || daybook_world::paced_scan(|| worker.run()));
        stop.wait().await;
        drop(guard);
        if let Err(error) = thread.await {
            tracing::error!(%error, "the thread for retention and compaction panicked");
        }
    }
}

impl Worker {
    /// Creates a worker for the partitions of `shard`.
    ///
    /// # Panics
    /// If called outside a tokio runtime.
    pub fn new(shard: ShardHandle, clock: Arc<dyn Clock>, options: Options) -> Self {
        let stop = Stop::default();
        let failed = HashMap::new();
        Self {
            shard,
            clock,
            options,
            runtime: Handle::current(),
            stop,
            failed,
            small_batches: HashMap::new(),
            key_ranges: None,
            started: Instant::now(),
        }
    }

    /// The signal that stops this worker.
    pub fn stop(&self) -> Stop {
        self.stop.clone()
    }

    /// The handle for decisions about the files of `holder`, if this node leads it. They always go to the main shard.
    /// If that is the holder, the handle is fenced, so that its proposals fail in any later term.
    pub(crate) fn leader(&self, holder: &ShardHandle) -> Option<ShardHandle> {
        let term = holder.leads()?.term;
        Some(if holder.is_data_shard() { self.shard.clone() } else { self.shard.fenced(term) })
    }

    /// The readers for which retention and compaction wait.
    pub(crate) fn hold_list(&self) -> HoldList {
        HoldList::of_cluster(&self.shard, &self.options.holds, self.options.has_keyed_table)
    }

    fn run(mut self) {
        let mut retain_at = self.schedule_retention();

        // A change of leadership, or a full disk, interrupts the work but does not end it.
        while let Err(error) = self.serve(&mut retain_at) {
            if !error.is_end() {
                tracing::warn!(%error, "retention and compaction were interrupted; trying again later");
            }
            if self.stop.sleep(self.options.compaction_interval).is_err() {
                return;
            }
        }
    }

    fn serve(&mut self, retain_at: &mut Instant) -> Result<(), CleanerError> {
        loop {
            if Instant::now() >= *retain_at {
                self.retain()?;
                *retain_at = self.schedule_retention();
            }
            let has_compacted = self.compact()?.is_some();
            let has_merged = self.merge_small_batches()?;
            if !has_compacted && !has_merged {
                let until_retention = retain_at.saturating_duration_since(Instant::now());
                self.stop.sleep(self.options.compaction_interval.min(until_retention))?;
            }
            self.stop.look()?;
        }
    }

    fn schedule_retention(&self) -> Instant {
        let interval = self.options.retention_interval;
        let next_ms = self.clock.elapsed_ms().saturating_add(interval.as_millis() as i64);
        self.options.next_retention_ms.store(next_ms, Ordering::Relaxed);
        Instant::now() + interval
    }
}
