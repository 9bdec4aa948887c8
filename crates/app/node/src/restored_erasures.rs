//! Repeats the erasures that were made after a backup was taken. Otherwise a restore would bring back the data of a
//! person who was erased since.
//!
//! A restore leaves them in a file. The first start repeats them, and removes the file when the segments are rewritten.
//! Until then no client is served, because a Kafka fetch returns the stored bytes.
//!
//! An *erasure* permanently removes chosen records, usually those of one person. A rule with `fields` removes only
//! those fields, and keeps the records. An erasure with a `parent` was added by the server for derived data, and is not
//! repeated, because the restored views add their own.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use daybook::SHARD;
use daybook_handle::{Erasure, LocationState, ShardHandle};
use daybook_shard::Storage;
use daybook_shard::snapshot::{seal, unseal};
use daybook_state::apply::DerivedState;
use daybook_upkeep::erasure::{EraseError, unsearched_rules};

const PENDING_FILE: &str = "pending-erasures";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The file that `daybook erasure export` writes.
#[derive(Debug, Default)]
pub struct ExportedErasures {
    pub cluster_id: String,
    pub erasures: Vec<Erasure>,
}

/// The erasures that a restore repeats.
#[derive(Debug)]
pub struct RepeatedErasures {
    pub erasures: Vec<Erasure>,
    /// Whether they may erase a field that a restored table requires.
    pub allows_rejected_rows: bool,
    /// Whether the restored topics may have records that the search of an erasure has not seen.
    pub allows_unsearched_rows: bool,
}

impl RepeatedErasures {
    /// Fails if a table of the restored state would keep erased rows, or would reject the changed records. Each erasure was
    /// checked only against the tables of its own time.
    pub(crate) fn check_tables(&self, restored: &DerivedState) -> anyhow::Result<()> {
        let definitions = daybook_view::SqlCatalog::new(Arc::clone(&restored.definitions().borrow()));
        let applied = restored.erasures();
        let pending =
            self.erasures.iter().filter(|erasure| erasure.parent.is_none() && applied.get(erasure.id).is_none());

        let catalog = restored.catalog();
        let offsets = |id| Some(restored.log(id)?.look(|tail| tail.start..tail.end));
        let unsearched = pending.clone().flat_map(|erasure| unsearched_rules(erasure, &catalog, offsets));
        let name_of = |topic: &str| match definitions.tables().find(|table| table.topic == topic) {
            Some(table) => format!("table \"{}\"", table.name),
            None => format!("topic {topic}"),
        };
        let names = BTreeSet::from_iter(unsearched.map(|rule| name_of(&rule.topic_name)));
        ensure!(
            names.is_empty() || self.allows_unsearched_rows,
            "a later erasure cannot be repeated in {}: it has selected rows by their offsets, and the backup has other rows, \
             which were truncated, dropped or expired before that; restore a later backup, or repeat with \
             --allow-unsearched-rows, and then run ERASE there again before you admit clients",
            Vec::from_iter(names).join(", ")
        );

        for rule in pending.filter(|_| !self.allows_rejected_rows).flat_map(|erasure| &erasure.rules) {
            let is_erased = |topic: &str| topic == rule.topic_name;
            if let Some((table, column)) =
                daybook_view::erasure::required_columns(&definitions, is_erased, &rule.fields).pop()
            {
                bail!(
                    "a later erasure sets column \"{column}\" of table \"{table}\" to NULL, which the restored table does \
                     not allow, so those records would be invalid; repeat with --allow-rejected-rows, and then define the table \
                     again without NOT NULL"
                );
            }
        }
        Ok(())
    }
}

impl ExportedErasures {
    pub fn decode(bytes: Bytes) -> anyhow::Result<Self> {
        let decoded = unseal(bytes).and_then(|mut from| {
            Ok(Self { cluster_id: from.text()?, erasures: from.list_to_end(|from| Erasure::decode(from.slice()?))? })
        });
        decoded.context("it is damaged, or was not written by `daybook erasure export`")
    }

    pub(crate) fn encode(&self) -> Bytes {
        seal(|out| {
            out.text(&self.cluster_id);
            self.erasures.iter().for_each(|erasure| out.bytes(&erasure.encode()));
        })
    }

    /// Leaves them for the first start of the data directory `data`.
    pub(crate) fn write_pending(&self, data: &Path) -> std::io::Result<()> {
        if self.erasures.is_empty() {
            return Ok(());
        }

        let mut file = File::create(pending_path(data))?;
        file.write_all(&self.encode())?;
        file.sync_all()?;
        File::open(data.join(Storage::shard_dir(SHARD)))?.sync_all()
    }
}

pub(crate) fn pending_path(data: &Path) -> PathBuf {
    data.join(Storage::shard_dir(SHARD)).join(PENDING_FILE)
}

/// Returns when no segment has data that a pending erasure removes. It can be interrupted and repeated.
pub(crate) async fn apply_pending(data: &Path, shard: &ShardHandle) -> anyhow::Result<()> {
    let path = pending_path(data);
    let failed = || format!("can't apply the erasures in {}", path.display());
    let pending = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        bytes => ExportedErasures::decode(bytes.with_context(failed)?.into()).with_context(failed)?,
    };
    tracing::info!(count = pending.erasures.len(), "applying erasures to the restored data before serving clients");

    let mut reported = Instant::now();
    loop {
        match daybook_upkeep::erasure::reapply(shard, pending.erasures.clone()).await {
            Ok(_) => break,
            // The data shards may not have started yet.
            Err(error @ (EraseError::Read(_) | EraseError::Propose(_))) => {
                pause(error.to_string(), &mut reported).await
            }
            Err(error) => return Err(error).with_context(failed),
        }
    }
    while let Some(reason) = unfinished_shard(shard) {
        pause(reason, &mut reported).await;
    }
    fs::remove_file(&path).with_context(failed)
}

fn unfinished_shard(shard: &ShardHandle) -> Option<String> {
    let erasures = shard.erasures();
    let mut places = erasures.iter().rev().flat_map(|erasure| shard.erasure_locations_of_entry(erasure.lsn));
    let waiting = places.find(|place| place.state == LocationState::Waiting && place.place.starts_with("shard "))?;
    Some(format!("{}: {}", waiting.place, waiting.reason))
}

async fn pause(reason: String, reported: &mut Instant) {
    if reported.elapsed() >= REPORT_INTERVAL {
        tracing::info!(reason, "clients are not served until the erasures are applied");
        *reported = Instant::now();
    }
    tokio::time::sleep(POLL_INTERVAL).await;
}
