//! Appends under DCB conditions over UmaDB's gRPC, by writers that wait for each answer. Prints one line of JSON.
//!
//! The load matches `daybook-bench events append`. All writers run on one thread. Each appends to its own streams in
//! turn, conditional on the last position it knows. Writers have one connection each or share several. A tag represents
//! a stream.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Parser;
use rand::RngExt;
use tonic::codegen::http::Uri;
use tonic::transport::Channel;

use self::v1::dcb_client::DcbClient;

mod v1 {
    tonic::include_proto!("umadb.v1");
}

#[derive(Clone, Debug, Parser)]
#[command(about = "Appends under DCB conditions over UmaDB's gRPC, and prints how fast they were answered")]
struct Options {
    /// http://HOST:PORT of UmaDB, or of Daybook's HTTP listener.
    url: Uri,
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    writers: u16,
    /// Number of connections that the writers share. Default: one per writer.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    connections: Option<u16>,
    /// Streams per writer.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    streams: u32,
    /// Bytes of an event's data.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    event_bytes: u32,
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    #[arg(long, default_value_t = 1.0)]
    warmup_seconds: f64,
}

struct Writer {
    client: DcbClient<Channel>,
    streams: Vec<Stream>,
    data: Bytes,
}

struct Stream {
    tag: String,
    /// None before the first event.
    last_position: Option<u64>,
}

/// The period in which responses are measured.
#[derive(Clone, Copy)]
struct Span {
    begin: Instant,
    end: Instant,
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut answered = runtime.block_on(run(&options))?;
    ensure!(!answered.is_empty(), "no append was answered within the {} s of the measurement", options.seconds);
    answered.sort_unstable();
    let rank = |share: f64| answered[((answered.len() - 1) as f64 * share) as usize].as_secs_f64() * 1000.0;
    let rate = answered.len() as f64 / options.seconds;
    println!(r#"{{"appends_per_second":{rate:.1},"p50_ms":{:.3},"p99_ms":{:.3}}}"#, rank(0.5), rank(0.99));
    Ok(())
}

/// The latency of each measured append.
async fn run(options: &Options) -> anyhow::Result<Vec<Duration>> {
    let connections = options.connections.unwrap_or(options.writers).min(options.writers);
    let mut clients = Vec::new();
    for _ in 0..connections {
        let channel = Channel::builder(options.url.clone()).tcp_nodelay(true).connect().await;
        clients.push(DcbClient::new(channel.with_context(|| format!("connecting to {}", options.url))?));
    }
    let run = rand::random::<u32>();
    let begin = Instant::now() + Duration::from_secs_f64(options.warmup_seconds);
    let span = Span { begin, end: begin + Duration::from_secs_f64(options.seconds) };
    let mut tasks = Vec::new();
    for (number, client) in (0..options.writers).zip(clients.iter().cycle()) {
        let tag = |stream| Stream { tag: format!("bench-{run:08x}-{number}-{stream}"), last_position: None };
        let mut data = vec![0; options.event_bytes as usize];
        // Random, so that it cannot be compressed.
        rand::rng().fill(data.as_mut_slice());
        let streams = (0..options.streams).map(tag).collect();
        tasks.push(tokio::spawn(Writer { client: client.clone(), streams, data: data.into() }.run(span)));
    }
    let mut answered = Vec::new();
    for task in tasks {
        answered.extend(task.await??);
    }
    Ok(answered)
}

impl Writer {
    async fn run(mut self, span: Span) -> anyhow::Result<Vec<Duration>> {
        let mut answered = Vec::new();
        for turn in 0.. {
            let number = turn % self.streams.len();
            let request = self.streams[number].next(self.data.clone());
            let sent_at = Instant::now();
            let position = self.client.append(request).await.context("appending")?.into_inner().position;
            let now = Instant::now();
            self.streams[number].last_position = Some(position);
            if sent_at >= span.begin && now < span.end {
                answered.push(now - sent_at);
            }
            if now >= span.end {
                break;
            }
        }
        Ok(answered)
    }
}

impl Stream {
    /// An append that fails if another writer has written to the stream since the last known event.
    fn next(&self, data: Bytes) -> v1::AppendRequest {
        let own = v1::QueryItem { types: Vec::new(), tags: vec![self.tag.clone()] };
        v1::AppendRequest {
            events: vec![v1::Event {
                event_type: "measured".to_owned(),
                tags: vec![self.tag.clone()],
                data,
                uuid: uuid(rand::random()),
                metadata: Vec::new(),
            }],
            condition: Some(v1::AppendCondition {
                fail_if_events_match: Some(v1::Query { items: vec![own] }),
                after: self.last_position,
            }),
            tracking_info: None,
        }
    }
}

/// A version 4 UUID as text.
fn uuid(random: u128) -> String {
    let bits = random & !(0xF << 76 | 0b11 << 62) | 0x4 << 76 | 0b10 << 62;
    let hex = format!("{bits:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}
