//! `daybook log repair` removes damage from the files of a stopped node, so that a server can start on them again.
//!
//! Damaged entries and records are lost by that. So without `--accept-loss`, a repair that would lose data is only
//! reported. The node's crate does the repair, and this file prints its report, as text or JSON.
//!
//! The *index store* is the key-value store in which a checkpoint saves all state other than records. *Segments* are
//! the files with the records of a partition. Every node has shard 0 (`SHARD`), its main log, and can have *data
//! shards*, which store some partitions. A *mismatch* is a range of offsets on which the two disagree.

use std::ops::Range;

use anyhow::{Context, bail};
use clap::Args;
use daybook_client::output::{counted, print_json, print_line, time_text};
use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_node::inspect;
use daybook_node::member::SHARD;
use daybook_node::repair::{IndexDamage, LogDamage, Loss, Report, SegmentDamage, ShardDamage, repair};
use daybook_types::Offset;
use serde_json::{Value, json};

use super::{DataArgument, TierFlags};

const NOTHING_LOST: &str = "  lost: nothing";

#[derive(Debug, Args)]
pub struct RepairArguments {
    #[command(flatten)]
    data: DataArgument,
    /// Repair even if data is lost. Without this flag, the loss is only reported.
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    tier: TierFlags,
}

pub fn run(session: &Session, arguments: &RepairArguments) -> anyhow::Result<()> {
    let data = &arguments.data.data;
    let tier = arguments.tier.resolve()?;
    let mut progress = ProgressDisplay::new(Unit::Bytes, None);
    let report = repair(data, &tier, arguments.accept_loss, |bytes| progress.advance(bytes));
    progress.finish();
    let report = report?;
    if session.is_json {
        print_json(&to_json(&report))?;
    } else {
        let mismatches = report.mismatches.iter().map(ToString::to_string);
        report.shards.iter().flat_map(shard_lines).chain(mismatches).try_for_each(|line| print_line(&line))?;
    }

    if let Some(shard) = report.unrepairable().filter(|shard| *shard != SHARD && !report.is_in_cluster) {
        bail!(
            "data shard {shard} cannot be repaired. Run `daybook restore` with a backup or the bucket. Otherwise, save its \
             records with `daybook log export`, move the directory shard-{shard} away, and repeat with --accept-loss"
        );
    }

    let result = match &report.saved_in {
        Some(dir) if !dir.exists() => "repaired".to_owned(),
        Some(dir) => format!("repaired; the damaged files are in {}, which you can delete", dir.display()),
        None if !report.is_damaged() => "no damage found".to_owned(),
        None if report.unrepairable().is_some() => bail!(
            "the directory cannot be repaired. In a cluster, remove this node with `daybook cluster remove`, and join again with \
             an empty directory. Otherwise, run `daybook restore` with a backup or the bucket. `daybook log export` prints \
             the records that are still here"
        ),
        None if report.is_in_cluster => {
            bail!(
                "nothing was changed, because this node is in a cluster; remove it with `daybook cluster remove`, and join again with an empty directory"
            )
        }
        None => {
            bail!("nothing was changed, because data would be lost; restore a backup, or repeat with --accept-loss")
        }
    };
    inspect::verify(data, &tier, |_| {})
        .context("the directory has damage that cannot be repaired; restore a backup")?;
    if session.is_json { Ok(()) } else { print_line(&result) }
}

fn shard_lines(found: &ShardDamage) -> Vec<String> {
    let mut lines = Vec::from_iter(found.is_missing.then(|| "its directory is missing".to_owned()));
    lines.extend(found.index.iter().flat_map(index_lines));
    lines.extend(found.log.iter().flat_map(log_lines));
    lines.extend(found.segments.iter().flat_map(segment_lines));

    if let Some(first) = lines.first_mut().filter(|_| found.shard != SHARD) {
        first.insert_str(0, &format!("data shard {}: ", found.shard));
    }
    lines
}

fn index_lines(index: &IndexDamage) -> [String; 2] {
    let result = match index.can_be_rebuilt {
        true => "  lost: nothing, because the log is complete",
        false => "  the log does not have all entries that are needed to rebuild the index store",
    };
    [index.cause.clone(), result.to_owned()]
}

fn log_lines(log: &LogDamage) -> Vec<String> {
    let entries = match log.loss {
        None => return vec![log.cause.clone(), NOTHING_LOST.to_owned()],
        Some(Loss { first, last: Some(last) }) => format!("the entries from LSN {first} to {last}"),
        Some(Loss { first, last: None }) => format!("the entries from LSN {first} on, if there were any"),
    };
    let mut lines =
        vec![log.cause.clone(), format!("  lost: {entries}: all writes after {}", time_text(log.kept_until_ms))];
    lines.extend(
        log.lost_commands.iter().map(|(name, count)| format!("    including {}: {name}", counted(*count, "command"))),
    );
    lines
}

fn segment_lines(segment: &SegmentDamage) -> Vec<String> {
    let SegmentDamage { cause, topic, partition, lost } = segment;
    let line = |offsets: &Range<Offset>| {
        format!("  lost: topic {topic} partition {partition}, offsets {} to {}", offsets.start, offsets.end.0 - 1)
    };
    let nothing = lost.is_empty().then(|| NOTHING_LOST.to_owned());
    std::iter::once(cause.clone()).chain(lost.iter().map(line)).chain(nothing).collect()
}

/// The damage of shard 0 is at the top level.
fn to_json(report: &Report) -> Value {
    let mut shards = report.shards.iter().map(shard_to_json);
    let mut document = shards.next().unwrap_or_default();

    document["data_shards"] = shards.collect();
    document["mismatches"] = json!(report.mismatches);
    document["repaired"] = report.saved_in.is_some().into();
    document["damaged_files_in"] = report.saved_in.as_ref().map(|dir| dir.display().to_string()).into();
    document
}

fn shard_to_json(report: &ShardDamage) -> Value {
    let log = report.log.as_ref().map(|log| {
        json!({
            "cause": log.cause,
            "first_lost_lsn": log.loss.map(|loss| loss.first.0),
            "last_lost_lsn": log.loss.and_then(|loss| loss.last).map(|lsn| lsn.0),
            "kept_until_ms": log.kept_until_ms,
            "lost_commands": log.lost_commands,
        })
    });
    let segment = |found: &SegmentDamage| {
        let lost: Vec<_> =
            found.lost.iter().map(|lost| json!({ "first": lost.start.0, "last": lost.end.0 - 1 })).collect();
        json!({ "cause": found.cause, "topic": found.topic, "partition": found.partition.0, "lost_offsets": lost })
    };
    json!({
        "shard": report.shard,
        "is_missing": report.is_missing,
        "index": report.index.as_ref().map(|index| json!({ "cause": index.cause, "can_be_rebuilt": index.can_be_rebuilt })),
        "log": log,
        "segments": report.segments.iter().map(segment).collect::<Vec<_>>(),
    })
}
