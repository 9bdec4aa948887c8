//! `daybook backup` copies the state of a running server into a directory on this machine, or verifies such a copy.
//!
//! The server *pins* a checkpoint, which keeps its files from being deleted, and this command downloads them over HTTP.
//! An earlier backup in the directory is replaced only when the new one has been verified.
//!
//! A server has one log (*shard 0*), and can have *data shards*, which store the records of some partitions. Each shard
//! has its own pin. The `Origin` of a backup is its cluster, and the LSN and the time of its checkpoint.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use daybook_client::http::Client;
use daybook_client::output::{counted, print_json, print_line, time_text};
use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_shard::snapshot::{Backup, BackupPins, Origin, PinId};
use daybook_types::{Lsn, ShardId, TimestampMs};
use serde::Deserialize;
use serde_json::json;

#[derive(Debug, Args)]
pub struct BackupArguments {
    /// A directory on this machine. An earlier backup in it is replaced once the new one is verified.
    dir: PathBuf,
    /// Only compare the backup in the directory with its checksums. This needs no server.
    #[arg(long)]
    verify: bool,
    /// Back up a server that cannot write or has no majority. The latest writes can then be missing, and a data shard is
    /// omitted if none of its replicas can be read.
    #[arg(long, conflicts_with = "verify")]
    allow_stale: bool,
}

#[derive(Deserialize)]
struct Pinned {
    pins: BTreeMap<u32, u64>,
    omitted_shards: Vec<u32>,
    cluster_id: String,
    lsn: u64,
    time_ms: i64,
    /// Absent if there are no views. False if the server cannot provide their state.
    views: Option<bool>,
}

pub fn backup(session: &Session, arguments: &BackupArguments) -> anyhow::Result<()> {
    let dir = &arguments.dir;
    if arguments.verify {
        let backup = Backup::open(dir)?;
        with_progress(|progress| backup.verify(progress))?;
        return print(session, backup.origin(), json!({}), "no damage found");
    }
    let client = Client::new(session)?;
    let mut pinned: Pinned =
        client.post(if arguments.allow_stale { "/backup/pin-stale" } else { "/backup/pin" }, "")?;
    let origin = Origin { cluster_id: pinned.cluster_id, lsn: Lsn(pinned.lsn), time: TimestampMs(pinned.time_ms) };
    let pins = BackupPins {
        main: PinId(pinned.pins.remove(&0).context("the server has not pinned shard 0")?),
        has_views: pinned.views == Some(true),
        data_shards: pinned.pins.iter().map(|(shard, pin)| (ShardId(*shard), PinId(*pin))).collect(),
        omitted_shards: pinned.omitted_shards.iter().copied().map(ShardId).collect(),
    };

    let transferred = with_progress(|progress| {
        Backup::update(dir, &origin, &pins, &mut |request| {
            let answer = client.post_bytes("/backup/read", &request).map_err(|error| error.to_string())?;
            progress(answer.len() as u64);
            Ok(Bytes::from(answer))
        })
    })?;
    let received = transferred.bytes_received;
    let reused = transferred.bytes_reused;
    let mut result = format!(
        "written to {} and verified, {} copied, {} unchanged",
        dir.display(),
        counted(received, "byte"),
        counted(reused, "byte")
    );
    if arguments.allow_stale {
        result.push_str("\nlater writes can be missing; for the last member of a cluster, `daybook cluster recover` keeps its whole log");
    }
    for shard in &pinned.omitted_shards {
        result.push_str(&format!("\ndata shard {shard} is not included, because none of its replicas can be read"));
    }
    if pinned.views == Some(false) {
        result.push_str("\nmaterialized views are not included; a restore rebuilds those whose input is complete, and the others stall");
        result.push_str(
            "\ntables with keys are not included; a restore builds them from the records that the log still has",
        );
    }
    print(
        session,
        &origin,
        json!({
            "bytes_copied": received,
            "bytes_unchanged": reused,
            "views": pinned.views,
            "omitted_shards": pinned.omitted_shards,
        }),
        &result,
    )
}

pub(super) fn with_progress<T>(work: impl FnOnce(&mut dyn FnMut(u64)) -> T) -> T {
    let mut progress = ProgressDisplay::new(Unit::Bytes, None);
    let result = work(&mut |bytes| progress.advance(bytes));
    progress.finish();
    result
}

pub(super) fn print(
    session: &Session,
    origin: &Origin,
    mut document: serde_json::Value,
    result: &str,
) -> anyhow::Result<()> {
    if session.is_json {
        document["backup"] = json!({ "cluster_id": origin.cluster_id, "lsn": origin.lsn.0, "time_ms": origin.time.0 });
        return print_json(&document);
    }
    print_line(&format!("backup of {} at LSN {}: {result}", time_text(origin.time.0), origin.lsn))
}
