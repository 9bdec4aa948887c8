//! `daybook cluster lost-writes` shows, exports, replays or deletes the writes that a promotion has lost.
//!
//! In a *promotion*, a second region takes over without the latest writes of the first. When a member of the first
//! region returns, it saves those writes in its data directory. This command reads them there, so that an operator can
//! decide what to do with them.
//!
//! A record is *undecided* if its transaction was still open. A *revocation* is a lost change that took a right away,
//! which the operator must repeat. An *erasure*, a permanent removal of personal data, is repeated automatically.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use daybook_client::output::{counted, print_json, print_line, time_text};
use daybook_client::session::{Session, block_on};
use daybook_kafka_client::Acks;
use daybook_node::lost_writes::{self, LostWrites, Summary};
use daybook_node::member::NODE_FILE;
use daybook_record::Compression;
use serde::Serialize;
use serde_json::json;

use crate::commands::consume::format::RecordLine;
use crate::commands::produce::writer::{RecordWriter, WriterOptions};

const BATCH_BYTES: usize = 512 * 1024;

#[derive(Debug, Args)]
pub struct LostWritesArguments {
    /// Data directory of a member that has started since the promotion. It may be running.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Print the records as lines of JSON, instead of a summary.
    #[arg(long, group = "action")]
    records: bool,
    /// Append the committed records of --topic to that topic again. Each call appends them once more.
    #[arg(long, group = "action", requires = "topic")]
    replay: bool,
    /// Use only the records of this topic.
    #[arg(long, requires = "action", conflicts_with = "delete")]
    topic: Option<String>,
    /// Delete the saved writes of this member.
    #[arg(long, group = "action")]
    delete: bool,
}

#[derive(Serialize)]
struct Loss {
    #[serde(flatten)]
    summary: Summary,
    /// The number of records, by topic.
    records: BTreeMap<String, u64>,
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    record: RecordLine<'a>,
    status: &'static str,
}

pub fn run(session: &Session, arguments: &LostWritesArguments) -> anyhow::Result<()> {
    let data = &arguments.data;
    ensure!(
        data.join(NODE_FILE).exists(),
        "{} is not a data directory that you can read; check --data",
        data.display()
    );
    let paths = lost_writes::files(data).with_context(|| format!("can't list {}", data.display()))?;
    if arguments.delete {
        lost_writes::delete(data).with_context(|| format!("can't write to {}", data.display()))?;
        return print_count(session, "deleted", paths.len() as u64, "file");
    }

    let files = paths.iter().map(|path| LostWrites::open(path)).collect::<anyhow::Result<Vec<_>>>()?;
    match arguments.topic.as_deref() {
        Some(topic) if arguments.replay => block_on(replay(session, files, topic)),
        topic if arguments.records => print_records(files, topic),
        _ => print_losses(session, &files.into_iter().map(count_records).collect::<anyhow::Result<Vec<_>>>()?),
    }
}

fn count_records(mut file: LostWrites) -> anyhow::Result<Loss> {
    let mut records = BTreeMap::new();
    while let Some(lost) = file.next_record()? {
        *records.entry(lost.topic).or_default() += 1;
    }
    Ok(Loss { summary: file.summary, records })
}

fn print_losses(session: &Session, losses: &[Loss]) -> anyhow::Result<()> {
    if session.is_json {
        return print_json(&losses);
    }
    if losses.is_empty() {
        return print_line("this member has no saved writes; it saves them when it first reaches the promoted region");
    }

    for Loss { summary, records } in losses {
        print_line(&format!(
            "a promotion has kept the log up to LSN {} ({}); this member had it up to LSN {} ({})",
            summary.kept_lsn,
            time_text(summary.kept_time_ms.0),
            summary.last_lsn,
            time_text(summary.last_time_ms.0)
        ))?;
        for (topic, count) in records {
            print_line(&format!("  lost: {} of topic {topic}", counted(*count, "record")))?;
        }
        for change in &summary.changes {
            let kind = if change.is_revocation { "lost revocation" } else { "lost" };
            let separator = if change.value.is_empty() { "" } else { ": " };
            print_line(&format!("  {kind}: {} {}{separator}{}", change.action, change.object, change.value))?;
        }
        for erasure in &summary.erasures {
            print_line(&format!("  applied again: erasure {erasure}"))?;
        }
        for shard in &summary.missing_shards {
            print_line(&format!("  not included: data shard {shard}; run this command on a member that had it"))?;
        }
    }
    Ok(())
}

fn print_records(files: Vec<LostWrites>, topic: Option<&str>) -> anyhow::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    for mut file in files {
        while let Some(lost) = file.next_record()? {
            if topic.is_none_or(|topic| topic == lost.topic) {
                let record = RecordLine::new(&lost.topic, lost.partition.index.0, &lost.record);
                let status = if lost.is_committed { "committed" } else { "undecided" };
                serde_json::to_writer(&mut out, &Line { record, status }).map_err(io::Error::from)?;
                writeln!(out)?;
            }
        }
    }
    Ok(out.flush()?)
}

async fn replay(session: &Session, files: Vec<LostWrites>, topic: &str) -> anyhow::Result<()> {
    let mut cluster = session.connect_with_retries().await?;
    let view = cluster.topic(topic, false).await?;
    let options = WriterOptions {
        acks: Acks::All,
        compression: Compression::None,
        partition: None,
        batch_bytes: BATCH_BYTES,
        headers: Vec::new(),
    };
    let mut writer = RecordWriter::open(&mut cluster, &view, options).await?;

    let written = async {
        for mut file in files {
            while let Some(lost) = file.next_record()? {
                if lost.is_committed && lost.topic == topic {
                    writer.copy(lost.partition.index, &lost.record).await?;
                }
            }
        }
        writer.flush().await
    };
    let written = written.await;

    let (records, _) = writer.finish();
    written.with_context(|| format!("stopped with {} acknowledged", counted(records, "record")))?;
    print_count(session, "replayed", records, "record")
}

fn print_count(session: &Session, verb: &str, count: u64, noun: &str) -> anyhow::Result<()> {
    if session.is_json {
        print_json(&json!({ verb: count }))
    } else {
        print_line(&format!("{verb} {}", counted(count, noun)))
    }
}
