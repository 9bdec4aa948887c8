//! `daybook-bench produce`: how many records per second a server accepts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_kafka_client::{Acks, Answer, KafkaCode, PartitionBatch, ProducedPartition};
use daybook_types::TopicId;
use tokio::task::JoinSet;

use crate::arguments::{Load, ProduceBench};
use crate::lanes::{BenchTopic, Lane};
use crate::payload::Pool;
use crate::process::UsageMonitor;
use crate::report::{Latencies, Report, RunCounters};

/// Bytes of a request, batches of several partitions together; Kafka's own default for producers.
const REQUEST_BYTES_MAX: usize = 1024 * 1024;
pub(crate) const ANSWER_TIMEOUT_MS: i32 = 30_000;

pub async fn run(session: &Session, bench: &ProduceBench) -> anyhow::Result<Report> {
    let mut bench_topic = BenchTopic::open(session, &bench.load).await?;
    let report = measure(session, bench, &mut bench_topic).await;
    bench_topic.close(report).await
}

async fn measure(session: &Session, bench: &ProduceBench, bench_topic: &mut BenchTopic) -> anyhow::Result<Report> {
    let plan = match bench.records {
        Some(records) => Plan::of_records(records, bench.load.connections),
        None => Plan::of_time(bench.span.warmup_seconds, bench.span.seconds),
    };
    let plan = Plan { rate: bench.rate.map(|rate| rate / f64::from(bench.load.connections)), ..plan };
    let watch = UsageMonitor::start(bench.load.pid)?;
    let counted = drive(bench_topic, &bench.load, plan).await?;
    Ok(Report::new("produce", session, &bench.load, &counted, watch.stop()?))
}

/// The work of each connection.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Time before responses are counted.
    warmup: Duration,
    /// How long responses are counted after the warm-up; `None` means until everything is written.
    measured: Option<Duration>,
    /// Records per connection, if a count was requested.
    records: Option<u64>,
    /// Records per second per connection.
    rate: Option<f64>,
}

impl Plan {
    pub fn of_records(records: u64, connections: u16) -> Self {
        let each = records.div_ceil(connections.into());
        Self { warmup: Duration::ZERO, measured: None, records: Some(each), rate: None }
    }

    pub fn of_time(warmup_seconds: f64, seconds: f64) -> Self {
        let measured = Some(Duration::from_secs_f64(seconds));
        Self { warmup: Duration::from_secs_f64(warmup_seconds), measured, records: None, rate: None }
    }
}

/// Writes as planned over all connections at once.
pub async fn drive(bench_topic: &mut BenchTopic, load: &Load, plan: Plan) -> anyhow::Result<RunCounters> {
    let pool = Arc::new(Pool::build(load)?);
    let mut progress = ProgressDisplay::new(Unit::Records, plan.records.map(|each| each * u64::from(load.connections)));
    let (sender, mut counts) = tokio::sync::mpsc::channel(64);
    let mut tasks = JoinSet::new();
    let lanes = bench_topic.lanes(load.connections).await?;
    let started = Instant::now();
    for lane in lanes {
        let writer = ProducingConnection {
            topic: bench_topic.topic.name.clone(),
            topic_id: bench_topic.topic.id,
            lane,
            pool: pool.clone(),
            acks: load.acks,
            in_flight: load.in_flight.into(),
            plan,
            started,
            sent: 0,
            sent_records: 0,
            pending_requests: VecDeque::new(),
            measured: 0,
            last_answer: started,
            answered: Latencies::new(),
            counts: sender.clone(),
        };
        tasks.spawn(writer.run());
    }
    drop(sender);
    // Runs until every writer has dropped its sender.
    while let Some(count) = counts.recv().await {
        progress.advance(count);
    }
    progress.finish();
    let mut counted = RunCounters { seconds: 0.0, records: 0, answered: None, received: None };
    let mut answered = Latencies::new();
    let mut last_answer = started;
    while let Some(done) = tasks.join_next().await {
        let done = done.expect("a writer doesn't panic")?;
        counted.records += done.measured;
        answered.add(&done.answered);
        last_answer = last_answer.max(done.last_answer);
    }
    counted.seconds = match plan.measured {
        Some(measured) => measured.as_secs_f64(),
        None => last_answer.duration_since(started).as_secs_f64(),
    };
    counted.answered = (load.acks != Acks::None).then_some(answered);
    Ok(counted)
}

/// One connection.
struct ProducingConnection {
    topic: String,
    topic_id: TopicId,
    lane: Lane,
    pool: Arc<Pool>,
    acks: Acks,
    in_flight: usize,
    plan: Plan,
    started: Instant,
    /// Batches.
    sent: u64,
    sent_records: u64,
    /// Send time and record count of each unanswered request.
    pending_requests: VecDeque<(Instant, u64)>,
    measured: u64,
    last_answer: Instant,
    answered: Latencies,
    counts: tokio::sync::mpsc::Sender<u64>,
}

struct Done {
    measured: u64,
    last_answer: Instant,
    answered: Latencies,
}

impl ProducingConnection {
    async fn run(mut self) -> anyhow::Result<Done> {
        while !self.is_over() {
            self.wait_for_the_rate().await?;
            self.send(self.acks).await?;
            if self.acks == Acks::None {
                self.count(self.started.elapsed(), self.request_records());
                // Nothing else here yields to the other connections of this thread.
                tokio::task::yield_now().await;
            }
            while self.pending_requests.len() >= self.in_flight {
                self.receive().await?;
            }
        }
        if self.acks == Acks::None {
            // The response arrives only after all earlier requests are processed.
            self.send(Acks::Leader).await?;
        }
        while !self.pending_requests.is_empty() {
            self.receive().await?;
        }
        self.last_answer = Instant::now();
        Ok(Done { measured: self.measured, last_answer: self.last_answer, answered: self.answered })
    }

    fn is_over(&self) -> bool {
        match (self.plan.records, self.plan.measured) {
            (Some(records), _) => self.sent_records >= records,
            (None, Some(measured)) => self.started.elapsed() >= self.plan.warmup + measured,
            (None, None) => true,
        }
    }

    /// Receives responses while waiting, so that their arrival times are accurate.
    async fn wait_for_the_rate(&mut self) -> anyhow::Result<()> {
        let Some(rate) = self.plan.rate else { return Ok(()) };
        let due = self.started + Duration::from_secs_f64(self.sent_records as f64 / rate);
        loop {
            let answer = tokio::select! {
                biased;
                answer = self.lane.wire.receive_in_time(), if !self.pending_requests.is_empty() => answer?,
                () = tokio::time::sleep_until(due.into()) => return Ok(()),
            };
            self.take(answer)?;
        }
    }

    fn batches_per_request(&self) -> usize {
        let batch_bytes = self.pool.batch(0).len().max(1);
        self.lane.partitions.len().min((REQUEST_BYTES_MAX / batch_bytes).max(1))
    }

    fn request_records(&self) -> u64 {
        self.batches_per_request() as u64 * u64::from(self.pool.records_per_batch)
    }

    /// Sends one batch per partition of the connection, round-robin, as many as fit in a request.
    async fn send(&mut self, acks: Acks) -> anyhow::Result<()> {
        let count = self.batches_per_request();
        let batch = |number: u64| PartitionBatch {
            topic: &self.topic,
            topic_id: self.topic_id,
            partition: self.lane.partitions[(number % self.lane.partitions.len() as u64) as usize],
            records: self.pool.batch(number),
        };
        let batches: Vec<_> = (self.sent..self.sent + count as u64).map(batch).collect();
        let sent_at = Instant::now();
        self.lane.wire.send_produce(acks, ANSWER_TIMEOUT_MS, &batches).await?;
        self.sent += count as u64;
        self.sent_records += self.request_records();
        if acks != Acks::None {
            self.pending_requests.push_back((sent_at, self.request_records()));
        }
        Ok(())
    }

    async fn receive(&mut self) -> anyhow::Result<()> {
        let answer = self.lane.wire.receive_in_time().await?;
        self.take(answer)
    }

    fn take(&mut self, answer: Answer) -> anyhow::Result<()> {
        check(&self.lane.wire.decode_produce(answer)?)?;
        let (sent_at, records) = self.pending_requests.pop_front().expect("an answer belongs to a request");
        if self.count(self.started.elapsed(), records) {
            self.answered.record(sent_at.elapsed(), 1);
        }
        Ok(())
    }

    /// Whether the records are among those measured.
    fn count(&mut self, at: Duration, records: u64) -> bool {
        // Progress is informational, so updates are dropped when the channel is full.
        let _ = self.counts.try_send(records);
        let is_measured = at >= self.plan.warmup && self.plan.measured.is_none_or(|span| at < self.plan.warmup + span);
        if is_measured {
            self.measured += records;
        }
        is_measured
    }
}

/// Fails if a batch was refused, because the measurement would be invalid.
pub fn check(produced: &[ProducedPartition]) -> anyhow::Result<()> {
    match produced.iter().find(|row| row.code != KafkaCode::NONE) {
        Some(row) => bail!("a batch for partition {} was refused: {}", row.partition, row.code),
        None => Ok(()),
    }
}
