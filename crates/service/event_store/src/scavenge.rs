//! A *scavenge* removes deleted events from the disk.
//!
//! Deleting the stream `order-17` only hides its events, because they share segment files with `order-18` and others.
//! An operator starts a scavenge to free that space (`request_scavenge`). One *run* at a time works on its own thread,
//! at a limited rate:
//!
//! 1. It writes a checkpoint, which moves the events that are only in memory and in the WAL to segments.
//! 2. It rewrites the segments without the hidden events, one at a time ([`daybook_segment::PartitionFiles::rewrite`]).
//!    [`filter`] selects the records to keep. A further checkpoint installs the new files, for which `Takeover` waits.
//!    Completed rewrites survive an interruption.
//! 3. It replaces the files of the WAL and of the key-value store with the stream index, which can have copies.
//!
//! A hidden event stays while a reader *holds* it: a sink or a view has not read it yet, or a view must read it again
//! to remove (*retract*) its effect from the result. The `RemovalGuard` knows these readers. The report of the run then
//! says that data remains.
//!
//! Offsets, versions and positions never change. The log has already determined which events are hidden, so each member
//! decides from its own stream index, and rewrites only its own files. [`members`] starts the runs of the others.

mod erasure;
mod filter;
mod members;
mod overdue_holds;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use daybook_catalog::Topic;
use daybook_command::ProposeError;
use daybook_handle::{Scavenged, Service, ShardHandle, StopSignal};
use daybook_kv::KvError;
use daybook_segment::{PartitionFiles, RewriteError, Rewritten};
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};
use daybook_upkeep::rewrite::{LocalStorage, Pace, Stop, Stopped, Takeover, TakeoverError, rewrite_when_idle};
use daybook_upkeep::{Holds, NotOnVoters, Removal, RemovalGuard};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::watch;
use uuid::Uuid;

use self::filter::{ScavengeFilter, ViewPosition};
use crate::store::EventStore;

/// Maximum bytes read and written per second, to limit the effect on clients.
pub const SCAVENGE_BYTES_PER_SECOND_MAX: u64 = 64 * 1024 * 1024;

/// The progress of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScavengeReport {
    pub id: String,
    pub state: ScavengeState,
    pub began: TimestampMs,
    pub ended: Option<TimestampMs>,
    /// Partitions of event topics whose index is ready.
    pub partitions: u64,
    pub partitions_done: u64,
    /// Segments scanned.
    pub segments: u64,
    /// Segments from which records were removed.
    pub segments_rewritten: u64,
    /// Segments left for the next run because they were being appended to or there was no space to rewrite them.
    pub segments_skipped: u64,
    pub events_removed: u64,
    pub bytes_read: u64,
    /// The reduction in file size.
    pub bytes_freed: u64,
    /// Where data of deleted events remains, one sentence per location. Empty unless the run has finished.
    pub still_stored: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScavengeState {
    Running,
    /// All segments were scanned and the space is freed.
    Finished,
    /// Stopped on request. Completed work is kept.
    Stopped,
    /// Completed work is kept.
    Failed {
        cause: String,
    },
}

impl ScavengeState {
    /// The name used in metrics and protocols.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Finished => "finished",
            Self::Stopped => "stopped",
            Self::Failed { .. } => "failed",
        }
    }
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum StartScavengeError {
    #[error("scavenge {id} is running; wait until it ends, or stop it")]
    Running { id: String },
    #[error("can't start a thread for the scavenge: {cause}; try again")]
    Thread { cause: String },
    #[error("the shard has no leader; start the scavenge again when it has one")]
    NotLeader,
    #[error("deleted events cannot be removed yet: {0}")]
    NotOnVoters(NotOnVoters),
}

/// The current or last run of a store.
#[derive(Debug)]
pub(crate) struct Scavenger {
    report: watch::Sender<Option<ScavengeReport>>,
    stop: Stop,
    /// The LSNs of the last request for which a run has `ended` in any way, and of the last one whose run has left
    /// nothing to remove (`finished`).
    done: watch::Sender<Scavenged>,
    storage: OnceLock<Box<dyn LocalStorage>>,
    pub guard: RemovalGuard,
}

impl Default for Scavenger {
    fn default() -> Self {
        Self {
            report: watch::Sender::new(None),
            stop: Stop::default(),
            done: watch::Sender::default(),
            storage: OnceLock::new(),
            guard: RemovalGuard::default(),
        }
    }
}

/// The service that stops the scavenge of a single node when the term ends. A request starts a scavenge.
#[derive(Debug)]
pub struct ScavengeService(pub EventStore);

impl Service for ScavengeService {
    const NAME: &'static str = "scavenge";
    type Api = ();

    fn start(&self, _: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        let store = self.0.clone();
        ((), async move {
            stop.wait().await;
            if !store.shard.is_replicated() {
                store.stop_scavenge().await;
            }
        })
    }
}

impl EventStore {
    /// Lets runs reach the events that are not in segments yet, and the WAL. Only the first call has an effect.
    pub fn scavenge_with(&self, storage: impl LocalStorage) {
        let _ = self.scavenger.storage.set(Box::new(storage));
    }

    /// Connects the reports of the tables, views and sinks. [`Self::request_scavenge`] learns from them which tables
    /// and views the voters have, and a run learns which events still have readers.
    pub fn guard_scavenges(&self, holds: Arc<dyn Holds>) {
        self.scavenger.guard.connect(holds);
    }

    /// Starts a run for a client, unless it could remove the input of a table or a view that the voters lack.
    pub async fn request_scavenge(&self) -> Result<ScavengeReport, StartScavengeError> {
        let catalog = self.shard.catalog();
        let topics = Vec::from_iter(catalog.topics().filter(|topic| topic.settings.streams).map(|topic| topic.id));
        if !self.scavenger.guard.refused(&self.shard, Removal::Scavenge, &topics).await.is_empty() {
            return Err(StartScavengeError::NotOnVoters(NotOnVoters));
        }
        self.start_scavenge()
    }

    /// Starts a run on the files of this member, which asks the other members to run too.
    ///
    /// # Panics
    /// If called outside a tokio runtime.
    pub fn start_scavenge(&self) -> Result<ScavengeReport, StartScavengeError> {
        self.start_run(true)
    }

    /// Starts a run on its own thread. With `is_origin`, the run also writes the request for the other members, and
    /// waits for them.
    fn start_run(&self, is_origin: bool) -> Result<ScavengeReport, StartScavengeError> {
        // A `fenced` handle proposes only in the given term, so the run of a single node ends with that term. A server
        // that follows the bucket of another cluster only carries out the requests in that log.
        let shard = match self.shard.leads() {
            // The proposals of a run are valid under any leader.
            _ if self.shard.leader().is_some() && self.shard.is_replicated() => self.shard.clone(),
            _ if self.shard.follows_bucket() && !is_origin => self.shard.clone(),
            Some(leadership) => self.shard.fenced(leadership.term),
            None => return Err(StartScavengeError::NotLeader),
        };
        let new = ScavengeReport {
            id: Uuid::new_v4().to_string(),
            state: ScavengeState::Running,
            began: self.now(),
            ended: None,
            partitions: 0,
            partitions_done: 0,
            segments: 0,
            segments_rewritten: 0,
            segments_skipped: 0,
            events_removed: 0,
            bytes_read: 0,
            bytes_freed: 0,
            still_stored: Vec::new(),
        };
        let mut running = None;
        self.scavenger.report.send_if_modified(|report| match report {
            Some(other) if other.state == ScavengeState::Running => {
                running = Some(other.id.clone());
                false
            }
            _ => {
                // Clear a request to stop the previous run.
                self.scavenger.stop.take_back();
                *report = Some(new.clone());
                true
            }
        });
        if let Some(id) = running {
            return Err(StartScavengeError::Running { id });
        }
        let takeover = Takeover::new(shard, Handle::current(), self.scavenger.stop.clone());
        let request = self.shard.scavenge_requested();
        let run = Run {
            store: self.clone(),
            is_origin,
            first_ends: Vec::new(),
            first_time: TimestampMs::NONE,
            request,
            takeover,
            runtime: Handle::current(),
            has_held_events: false,
        };
        match daybook_world::spawn_detached("scavenge", move || daybook_world::paced_scan(|| run.run())) {
            Ok(()) => Ok(new),
            Err(error) => {
                let cause = error.to_string();
                self.scavenger.report.send_modify(|report| *report = None);
                Err(StartScavengeError::Thread { cause })
            }
        }
    }

    /// Stops the active run, if any, and waits until it has stopped. Returns its report.
    pub async fn stop_scavenge(&self) -> Option<ScavengeReport> {
        let active = self.scavenge_report().filter(|report| report.state == ScavengeState::Running)?;
        self.scavenger.stop.request_stop();
        // Another run can start before this task sees the end of the active one.
        let is_active = |report: &ScavengeReport| report.id == active.id && report.state == ScavengeState::Running;
        let mut reports = self.scavenger.report.subscribe();
        let last = reports.wait_for(|report| !report.as_ref().is_some_and(is_active)).await.ok()?;
        last.clone().filter(|report| report.id == active.id)
    }

    /// The report of the active run, or else of the last run since this process started.
    pub fn scavenge_report(&self) -> Option<ScavengeReport> {
        let mut report = self.scavenger.report.borrow().clone()?;
        if report.state == ScavengeState::Finished {
            report.still_stored.extend(members::still_stored(&self.shard));
        }
        Some(report)
    }

    /// Waits until no run is active. Returns the report of the last run.
    pub async fn scavenged(&self) -> Option<ScavengeReport> {
        let mut report = self.scavenger.report.subscribe();
        let is_over = |report: &Option<ScavengeReport>| {
            report.as_ref().is_none_or(|report| report.state != ScavengeState::Running)
        };
        // The sender lives as long as the store.
        report.wait_for(is_over).await.ok().and_then(|report| report.clone())
    }
}

/// Why a run ended early.
#[derive(Debug, Error)]
pub(crate) enum ScavengeError {
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error(transparent)]
    Index(#[from] KvError),
    #[error("{0}")]
    Files(String),
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
}

/// An active run.
struct Run {
    store: EventStore,
    takeover: Takeover,
    /// Whether a client started it on this member.
    is_origin: bool,
    /// The ends of the partitions and the time when the run began. It need not remove the events that were hidden later.
    first_ends: Vec<(PartitionId, Offset)>,
    first_time: TimestampMs,
    /// The request in the log that it completes, or 0.
    request: Lsn,
    runtime: Handle,
    /// Whether it has kept a deleted event, because a sink or a view has not read it.
    has_held_events: bool,
}

impl Run {
    fn run(mut self) {
        let began = Instant::now();
        tracing::info!("scavenge started");
        metrics::gauge!("daybook_scavenge_running").set(1.0);
        let erased = self.erase();
        self.store.scavenger.done.send_modify(|done| done.ended = self.request);
        let state =
            match erased.and_then(|()| if self.is_origin { self.wait_for_members() } else { Ok(()) }) {
                Ok(()) => ScavengeState::Finished,
                // A closed shard also stops the run.
                Err(ScavengeError::Stopped(_) | ScavengeError::Takeover(TakeoverError::Stopped(_))) => {
                    ScavengeState::Stopped
                }
                Err(ScavengeError::Takeover(TakeoverError::Propose(
                    ProposeError::Closed | ProposeError::NotLeader,
                ))) if !self.store.shard.is_replicated() => ScavengeState::Stopped,
                Err(error) => ScavengeState::Failed { cause: error.to_string() },
            };
        metrics::gauge!("daybook_scavenge_running").set(0.0);
        metrics::counter!("daybook_scavenges_total", "result" => state.name()).increment(1);
        let Some(report) = self.store.scavenge_report() else { return };
        let events = report.events_removed;
        let bytes = report.bytes_freed;
        let segments = report.segments_rewritten;
        let elapsed = began.elapsed();
        let skipped = report.segments_skipped;
        match &state {
            ScavengeState::Failed { cause } => {
                tracing::error!(%cause, events, bytes, segments, skipped, ?elapsed, "scavenge failed; the work completed so far is kept");
            }
            state => {
                tracing::info!(events, bytes, segments, skipped, ?elapsed, "scavenge {}", state.name());
            }
        }
        let scavenger = Arc::clone(&self.store.scavenger);
        let ended = self.store.now();
        // Release this thread's resources before waiting callers are notified.
        drop(self);
        scavenger.report.send_modify(|report| {
            if let Some(report) = report {
                report.state = state;
                report.ended = Some(ended);
            }
        });
    }

    /// Takes the three steps of a run, and reports where deleted data remains. `stop.sleep` and `stop.look` fail if the
    /// run must stop.
    fn erase(&mut self) -> Result<(), ScavengeError> {
        if self.is_origin {
            self.request_of_members()?;
        }
        let scavenger = Arc::clone(&self.store.scavenger);
        let storage = scavenger.storage.get().map(Box::as_ref);
        storage.map_or(Ok(()), |storage| storage.checkpoint(&self.runtime)).map_err(ScavengeError::Files)?;
        // A topic whose stream index is still being built is skipped, so the run then does not count as complete.
        let is_indexing = *self.store.shard.streams().building().borrow();
        self.rewrite_all_topics()?;
        self.takeover.wait()?;
        scavenger.stop.sleep(Duration::ZERO)?;
        storage.map_or(Ok(()), |storage| storage.erase_log(&self.runtime)).map_err(ScavengeError::Files)?;

        let mut pace = Pace::new(SCAVENGE_BYTES_PER_SECOND_MAX, scavenger.stop.clone());
        let rewritten =
            storage.map_or(Ok(true), |storage| storage.rewrite_index(&mut |bytes| pace.worked(bytes).is_ok()));
        let has_new_index = rewritten.map_err(ScavengeError::Files)?;
        scavenger.stop.look()?;

        let has_skipped = self.store.scavenge_report().is_some_and(|report| report.segments_skipped > 0);
        let mut locations = erasure::still_stored(&self.store.shard, storage, is_indexing || has_skipped);
        locations.extend((!has_new_index).then(|| erasure::IN_INDEX_STORE.to_owned()));
        locations.extend(self.has_held_events.then(|| erasure::HELD_FOR_READERS.to_owned()));
        self.report(|report| report.still_stored = locations);
        if !is_indexing && !has_skipped && has_new_index && !self.has_held_events {
            scavenger.done.send_modify(|done| done.finished = self.request);
        }
        Ok(())
    }

    /// Step 2: rewrites the partitions of all event topics. `partition_up_to_limit` (`scavenge/overdue_holds.rs`) calls
    /// `partition`, and does so again if a reader has held events for too long.
    fn rewrite_all_topics(&mut self) -> Result<(), ScavengeError> {
        let catalog = self.store.shard.catalog();
        let topics: Vec<Arc<Topic>> = catalog.topics().filter(|topic| self.is_ready(topic.id)).cloned().collect();
        let partitions: usize = topics.iter().map(|topic| topic.partition_ids().count()).sum();
        self.report(|report| report.partitions = partitions as u64);

        let shard = &self.store.shard;
        let ids = topics.iter().flat_map(|topic| topic.partition_ids());
        let ends = Vec::from_iter(ids.filter_map(|id| Some((id, shard.partition(id)?.end_offset))));
        let guard = &self.store.scavenger.guard;
        // While the time is in doubt, the value 0 lets no event expire. The two short waits give views and sinks a
        // chance to release the events that they hold.
        self.first_time = TimestampMs(shard.clock().trusted_ms().unwrap_or(0));
        self.runtime.block_on(guard.wait_for_expiries(topics.iter().map(|topic| topic.id).collect(), self.first_time));
        self.runtime.block_on(guard.wait_for_readers(shard, &ends));
        self.first_ends = ends;

        for topic in topics {
            for partition in topic.partition_ids() {
                if self.is_ready(topic.id) {
                    self.partition_up_to_limit(partition, topic.settings.index_interval_bytes.into())?;
                }
                self.report(|report| report.partitions_done += 1);
            }
        }
        Ok(())
    }

    /// The index cannot decide which events to keep until it covers all streams of the topic.
    fn is_ready(&self, topic: TopicId) -> bool {
        self.store.shard.streams().topic(topic).is_some_and(|topic| topic.is_ready())
    }

    fn partition(&mut self, id: PartitionId, index_interval_bytes: u64) -> Result<(), ScavengeError> {
        let Some(files) = self.store.shard.files().get(id) else { return Ok(()) };
        if files.has_unpublished_rewrites() {
            // Install the rewritten segments left by a stopped run.
            self.takeover.add(&files, 0);
            self.takeover.wait()?;
        }
        for segment in files.segments() {
            let Some(rewritten) = self.rewrite_segment(&files, segment.base_offset, index_interval_bytes)? else {
                continue;
            };
            let freed = rewritten.bytes_before.saturating_sub(rewritten.bytes_after);
            self.report(|report| {
                report.segments += 1;
                report.bytes_read += rewritten.bytes_before;
                report.segments_rewritten += u64::from(rewritten.is_replaced);
                report.events_removed += rewritten.records_removed;
                report.bytes_freed += freed;
            });
            metrics::counter!("daybook_scavenge_segments_total").increment(1);
            metrics::counter!("daybook_scavenge_bytes_read_total").increment(rewritten.bytes_before);
            if !rewritten.is_replaced {
                continue;
            }
            metrics::counter!("daybook_scavenge_segments_rewritten_total").increment(1);
            metrics::counter!("daybook_scavenge_events_removed_total").increment(rewritten.records_removed);
            metrics::counter!("daybook_scavenge_bytes_freed_total").increment(freed);
            self.takeover.add(&files, rewritten.bytes_before);
            self.takeover.wait_if_much()?;
        }
        Ok(())
    }

    /// Returns `None` if the segment no longer exists or is left for the next run.
    fn rewrite_segment(
        &mut self,
        files: &PartitionFiles,
        base: Offset,
        index_interval_bytes: u64,
    ) -> Result<Option<Rewritten>, ScavengeError> {
        let partition = files.id();
        let stop = &self.store.scavenger.stop;
        let pace = Pace::new(SCAVENGE_BYTES_PER_SECOND_MAX, stop.clone());
        // While the time is in doubt, no event is too old.
        let now = TimestampMs(self.store.shard.clock().trusted_ms().unwrap_or(0));
        let held = self.store.scavenger.guard.first_held(&self.store.shard, partition);
        let Some(mut filter) = ScavengeFilter::new(&self.store.shard, partition, held, now, pace) else {
            return Ok(None);
        };
        filter.views = self.view_position(partition.topic, now);

        let rewritten = rewrite_when_idle(files, base, index_interval_bytes, &mut filter, stop);
        self.has_held_events |= filter.has_held_events;
        match rewritten {
            Ok(rewritten) => Ok(rewritten),
            Err(RewriteError::RewriteFilter(error)) => Err(error),
            Err(error @ (RewriteError::Busy | RewriteError::NoRoom { .. })) => {
                tracing::warn!(%partition, base = base.0, %error, "a segment was not scavenged");
                self.report(|report| report.segments_skipped += 1);
                Ok(None)
            }
            Err(error) => Err(ScavengeError::Files(error.to_string())),
        }
    }

    /// How far the views of `topic` have retracted hidden events, or `None` if no view reads it. The *cut* is that
    /// point, as a time and an offset for each partition.
    fn view_position(&self, topic: TopicId, now: TimestampMs) -> Option<ViewPosition> {
        let cut = self.store.scavenger.guard.retracted_up_to(&self.store.shard, topic, now)?;
        let mut ends = self.first_ends.iter().filter(|(id, _)| id.topic == topic);
        let is_behind =
            cut.time < self.first_time || ends.any(|(id, end)| !cut.includes(id.index.0, Offset(end.0 - 1)));
        Some(ViewPosition { cut, is_behind })
    }

    fn report(&self, change: impl FnOnce(&mut ScavengeReport)) {
        self.store.scavenger.report.send_modify(|report| {
            if let Some(report) = report {
                change(report);
            }
        });
    }
}
