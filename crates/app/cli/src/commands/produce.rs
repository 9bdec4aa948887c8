//! `daybook produce` writes each line of its input to a topic as one record, over Kafka's protocol.
//!
//! A line can be split into a key and a value, and JSON can be encoded with a registered schema. Records are sent in
//! batches, and also whenever the input pauses, so that typed lines arrive at once.

mod encode;
pub(crate) mod lines;
pub(crate) mod writer;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use daybook_client::output::{counted, print_json, print_line};
use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_client::values::{self, Pair};
use daybook_kafka_client::{Acks, ClientError, Cluster, KafkaCode, TopicView};
use daybook_record::Compression;
use daybook_types::PartitionIndex;
use serde::Serialize;

use self::encode::{EncodeArguments, LineEncoder};
use self::lines::Lines;
use self::writer::{PartitionEnd, RecordWriter, WriterOptions};

const NOTHING_WRITTEN: &str = "stopped with 0 lines written";

#[derive(Debug, Args)]
pub struct ProduceArguments {
    /// Name of the topic. If it does not exist, the server creates it, unless kafka.auto_create_topics is false.
    topic: String,
    /// Read this file instead of standard input.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Separator between key and value; a line without it has no key. \t is a tab.
    #[arg(long, value_name = "TEXT", value_parser = values::unescaped)]
    key_separator: Option<Bytes>,
    /// Header of every record; may be repeated.
    #[arg(long = "header", value_name = "KEY=VALUE")]
    headers: Vec<Pair>,
    /// How batches are compressed: none, gzip, snappy, lz4 or zstd.
    #[arg(long, default_value = "none", value_parser = values::compression)]
    compression: Compression,
    /// Acknowledgements to wait for: 0, 1 or all.
    #[arg(long, default_value = "all", value_parser = values::acks)]
    acks: Acks,
    /// Write to this partition, regardless of the key.
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Write empty values as null, which deletes the key in a compacted topic.
    #[arg(long)]
    empty_is_null: bool,
    /// Send a batch when it has this many bytes or 10,000 records, and whenever the input pauses.
    #[arg(long, default_value = "512KiB", value_name = "BYTES", value_parser = values::byte_size)]
    batch_bytes: u64,
    #[command(flatten)]
    encoding: EncodeArguments,
}

#[derive(Serialize)]
struct Summary {
    topic: String,
    records: u64,
    bytes: u64,
    seconds: f64,
    partitions: Vec<PartitionEnd>,
}

pub async fn run(session: &Session, arguments: ProduceArguments) -> anyhow::Result<()> {
    let started = Instant::now();
    let mut encoder = LineEncoder::new(session, &arguments.topic, &arguments.encoding).context(NOTHING_WRITTEN)?;
    let mut cluster = session.connect_with_retries().await?;
    let topic = find_or_create(&mut cluster, &arguments.topic).await.context(NOTHING_WRITTEN)?;
    let options = WriterOptions {
        acks: arguments.acks,
        compression: arguments.compression,
        partition: arguments.partition.map(PartitionIndex),
        batch_bytes: usize::try_from(arguments.batch_bytes).unwrap_or(usize::MAX),
        headers: arguments.headers.into_iter().map(|Pair { key, value }| (key.into(), Some(value.into()))).collect(),
    };
    let mut writer = RecordWriter::open(&mut cluster, &topic, options).await.context(NOTHING_WRITTEN)?;
    let total = match &arguments.file {
        Some(path) => Some(std::fs::metadata(path).with_context(|| format!("reading {}", path.display()))?.len()),
        None => None,
    };
    let mut lines = Lines::open(arguments.file.as_deref())?;
    let mut progress = ProgressDisplay::new(Unit::Bytes, total);
    let mut bytes = 0;
    let written = async {
        while let Some(chunk) = lines.next().await? {
            for line in &chunk.lines {
                let (key, value) = split(line, arguments.key_separator.as_deref());
                let value = (!(arguments.empty_is_null && value.is_empty())).then_some(value);
                match encoder.encode(key, value) {
                    Ok([key, value]) => writer.write(key.as_deref(), value.as_deref()).await?,
                    Err(error) => return writer.flush().await.and(Err(error)),
                }
            }
            bytes += chunk.bytes;
            progress.advance(chunk.bytes);
            // No more input is ready, so send the buffered records.
            if lines.is_idle() {
                writer.flush().await?;
            }
        }
        writer.flush().await
    }
    .await;
    progress.finish();
    if let Err(error) = written {
        let progress = writer.describe_progress(&error);
        return Err(error.context(progress));
    }
    let seconds = started.elapsed().as_secs_f64();
    let (records, partitions) = writer.finish();
    if session.is_json {
        return print_json(&Summary { topic: arguments.topic, records, bytes, seconds, partitions });
    }
    print_line(&format!(
        "{}: {}, {} in {seconds:.2} s",
        arguments.topic,
        counted(records, "record"),
        counted(bytes, "byte")
    ))
}

/// Reports a new topic, because its name may be a typing error.
async fn find_or_create(cluster: &mut Cluster, name: &str) -> Result<TopicView, ClientError> {
    match cluster.topic(name, false).await {
        Err(error) if error.code() == Some(KafkaCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
        found => return found,
    }

    let topic = cluster.topic(name, true).await?;
    let partitions = counted(topic.partitions.len() as u64, "partition");
    crate::standard_error::write(format!("note: topic {name} did not exist, and was created with {partitions}\n"));
    Ok(topic)
}

/// Key and value of a line.
pub(crate) fn split<'a>(line: &'a [u8], separator: Option<&[u8]>) -> (Option<&'a [u8]>, &'a [u8]) {
    let Some(separator) = separator.filter(|separator| !separator.is_empty()) else { return (None, line) };
    match line.windows(separator.len()).position(|window| window == separator) {
        Some(at) => (Some(&line[..at]), &line[at + separator.len()..]),
        None => (None, line),
    }
}
