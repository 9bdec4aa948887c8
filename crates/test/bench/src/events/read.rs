//! Reads whole streams at random.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::ensure;
use daybook::{Daybook, NODE_FILE};
use daybook_client::addresses::Protocol;
use daybook_client::session::Session;
use rand::RngExt;

use super::reader::StreamReader;
use super::{fill, load};
use crate::arguments::{EventsBench, EventsRead};
use crate::process::UsageMonitor;
use crate::report::{Latencies, Report, RunCounters};

pub async fn run(session: &Session, bench: &EventsBench, arguments: &EventsRead) -> anyhow::Result<Report> {
    let EventsRead { readers, events, span, .. } = arguments;
    let mut engine = None;
    if let Some(dir) = &arguments.library {
        ensure!(
            dir.join(NODE_FILE).exists(),
            "{} is not a data directory; fill one through a server first",
            dir.display()
        );
        engine = Some(Daybook::open(dir).await?);
    }
    let mut connected = Vec::new();
    for _ in 0..*readers {
        connected.push(match &engine {
            Some(engine) => StreamReader::Library(engine.store().clone()),
            None if arguments.grpc => StreamReader::grpc(session.address(Protocol::Http)?).await?,
            None => StreamReader::http(&session.credentials, session.address(Protocol::Http)?).await?,
        });
    }
    let watch = UsageMonitor::start(bench.pid)?;
    let begin = Instant::now() + Duration::from_secs_f64(span.warmup_seconds);
    let end = begin + Duration::from_secs_f64(span.seconds);
    let start = |reader| tokio::spawn(read(reader, bench.topic.clone(), arguments.clone(), begin..end));
    let tasks: Vec<_> = connected.into_iter().map(start).collect();
    let mut records = 0;
    let mut answered = Latencies::new();
    for task in tasks {
        let (reads, latencies) = task.await??;
        records += reads;
        answered.add(&latencies);
    }
    let usage = watch.stop()?;
    if let Some(engine) = engine {
        engine.close().await;
    }
    let counted = RunCounters { seconds: span.seconds, records, answered: Some(answered), received: None };
    Ok(Report::new("events read", session, &load(bench, *readers, *events, 0), &counted, usage))
}

/// Returns the number of streams that were read within `measured`, and the latencies of the requests.
async fn read(
    mut reader: StreamReader,
    topic: String,
    arguments: EventsRead,
    measured: Range<Instant>,
) -> anyhow::Result<(u64, Latencies)> {
    let EventsRead { streams, streams_per_request, events, .. } = arguments;
    let expected = events as usize * usize::from(streams_per_request);
    let mut reads = 0;
    let mut answered = Latencies::new();
    loop {
        let name = |_| fill::name(&topic, rand::rng().random_range(0..streams));
        let names: Vec<_> = (0..streams_per_request).map(name).collect();
        let sent_at = Instant::now();
        let found = reader.count_events(&names, events).await?;
        let now = Instant::now();
        ensure!(found == expected, "found {found} events in {}, expected {expected}", names.join(", "));
        if now >= measured.end {
            return Ok((reads, answered));
        }
        if sent_at >= measured.start {
            reads += u64::from(streams_per_request);
            answered.record(now - sent_at, 1);
        }
    }
}
