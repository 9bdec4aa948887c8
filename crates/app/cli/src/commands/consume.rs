//! `daybook consume` prints the records of a topic, up to its present end or continuously.
//!
//! It fetches over Kafka's protocol, without joining a consumer group. With `--group`, it still begins at that group's
//! offsets and commits what it has printed, so the group must have no members.

mod decode;
pub(crate) mod format;

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};

use anyhow::Context;
use clap::Args;
use daybook_client::positions::{self, Start};
use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_client::values;
use daybook_kafka_client::{Cluster, FetchLimits, TopicPartition};
use daybook_record::{Record, batches, records, verify};
use daybook_types::{Offset, PartitionIndex, TimestampMs};

use self::decode::{DecodeArguments, RecordDecoder};
pub(crate) use self::format::Format;

#[derive(Debug, Args)]
pub struct ConsumeArguments {
    /// Name of the topic.
    topic: String,
    /// Where to begin in each partition: start, end, an offset, or -N for N offsets before the end. The default is
    /// start, or end with --follow.
    #[arg(long, group = "start", value_name = "POSITION", allow_negative_numbers = true, value_parser = values::position)]
    from: Option<Start>,
    /// Begin with the first record at or after this time: RFC 3339, or milliseconds since 1970.
    #[arg(long, group = "start", value_name = "TIME", value_parser = values::timestamp)]
    from_time: Option<TimestampMs>,
    /// Start at this group's committed offsets, and commit the records read. The group must have no members.
    #[arg(long, group = "start", value_name = "GROUP")]
    group: Option<String>,
    /// Read only this partition; may be repeated.
    #[arg(long = "partition", value_name = "PARTITION", value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Stop after this many records.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    /// Wait for more records at the end instead of stopping there.
    #[arg(long, short)]
    follow: bool,
    /// How a record is printed: %t topic, %p partition, %o offset, %k key, %s value, %h headers, %T timestamp in
    /// milliseconds, %K and %S lengths of key and value, %% percent; \n, \t and \xHH.
    #[arg(long, default_value = r"%s\n", value_parser = format::parse, conflicts_with = "json")]
    format: Format,
    #[command(flatten)]
    decoding: DecodeArguments,
}

pub async fn run(session: &Session, arguments: ConsumeArguments) -> anyhow::Result<()> {
    let mut cluster = session.connect_with_retries().await?;
    let wanted: Vec<_> = arguments.partitions.iter().copied().map(PartitionIndex).collect();
    let (partitions, leaderless) = positions::select_led(&mut cluster, &arguments.topic, &wanted).await?;
    let leaderless: Vec<_> = leaderless.iter().map(|one| one.partition.0).collect();
    let all_are_led = || {
        anyhow::ensure!(leaderless.is_empty(), "records are missing; {}", super::status::leaderless_text(&leaderless));
        Ok(())
    };
    // A command that follows does not end, so it must report this now.
    if arguments.follow || partitions.is_empty() {
        all_are_led()?;
    }

    let start = start(&arguments);
    let positions = positions::find(&mut cluster, &partitions, &start).await?;
    let ends = match arguments.follow {
        true => None,
        false => Some(positions::ends(&mut cluster, &partitions).await?),
    };
    let total = ends.as_ref().map(|ends| {
        let ahead = positions.iter().map(|(partition, from)| ends[partition].0.saturating_sub(from.0).max(0));
        ahead.sum::<i64>().unsigned_abs().min(arguments.limit.unwrap_or(u64::MAX))
    });
    let printer = Printer {
        out: BufWriter::with_capacity(256 * 1024, io::stdout()),
        format: arguments.format,
        is_json: session.is_json,
        rest: arguments.limit.unwrap_or(u64::MAX),
        progress: ProgressDisplay::new(Unit::Records, total),
    };
    let decoder = RecordDecoder::new(session, &arguments.topic, &arguments.decoding);
    let mut reader = Reader { cluster, positions, ends, decoder, printer };
    // After an interrupt, the printed records count as read.
    tokio::select! {
        result = reader.run() => result?,
        interrupt = tokio::signal::ctrl_c() => interrupt.context("waiting for an interrupt")?,
    }
    reader.printer.progress.finish();
    reader.printer.out.flush()?;
    if let Some(group) = &arguments.group {
        reader.cluster.commit_offsets(group, &reader.positions).await?;
    }
    all_are_led()
}

fn start(arguments: &ConsumeArguments) -> Start {
    match (&arguments.group, &arguments.from, arguments.from_time) {
        (Some(group), ..) => Start::Committed(group.clone()),
        (_, Some(position), _) => position.clone(),
        (_, _, Some(time)) => Start::Time(time),
        _ if arguments.follow => Start::End,
        _ => Start::Beginning,
    }
}

struct Reader {
    cluster: Cluster,
    /// The next position to read.
    positions: BTreeMap<TopicPartition, Offset>,
    /// The offset at which to stop in each partition; `None` when following.
    ends: Option<BTreeMap<TopicPartition, Offset>>,
    decoder: RecordDecoder,
    printer: Printer,
}

impl Reader {
    async fn run(&mut self) -> anyhow::Result<()> {
        let limits = FetchLimits::default();
        loop {
            let ends = &self.ends;
            let is_open = |(partition, from): &(&TopicPartition, &Offset)| {
                ends.as_ref().is_none_or(|ends| **from < ends[*partition])
            };
            let open: BTreeMap<_, _> =
                self.positions.iter().filter(is_open).map(|(partition, from)| (partition.clone(), *from)).collect();
            if open.is_empty() || self.printer.rest == 0 {
                break;
            }
            // Flush the output before waiting for more records.
            self.printer.out.flush()?;
            for (partition, bytes) in self.cluster.fetch(limits, &open).await? {
                self.take(&partition, bytes)?;
            }
        }
        Ok(())
    }

    /// Prints the records of a partition from its position on, and moves the position.
    fn take(&mut self, partition: &TopicPartition, bytes: bytes::Bytes) -> anyhow::Result<()> {
        let context = || format!("reading partition {} of {}", partition.partition, partition.topic);
        let end = self.ends.as_ref().map_or(Offset(i64::MAX), |ends| ends[partition]);
        let position = self.positions.get_mut(partition).expect("only partitions with a position are fetched");
        for batch in batches(bytes).without_truncated() {
            let (header, batch) = batch.with_context(context)?;
            if !header.is_control() {
                verify(&batch).with_context(context)?;
                for record in records(&batch).with_context(context)? {
                    let mut record = record.with_context(context)?;
                    if record.offset < *position {
                        continue;
                    }
                    if record.offset >= end || self.printer.rest == 0 {
                        return Ok(());
                    }
                    self.decoder.decode(&mut record).with_context(context)?;
                    self.printer.print(partition, &record)?;
                    *position = record.offset.next();
                }
            }
            *position = (*position).max(header.next_offset());
        }
        Ok(())
    }
}

struct Printer {
    out: BufWriter<io::Stdout>,
    format: Format,
    is_json: bool,
    /// Records still to print.
    rest: u64,
    progress: ProgressDisplay,
}

impl Printer {
    fn print(&mut self, partition: &TopicPartition, record: &Record) -> anyhow::Result<()> {
        if self.is_json {
            format::write_json(&mut self.out, partition, record)?;
        } else {
            self.format.write(&mut self.out, partition, record)?;
        }
        self.rest -= 1;
        self.progress.advance(1);
        Ok(())
    }
}
