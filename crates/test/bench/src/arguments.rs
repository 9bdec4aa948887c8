//! Benchmark options.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use daybook_client::session::GlobalFlags;
use daybook_client::values;
use daybook_kafka_client::Acks;
use daybook_record::Compression;

/// Benchmark Daybook or another Kafka server with the same client code.
#[derive(Debug, Parser)]
#[command(name = "daybook-bench", version, propagate_version = true, max_term_width = 110)]
pub struct Arguments {
    #[command(flatten)]
    pub flags: GlobalFlags,

    #[command(subcommand)]
    pub command: BenchCommand,
}

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Throughput of producers.
    Produce(ProduceBench),
    /// Throughput of consumers, hot or cold.
    Consume(ConsumeBench),
    /// Time from a record's scheduled send time until a consumer receives it, at a fixed rate.
    Latency(LatencyBench),
    /// One writer, one record at a time.
    Sync(SyncBench),
    /// Bare append and fdatasync on a preallocated file, for comparison with `sync`.
    Disk(DiskBench),
    /// New connections at a fixed rate, each with the given TLS settings and credentials.
    SignIn(SignInBench),
    /// The event store: conditional appends, loading many streams, reading streams.
    Events(EventsBench),
    /// Run all common combinations.
    All(AllBench),
}

impl BenchCommand {
    pub fn threads(&self) -> usize {
        match self {
            Self::Produce(bench) => bench.load.threads,
            Self::Consume(bench) => bench.load.threads,
            Self::Latency(bench) => bench.load.threads,
            Self::Sync(bench) => bench.load.threads,
            Self::All(bench) => bench.threads,
            Self::Events(bench) => bench.threads,
            Self::Disk(_) | Self::SignIn(_) => 1,
        }
    }
}

/// Workload parameters.
#[derive(Clone, Debug, Args)]
pub struct Load {
    /// Bytes of a record's value; it has no key.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(16..=1_000_000))]
    pub record_bytes: u32,

    /// Begin each value with the registry prefix for this schema.
    #[arg(long, value_name = "ID")]
    pub schema_id: Option<u32>,
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub partitions: u16,
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub connections: u16,
    /// 0, 1 or all.
    #[arg(long, default_value = "all", value_parser = values::acks)]
    pub acks: Acks,
    /// none, gzip, snappy, lz4 or zstd.
    #[arg(long, default_value = "none", value_parser = values::compression)]
    pub compression: Compression,
    /// Bytes of a batch; Kafka's own default for producers.
    #[arg(long, default_value = "16KiB", value_parser = values::byte_size)]
    pub batch_bytes: u64,
    /// Maximum unanswered produce requests per connection; the default is Kafka's.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub in_flight: u16,
    /// An existing topic to use and keep; by default, a temporary topic is created.
    #[arg(long)]
    pub topic: Option<String>,
    /// Config of the created topic; may be repeated.
    #[arg(long = "config", value_name = "KEY=VALUE")]
    pub configs: Vec<values::Pair>,
    /// Keep the created topic.
    #[arg(long)]
    pub keep_topic: bool,
    /// Process ID of the server, to report its CPU time and resident memory.
    #[arg(long)]
    pub pid: Option<u32>,
    /// Threads of this client.
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
}

/// Duration of a run.
#[derive(Clone, Debug, Args)]
pub struct Span {
    /// Seconds that are measured.
    #[arg(long, default_value_t = 10.0, value_parser = positive)]
    pub seconds: f64,
    /// Seconds of warm-up under the same load.
    #[arg(long, default_value_t = 2.0, value_parser = not_negative)]
    pub warmup_seconds: f64,
}

#[derive(Clone, Debug, Args)]
pub struct ProduceBench {
    #[command(flatten)]
    pub load: Load,
    #[command(flatten)]
    pub span: Span,
    /// Write this many records instead of running for a fixed time; disables the warm-up.
    #[arg(long, conflicts_with_all = ["seconds", "warmup_seconds"])]
    pub records: Option<u64>,
    /// Total records per second; unlimited by default.
    #[arg(long, value_parser = positive)]
    pub rate: Option<f64>,
}

#[derive(Clone, Debug, Args)]
pub struct ConsumeBench {
    #[command(flatten)]
    pub load: Load,
    /// Records to write first if no topic is given; by default, 512 MiB of records.
    #[arg(long)]
    pub records: Option<u64>,
    /// Data directory of the server; its files are flushed and dropped from the page cache before reading.
    #[arg(long, value_name = "DIR")]
    pub cold: Option<PathBuf>,
    /// Maximum bytes per fetch response; the default is that of Kafka's consumer.
    #[arg(long, default_value = "50MiB", value_parser = values::byte_size)]
    pub fetch_bytes: u64,
    /// Maximum bytes per partition in a fetch response; the default is that of Kafka's consumer.
    #[arg(long, default_value = "1MiB", value_parser = values::byte_size)]
    pub partition_fetch_bytes: u64,
    /// Check the CRC of every batch, as most clients do.
    #[arg(long)]
    pub check_crc: bool,
    /// Read everything this many times.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..), conflicts_with = "cold")]
    pub passes: u16,
}

#[derive(Clone, Debug, Args)]
pub struct LatencyBench {
    #[command(flatten)]
    pub load: Load,
    #[command(flatten)]
    pub span: Span,
    /// Total records per second.
    #[arg(long, default_value_t = 5000.0, value_parser = positive)]
    pub rate: f64,
    /// Milliseconds to wait for more records before sending a batch.
    #[arg(long, default_value_t = 0.0, value_parser = not_negative)]
    pub linger_ms: f64,
}

#[derive(Clone, Debug, Args)]
pub struct SyncBench {
    #[command(flatten)]
    pub load: Load,
    #[command(flatten)]
    pub span: Span,
}

#[derive(Clone, Debug, Args)]
pub struct EventsBench {
    #[command(subcommand)]
    pub what: EventsCommand,
    /// Bytes of an event's data.
    #[arg(long, global = true, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub event_bytes: u32,
    /// Topic to use and keep; created as an event topic if it does not exist.
    #[arg(long, global = true, default_value = "bench")]
    pub topic: String,
    /// Process ID of the server.
    #[arg(long, global = true)]
    pub pid: Option<u32>,
    /// Threads of this client.
    #[arg(long, global = true, default_value_t = 1)]
    pub threads: usize,
}

#[derive(Clone, Debug, Subcommand)]
pub enum EventsCommand {
    /// Each writer appends to its own streams in turn, with an exact expected version.
    Append {
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=10_000))]
        writers: u16,
        /// Connections that the writers share; by default, one per writer.
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=10_000))]
        connections: Option<u16>,
        /// Streams per writer.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        streams: u32,
        /// Events per append.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        events: u32,
        #[command(flatten)]
        span: Span,
    },
    /// Write events to many streams, in large batches and without conditions.
    Fill {
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        streams: u64,
        /// Events per stream, written in rounds.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        events: u32,
        /// Events per batch. An event is read together with its batch, so this affects the speed of stream reads.
        #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        batch_events: u32,
        /// Create a plain topic instead, to measure the cost of the index.
        #[arg(long)]
        plain: bool,
    },
    /// Reads whole streams at random, by default over HTTP.
    Read(EventsRead),
}

#[derive(Clone, Debug, Args)]
pub struct EventsRead {
    /// Number of streams that were filled.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub streams: u64,
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub readers: u16,
    /// Events that each stream must have.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    pub events: u32,
    /// Streams in one HTTP request.
    #[arg(long, default_value_t = 1, group = "interface", value_parser = clap::value_parser!(u16).range(1..=100))]
    pub streams_per_request: u16,
    /// Use KurrentDB's gRPC protocol, without TLS or credentials.
    #[arg(long, group = "interface")]
    pub grpc: bool,
    /// Use the library in this process, on the data directory of a stopped server.
    #[arg(long, value_name = "DIR", group = "interface")]
    pub library: Option<PathBuf>,
    #[command(flatten)]
    pub span: Span,
}

#[derive(Clone, Debug, Args)]
pub struct DiskBench {
    /// Directory on the file system to measure; the test file is deleted afterwards.
    #[arg(long, default_value = ".")]
    pub dir: PathBuf,
    /// Bytes of an append.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    pub record_bytes: u32,
    /// Seconds that each of the two files is measured.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub seconds: f64,
}

#[derive(Clone, Debug, Args)]
pub struct SignInBench {
    /// Sign-ins per second.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: u32,
    /// Seconds that are measured.
    #[arg(long, default_value_t = 10.0, value_parser = positive)]
    pub seconds: f64,
}

#[derive(Clone, Debug, Args)]
pub struct AllBench {
    /// Seconds that each run is measured.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub seconds: f64,
    #[arg(long, default_value_t = 2.0, value_parser = not_negative)]
    pub warmup_seconds: f64,
    /// Sizes of records.
    #[arg(long, value_delimiter = ',', default_value = "100,1024", value_parser = clap::value_parser!(u32).range(16..=1_000_000))]
    pub record_bytes: Vec<u32>,
    #[arg(long, value_delimiter = ',', default_value = "1,16", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub partitions: Vec<u16>,
    #[arg(long, value_delimiter = ',', default_value = "1,8", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub connections: Vec<u16>,
    /// 0, 1 or all.
    #[arg(long, default_value = "all", value_parser = values::acks)]
    pub acks: Acks,
    /// none, gzip, snappy, lz4 or zstd.
    #[arg(long, default_value = "none", value_parser = values::compression)]
    pub compression: Compression,
    #[arg(long, default_value = "16KiB", value_parser = values::byte_size)]
    pub batch_bytes: u64,
    /// Records per second in the latency run.
    #[arg(long, default_value_t = 5000.0, value_parser = positive)]
    pub rate: f64,
    /// Data directory of the server; adds cold reads, with its files dropped from the page cache.
    #[arg(long, value_name = "DIR")]
    pub cold: Option<PathBuf>,
    /// Config of the created topics; may be repeated.
    #[arg(long = "config", value_name = "KEY=VALUE")]
    pub configs: Vec<values::Pair>,
    /// Process ID of the server.
    #[arg(long)]
    pub pid: Option<u32>,
    /// Threads of this client.
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
}

fn positive(text: &str) -> anyhow::Result<f64> {
    let number: f64 = text.parse()?;
    if number > 0.0 && number < 1e9 { Ok(number) } else { Err(anyhow::anyhow!("a number above 0 is expected")) }
}

fn not_negative(text: &str) -> anyhow::Result<f64> {
    let number: f64 = text.parse()?;
    if (0.0..1e9).contains(&number) { Ok(number) } else { Err(anyhow::anyhow!("a number of 0 or more is expected")) }
}

#[cfg(test)]
mod tests;
