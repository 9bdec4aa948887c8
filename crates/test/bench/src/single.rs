//! `daybook-bench sync`: one writer, one record at a time.

use std::time::{Duration, Instant};

use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_kafka_client::{Acks, PartitionBatch};

use crate::arguments::{Load, SyncBench};
use crate::lanes::BenchTopic;
use crate::payload::Pool;
use crate::process::UsageMonitor;
use crate::produce::{ANSWER_TIMEOUT_MS, check};
use crate::report::{Latencies, Report, RunCounters};

pub async fn run(session: &Session, bench: &SyncBench) -> anyhow::Result<Report> {
    let mut load = bench.load.clone();
    // Fixed by the definition of this benchmark; the report shows these values.
    load.connections = 1;
    load.in_flight = 1;
    if load.acks == Acks::None {
        anyhow::bail!("--acks 0 gets no response to wait for; use 1 or all");
    }
    let pool = Pool::of(&load, 1)?;
    load.batch_bytes = pool.batch(0).len() as u64;
    let mut bench_topic = BenchTopic::open(session, &load).await?;
    let report = measure(session, bench, &load, &pool, &mut bench_topic).await;
    bench_topic.close(report).await
}

async fn measure(
    session: &Session,
    bench: &SyncBench,
    load: &Load,
    pool: &Pool,
    bench_topic: &mut BenchTopic,
) -> anyhow::Result<Report> {
    let mut lane = bench_topic.lanes(1).await?.remove(0);
    let warmup = Duration::from_secs_f64(bench.span.warmup_seconds);
    let measured = Duration::from_secs_f64(bench.span.seconds);
    let mut progress = ProgressDisplay::new(Unit::Records, None);
    let mut answered = Latencies::new();
    let watch = UsageMonitor::start(load.pid)?;
    let start = Instant::now();
    let mut sent = 0;
    let mut records = 0;
    while start.elapsed() < warmup + measured {
        let batch = PartitionBatch {
            topic: &bench_topic.topic.name,
            topic_id: bench_topic.topic.id,
            partition: lane.partitions[0],
            records: pool.batch(sent),
        };
        let sent_at = Instant::now();
        lane.wire.send_produce(load.acks, ANSWER_TIMEOUT_MS, &[batch]).await?;
        let answer = lane.wire.receive_in_time().await?;
        let took = sent_at.elapsed();
        check(&lane.wire.decode_produce(answer)?)?;
        sent += 1;
        progress.advance(1);
        let at = start.elapsed();
        if at >= warmup && at < warmup + measured {
            records += 1;
            answered.record(took, 1);
        }
    }
    progress.finish();
    let usage = watch.stop()?;
    let counted = RunCounters { seconds: bench.span.seconds, records, answered: Some(answered), received: None };
    Ok(Report::new("sync", session, load, &counted, usage))
}
