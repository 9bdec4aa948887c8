//! Fills many streams without conditions: in large batches like a migration, or in small ones like normal appends.

use std::time::Instant;

use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_kafka_client::{Acks, PartitionBatch};

use super::{Events, batch, load, topic};
use crate::arguments::EventsBench;
use crate::process::UsageMonitor;
use crate::produce::{ANSWER_TIMEOUT_MS, check};
use crate::report::{Report, RunCounters};

/// Number of events in flight, unless small batches would make that too many requests.
const EVENTS_IN_FLIGHT: usize = 8000;
const BATCHES_IN_FLIGHT_MAX: usize = 64;

pub async fn run(
    session: &Session,
    bench: &EventsBench,
    streams: u64,
    events: u32,
    batch_events: u32,
    plain: bool,
) -> anyhow::Result<Report> {
    let mut cluster = session.connect().await?;
    let topic = topic(&mut cluster, &bench.topic, !plain).await?;
    let partition = topic.partitions[0].partition;
    if topic.partitions.len() > 1 {
        anyhow::bail!(
            "topic {} has more than one partition, but fill writes to only one; choose another with --topic",
            topic.name
        );
    }
    let mut wire = cluster.open_leader(&topic.name, partition).await?;
    let mut made = Events::new(bench.event_bytes, u64::from(rand::random::<u16>()));
    let total = streams * u64::from(events);
    let mut progress = ProgressDisplay::new(Unit::Records, Some(total));
    let watch = UsageMonitor::start(bench.pid)?;
    let begin = Instant::now();
    let in_flight = (EVENTS_IN_FLIGHT / batch_events as usize).clamp(1, BATCHES_IN_FLIGHT_MAX);
    let mut sent = 0;
    let mut waiting = 0;
    let mut batch_bytes = 0;
    while sent < total || waiting > 0 {
        if sent < total && waiting < in_flight {
            let count = u64::from(batch_events).min(total - sent);
            let mut batch = batch();
            for number in sent..sent + count {
                made.push(&mut batch, &name(&bench.topic, number % streams), None);
            }
            let records = batch.build()?;
            batch_bytes = records.len();
            let batch = PartitionBatch { topic: &topic.name, topic_id: topic.id, partition, records: &records };
            wire.send_produce(Acks::All, ANSWER_TIMEOUT_MS, &[batch]).await?;
            sent += count;
            waiting += 1;
            progress.advance(count);
            continue;
        }
        let answer = wire.receive_in_time().await?;
        check(&wire.decode_produce(answer)?)?;
        waiting -= 1;
    }
    progress.finish();
    let seconds = begin.elapsed().as_secs_f64();
    let usage = watch.stop()?;
    let counted = RunCounters { seconds, records: total, answered: None, received: None };
    Ok(Report::new("events fill", session, &load(bench, 1, events, batch_bytes), &counted, usage))
}

/// Scrambles the number, so that streams adjacent in the index are written at different times.
pub(super) fn name(topic: &str, number: u64) -> String {
    format!("{topic}-{:016x}", number.wrapping_mul(0x9E37_79B9_7F4A_7C15))
}
