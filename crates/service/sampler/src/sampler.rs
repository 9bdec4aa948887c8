//! The [`Sampler`] measures the lag of all readers and the load of all topics on this member. One such measurement is a
//! *sample*. Metrics, system tables and the routes below `/distances` all show the latest one.
//!
//! Samples are taken at a fixed interval, and on a small node also for each request.
//!
//! A sample visits all partitions and readers. If a large node has found all of them idle, and the log has not advanced
//! since, the next sample would almost always be the same. The node then skips some samples, and takes one for the next
//! request instead. So a client still sees a failure that has written nothing to the log.
//!
//! A *reader* is anything that follows a log: a consumer group, a subscription, a view, a sink, a source or a follower.
//! Its *distances* are its lag, and the time until retention removes a record that it has not read. Views and sinks run
//! in the *SQL process*, a child process, which is asked for their positions.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use daybook_catalog::Catalog;
use daybook_connector_statements::source::SourceControl;
use daybook_distance::{Flow, FrequentKey, NodeLoad, ReaderKind, ReaderStatus, Sample, TopicLoad};
use daybook_event_store::EventStore;
use daybook_handle::{DefinitionKind, ServiceHandle, ShardHandle, Shards};
use daybook_queues::persistent_subscription::{Subscriptions, backlogs};
use daybook_types::{GroupId, Lsn, PartitionId, ShardId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::history::{History, HistoryOf, Plot};
use crate::measure::{Measurement, Track};
use crate::model::{Activity, Cycle, Timing, seconds};
use crate::observe::{self, Observation, SqlReaders, Subscribed};
use crate::partition::{Partition, Schedule};
use crate::unread::Budget;
use crate::{frequent_keys, stuck};

/// Up to this many partitions and positions, a request gets a new sample.
const ON_REQUEST_SIZE_MAX: usize = 2000;
/// How many requests may wait for a new sample. Further ones get the last sample. Taking a sample needs a free blocking
/// thread, so the waiting requests must not occupy all of them.
const WAITING_REQUESTS_MAX: usize = 32;
/// How long one sample asks other members for the layouts of partitions. The next one continues.
const REQUESTS_TIME_MAX: Duration = Duration::from_millis(250);
/// The interval between samples is multiplied for each this many partitions and positions, so that sampling takes a
/// constant share of the time.
const INTERVAL_SIZE_MAX: usize = 50_000;
/// A reader that another task or process reports costs as much as this many positions.
const REPORTED_READER_SIZE: usize = 20;
/// An idle node still takes a sample after this many intervals.
const IDLE_INTERVALS_MAX: u32 = 6;

/// The sampler of a member. Clones are cheap.
#[derive(Clone)]
pub struct Sampler(Arc<SamplerInner>);

pub struct SamplerParts {
    pub shards: Shards,
    pub store: EventStore,
    pub subscriptions: ServiceHandle<Subscriptions>,
    pub sources: Arc<dyn SourceControl>,
    pub node: Box<dyn NodeFigures>,
    pub options: SamplerOptions,
}

#[derive(Clone, Debug)]
pub struct SamplerOptions {
    pub interval: Duration,
    pub stall: Duration,
    pub warning: Duration,
    pub checkpoint_interval: Duration,
    pub retention_interval: Duration,
    /// The time of this member's next retention check, as `Clock::elapsed_ms`.
    pub next_retention_ms: Arc<AtomicI64>,
}

/// What only the node knows. The calls can block.
pub trait NodeFigures: Send + Sync {
    /// `None` if the SQL process does not answer.
    fn sql_readers(&self) -> Option<SqlReaders>;

    fn has_share_members(&self, group: &GroupId) -> bool;

    fn load(&self) -> NodeLoad;

    /// The histogram of the latency of writes: upper bounds in seconds, with their cumulative counts.
    fn latency_buckets(&self) -> Vec<(f64, u64)>;
}

struct SamplerInner {
    parts: SamplerParts,
    runtime: Handle,
    /// Locked while a sample is taken.
    memory: Mutex<Memory>,
    waiting: Semaphore,
    latest: Mutex<Latest>,
    history: Mutex<History>,
    /// The last checkpoint: its LSN, its time, and the time since the one before.
    checkpoint: Mutex<(Lsn, Instant, Duration)>,
    /// Limits the memory and the processors that requests for keys use.
    reading_keys: Mutex<()>,
}

#[derive(Clone, Default)]
struct Latest {
    sample: Arc<Sample>,
    begun: Option<Instant>,
    size: usize,
    /// Whether this sample had to wait for the SQL process.
    was_slow: bool,
    /// The applied LSN of each shard before this sample, if all topics and readers were idle.
    idle_at: Option<Vec<Lsn>>,
    /// A periodic sample was skipped after this one.
    is_outdated: bool,
}

#[derive(Default)]
struct Memory {
    time: Option<f64>,
    /// The last periodic sample. Only these enter the history.
    recorded: Option<Instant>,
    partitions: HashMap<PartitionId, Partition>,
    readers: HashMap<(ReaderKind, String), Track>,
    subscribed: HashMap<ShardId, Subscribed>,
    sql: SqlReaders,
    is_sql_silent: bool,
}

impl Sampler {
    /// Creates a sampler. Periodic samples begin with [`Self::run`].
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn new(parts: SamplerParts) -> Self {
        let checkpoint = parts.shards.of_metadata().status().borrow().checkpoint;
        Self(Arc::new(SamplerInner {
            checkpoint: Mutex::new((checkpoint, Instant::now(), parts.options.checkpoint_interval)),
            parts,
            runtime: Handle::current(),
            memory: Mutex::default(),
            waiting: Semaphore::new(WAITING_REQUESTS_MAX),
            latest: Mutex::default(),
            history: Mutex::default(),
            reading_keys: Mutex::default(),
        }))
    }

    /// Samples and records the history until `stop` resolves.
    pub async fn run(self, stop: impl Future<Output = ()>) {
        let mut stop = std::pin::pin!(stop);
        loop {
            let shared = Arc::clone(&self.0);
            let record = move || {
                if shared.skips_sample() {
                    return;
                }
                let sample = shared.sample();
                let latency = shared.parts.node.latency_buckets();
                shared.history.lock().record(&sample, latency);
            };
            if let Err(error) = tokio::task::spawn_blocking(record).await {
                tracing::error!(%error, "measuring the distances of readers failed");
            }

            tokio::select! {
                () = &mut stop => return,
                () = tokio::time::sleep(self.0.interval()) => {}
            }
        }
    }

    /// A new sample if that is cheap or one was skipped, and otherwise the last one. Blocks.
    pub fn current(&self) -> Arc<Sample> {
        let latest = self.0.latest.lock().clone();
        let wants_new = latest.size <= ON_REQUEST_SIZE_MAX || latest.is_outdated;
        match self.0.waiting.try_acquire() {
            Ok(_permit) if wants_new && !latest.was_slow => self.0.sample(),
            _ => latest.sample,
        }
    }

    /// Reads recent records of a topic, and returns their most frequent keys in descending order. Blocks the thread.
    pub fn frequent_keys(&self, load: &TopicLoad) -> Vec<FrequentKey> {
        let Some(topic) = self.shards().catalog().topic(&load.name).map(|topic| topic.id) else { return Vec::new() };
        let _turn = self.0.reading_keys.lock();
        frequent_keys::frequent_keys(self.shards().of_topic(topic), topic, load, self.0.timing().window())
    }

    pub fn history(&self, of: HistoryOf, since_ms: i64) -> Plot {
        self.0.history.lock().plot(of, since_ms)
    }

    pub fn shards(&self) -> &Shards {
        &self.0.parts.shards
    }
}

impl SamplerInner {
    /// Callers that wait at the same time share the next sample.
    fn sample(&self) -> Arc<Sample> {
        let asked = Instant::now();
        let mut memory = self.memory.lock();
        if let Latest { sample, begun: Some(begun), .. } = &*self.latest.lock()
            && *begun > asked
        {
            return Arc::clone(sample);
        }

        let begun = Instant::now();
        let applied = self.applied();
        let sample = Arc::new(self.measure(&mut memory));
        metrics::gauge!("daybook_distance_sample_seconds").set(begun.elapsed());

        let sizes = sample.readers.iter().map(|reader| {
            let positions: usize = reader.topics.iter().map(|topic| topic.partitions.len()).sum();
            positions + if matches!(reader.kind, ReaderKind::Group) { 1 } else { REPORTED_READER_SIZE }
        });
        let size = memory.partitions.len() + sizes.sum::<usize>();
        let was_slow = memory.is_sql_silent && begun.elapsed() > Duration::from_secs(1);
        let idle_at = is_idle(&sample).then_some(applied);
        *self.latest.lock() =
            Latest { sample: Arc::clone(&sample), begun: Some(begun), size, was_slow, idle_at, is_outdated: false };
        sample
    }

    /// Whether the periodic sample that is due can be skipped. If not, the caller must take it now.
    fn skips_sample(&self) -> bool {
        let mut memory = self.memory.lock();
        let now = self.timing().now;
        let applied = Some(self.applied());
        // The pause stays below the stall time. A reader that begins to retry during it is counted as blocked for the
        // whole pause, and would otherwise be reported as stalled at once.
        let pause_max = (self.interval() * IDLE_INTERVALS_MAX).min(self.parts.options.stall / 2);

        let mut latest = self.latest.lock();
        let is_recent = memory.recorded.is_some_and(|recorded| recorded.elapsed() < pause_max);
        let skips = latest.size > ON_REQUEST_SIZE_MAX && latest.idle_at == applied && is_recent;
        if skips {
            latest.is_outdated = true;
            // The next sample takes this as the earliest time at which its new records can have been written.
            memory.time = memory.time.map(|previous| previous.max(now));
        } else {
            memory.recorded = Some(Instant::now());
        }
        skips
    }

    fn applied(&self) -> Vec<Lsn> {
        self.parts.shards.all().map(ShardHandle::applied).collect()
    }

    fn measure(&self, memory: &mut Memory) -> Sample {
        let shards = &self.parts.shards;
        let catalog = shards.catalog();
        let mut timing = self.timing();

        // If the clock was set back by more than an interval, the earlier samples are discarded. A smaller step back is
        // ignored.
        let previous = memory.time.filter(|previous| *previous <= timing.now + timing.interval);
        if previous.is_none() {
            memory.begin(shards, timing.now);
        }
        timing.now = timing.now.max(previous.unwrap_or(0.0));
        memory.time = Some(timing.now);
        let topics = memory.update_partitions(shards, &catalog, previous, timing);

        // The readers are observed after the partitions. A consumer that commits and then trims would otherwise seem to
        // have lost records.
        let mut flows = Vec::new();
        let observations = self.observe(memory, &mut flows);

        let mut measurement = Measurement {
            shards,
            catalog: &catalog,
            partitions: &memory.partitions,
            schedule: self.schedule(),
            timing,
            previous: previous.unwrap_or(timing.now),
            budget: Budget::default(),
            stuck: shards.all().flat_map(|shard| stuck::open_transactions(shard, timing)).collect(),
        };
        let mut known = std::mem::replace(&mut memory.readers, HashMap::with_capacity(observations.len()));
        let mut readers = Vec::from_iter(observations.into_iter().map(|seen| {
            let key = (seen.kind, seen.name.clone());
            let track = known.remove(&key).unwrap_or_default();
            measurement.reader(seen, memory.readers.entry(key).or_insert(track))
        }));
        readers.sort_by(|left, right| left.distance.worst_first(&right.distance));

        let time_ms = (timing.now * 1000.0) as i64;
        let node = self.parts.node.load();
        Sample { time_ms, node, topics, readers, stuck: measurement.stuck, flows }
    }

    /// Collects the present position of each reader. `flows` receives what each view, sink, source and subscription
    /// reads and writes.
    fn observe(&self, memory: &mut Memory, flows: &mut Vec<Flow>) -> Vec<Observation> {
        let SamplerParts { shards, store, subscriptions, sources, node, .. } = &self.parts;
        let definitions = shards.of_metadata().definitions();
        let kinds = [DefinitionKind::Table, DefinitionKind::MaterializedView, DefinitionKind::Sink];
        let has_sql = definitions.all().any(|one| kinds.contains(&one.kind));

        // While the SQL process is down, its readers stay where they were.
        let reported = if has_sql { node.sql_readers() } else { Some(SqlReaders::default()) };
        memory.is_sql_silent = reported.is_none();
        match reported {
            Some(reported) => memory.sql = reported,
            None => (memory.sql.readers.iter_mut().filter(|reader| reader.activity == Activity::Running))
                .for_each(|reader| reader.activity = Activity::Retrying),
        }
        let mut all = memory.sql.readers.clone();
        flows.clone_from(&memory.sql.flows);

        let backlogs = self.runtime.block_on(backlogs(store, subscriptions.get().ok()));
        all.extend(observe::subscriptions(store, backlogs, flows));
        all.extend(observe::sources(shards, &**sources, flows));
        all.extend(observe::followers(shards.of_metadata()));
        for shard in shards.all() {
            all.extend(observe::groups(shard, &shards.catalog(), memory.subscribed.entry(shard.id()).or_default()));
            all.extend(observe::share_groups(shard, &|group| node.has_share_members(group)));
        }
        all
    }

    /// Predicts the next retention check and the next *checkpoint*, at which the server saves its state and writes
    /// recent records to segments. The forecast of losses needs both, because retention can act only then.
    fn schedule(&self) -> Schedule {
        let shard = self.parts.shards.of_metadata();
        let options = &self.parts.options;
        let lsn = shard.status().borrow().checkpoint;
        let mut last = self.checkpoint.lock();
        if lsn != last.0 {
            // Under load, the size of the WAL causes checkpoints before their interval ends.
            *last = (lsn, Instant::now(), last.1.elapsed().min(options.checkpoint_interval));
        }
        let since = last.1.elapsed();
        let period = if since > last.2 { options.checkpoint_interval } else { last.2 };
        let checkpoints = Cycle { next: period.saturating_sub(since).as_secs_f64(), period: period.as_secs_f64() };

        // A follower does not know when the leader of a partition checks, and assumes the earliest time.
        let next_ms = options.next_retention_ms.load(Ordering::Relaxed).saturating_sub(shard.clock().elapsed_ms());
        let own = Cycle { next: seconds(next_ms.max(0)), period: options.retention_interval.as_secs_f64() };
        let follows = shard.follows() || shard.has_data_shards();
        Schedule { checks: if follows { Cycle::default() } else { own }, checkpoints }
    }

    fn timing(&self) -> Timing {
        let SamplerOptions { stall, warning, .. } = self.parts.options;
        let now = seconds(self.parts.shards.of_metadata().clock().now_ms());
        Timing {
            now,
            interval: self.interval().as_secs_f64(),
            stall: stall.as_secs_f64(),
            warning: warning.as_secs_f64(),
        }
    }

    fn interval(&self) -> Duration {
        self.parts.options.interval * (1 + self.latest.lock().size / INTERVAL_SIZE_MAX) as u32
    }
}

impl Memory {
    /// Discards the earlier samples. It is called at the start, and after the clock was set back. The log remembers
    /// where each partition ended at some past times, which tells when its old records were written.
    fn begin(&mut self, shards: &Shards, now: f64) {
        self.readers.clear();
        self.partitions.clear();

        for shard in shards.all() {
            shard.visit_past_ends(|id, end, times| {
                let written = &mut self.partitions.entry(id).or_default().written;
                written.note(end.0, seconds(times.start().0).min(now), seconds(times.end().0).min(now), now);
            });
        }
    }

    fn update_partitions(
        &mut self,
        shards: &Shards,
        catalog: &Catalog,
        previous: Option<f64>,
        timing: Timing,
    ) -> Vec<TopicLoad> {
        self.partitions.retain(|id, _| catalog.topic_by_id(id.topic).is_some());
        let new = || previous.map_or_else(Partition::default, |time| Partition::empty_at(time, timing));

        let mut topics = Vec::new();
        let deadline = Instant::now() + REQUESTS_TIME_MAX;
        for topic in catalog.topics() {
            let shard = shards.of_topic(topic.id);
            let previous = previous.unwrap_or(timing.now);
            let update =
                |id| self.partitions.entry(id).or_insert_with(new).update(shard, id, previous, timing, deadline);
            let partitions = Vec::from_iter(topic.partition_ids().map(update));
            topics.push(TopicLoad {
                name: topic.name.to_string(),
                has_streams: topic.settings.streams,
                bytes: partitions.iter().map(|partition| partition.bytes).sum(),
                write_rate: partitions.iter().map(|partition| partition.write_rate).sum(),
                write_bytes_rate: partitions.iter().map(|partition| partition.write_bytes_rate).sum(),
                partitions,
            });
        }

        topics.sort_by(|left, right| left.name.cmp(&right.name));
        topics
    }
}

/// Whether nothing is written, no reader has work, and nothing is *stuck*, as a blocked reader or an old open
/// transaction is.
fn is_idle(sample: &Sample) -> bool {
    sample.stuck.is_empty()
        && sample.topics.iter().all(|topic| topic.write_rate <= 0.0)
        && sample.readers.iter().all(|reader| reader.distance.status == ReaderStatus::Idle)
}
