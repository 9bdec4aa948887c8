//! `daybook-bench latency`: how long a record takes, at a fixed rate.
//!
//! Each record carries its scheduled send time in its value, and latency is measured from that time. When the server
//! stalls, the results therefore include the delay of all records that were due during the stall.

mod reader;
mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::bail;
use daybook_client::session::Session;
use daybook_kafka_client::Acks;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use self::reader::LatencyReader;
use self::writer::LatencyWriter;
use crate::arguments::LatencyBench;
use crate::lanes::BenchTopic;
use crate::pacer::Pacer;
use crate::process::UsageMonitor;
use crate::report::{Latencies, Report, RunCounters};

/// How long readers wait for acknowledged records.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for connections and tasks to start before the first record is due.
const START_DELAY: Duration = Duration::from_millis(100);

/// The scheduled send times of records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// When the first record is due.
    pub start: Instant,
    /// Records per second per connection.
    pub rate: f64,
    pub warmup: Duration,
    pub measured: Duration,
}

impl Schedule {
    /// When record `number` of a connection is due, after `start`.
    pub fn due(&self, number: u64) -> Duration {
        Duration::from_secs_f64(number as f64 / self.rate)
    }

    /// How many records of a connection are due by `at` after `start`. The first is due immediately.
    pub fn due_count(&self, at: Duration) -> u64 {
        ((at.as_secs_f64() * self.rate) as u64 + 1).min(self.total())
    }

    pub fn total(&self) -> u64 {
        ((self.warmup + self.measured).as_secs_f64() * self.rate) as u64
    }

    pub fn is_measured(&self, due: Duration) -> bool {
        due >= self.warmup
    }
}

pub async fn run(session: &Session, bench: &LatencyBench) -> anyhow::Result<Report> {
    if bench.load.topic.is_some() {
        bail!("the latency benchmark needs its own topic, with no other writers; omit --topic");
    }
    let mut bench_topic = BenchTopic::open(session, &bench.load).await?;
    let report = measure(session, bench, &mut bench_topic).await;
    bench_topic.close(report).await
}

async fn measure(session: &Session, bench: &LatencyBench, bench_topic: &mut BenchTopic) -> anyhow::Result<Report> {
    let load = &bench.load;
    let readers = bench_topic.lanes(load.connections).await?;
    let writers = bench_topic.lanes(load.connections).await?;
    let schedule = Schedule {
        start: Instant::now() + START_DELAY,
        rate: bench.rate / writers.len() as f64,
        warmup: Duration::from_secs_f64(bench.span.warmup_seconds),
        measured: Duration::from_secs_f64(bench.span.seconds),
    };
    let total = schedule.total() * writers.len() as u64;
    let watch = UsageMonitor::start(load.pid)?;
    let arrivals = Arc::new(Arrivals::default());
    let mut reading = JoinSet::new();
    let mut read_partitions = BTreeSet::new();
    for mut lane in readers {
        // Connections that share a partition would each read what all of them write.
        lane.partitions.retain(|partition| read_partitions.insert(*partition));
        if !lane.partitions.is_empty() {
            reading.spawn(LatencyReader::new(&bench_topic.topic, lane, schedule, arrivals.clone()).run());
        }
    }
    let mut writing = JoinSet::new();
    let mut wakers = Vec::new();
    for lane in writers {
        let waker = Arc::new(Notify::new());
        wakers.push(waker.clone());
        writing.spawn(LatencyWriter::new(&bench_topic.topic, lane, bench, schedule, waker).run());
    }
    // When records are batched, there is no need to wake for each record.
    let step = Duration::from_secs_f64((1.0 / bench.rate).max(bench.linger_ms / 8000.0));
    let pacer = Pacer::start(schedule.start, step, wakers)?;
    let mut answered = Latencies::new();
    while let Some(done) = writing.join_next().await {
        answered.add(&done.expect("a writer doesn't panic")?);
    }
    drop(pacer);
    arrivals.wait_for(total).await;
    let mut received = Latencies::new();
    while let Some(done) = reading.join_next().await {
        received.add(&done.expect("a reader doesn't panic")?);
    }
    let arrived = arrivals.count.load(Ordering::Relaxed);
    if arrived != total {
        bail!("{total} records were written and {arrived} arrived");
    }
    let usage = watch.stop()?;
    let records = received.quantiles().count;
    let answered = (load.acks != Acks::None).then_some(answered);
    let counted = RunCounters { seconds: bench.span.seconds, records, answered, received: Some(received) };
    Ok(Report::new("latency", session, load, &counted, usage))
}

/// Counts received records and signals when to stop reading.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    pub count: AtomicU64,
    /// Notified after each response.
    pub counted: Notify,
    pub is_over: AtomicBool,
}

impl Arrivals {
    /// Waits until `total` records have arrived or the timeout expires, then stops the readers.
    async fn wait_for(&self, total: u64) {
        let arrive = async {
            while self.count.load(Ordering::Relaxed) < total {
                self.counted.notified().await;
            }
        };
        // After a timeout, the count shows how many records are missing.
        let _ = tokio::time::timeout(ARRIVAL_TIMEOUT, arrive).await;
        self.is_over.store(true, Ordering::Relaxed);
    }
}
