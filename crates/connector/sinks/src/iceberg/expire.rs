//! Removes old snapshots, and then the files that only they use.
//!
//! The snapshots that contain a file are connected in the history. So if any remaining snapshot uses a file of an expired
//! one, then one at an end of a remaining part of the history does. Only those are read.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use serde_json::json;

use super::manifest::{self, Manifest};
use super::metadata::{Metadata, Snapshot};
use super::snapshot::now_ms;
use super::table::Table;
use crate::lake::Result;

/// A round reads all manifests of the table, so snapshots expire in groups.
const ROUNDS_PER_RETENTION: u32 = 24;
const ROUND_SNAPSHOTS_MAX: usize = 128;

pub(super) fn expire_snapshots(table: &mut Table, retention: Duration) -> Result<()> {
    let older_than = |age: Duration| expired(&table.metadata, now_ms().saturating_sub(age.as_millis() as i64));
    if older_than(retention + retention / ROUNDS_PER_RETENTION).is_empty() {
        return Ok(());
    }
    let mut expired = older_than(retention);

    // Older catalogs accept only one id in an update.
    let removals =
        expired.iter().map(|snapshot| json!({"action": "remove-snapshots", "snapshot-ids": [snapshot.snapshot_id]}));
    table.update(removals.collect())?;
    expired.retain(|snapshot| table.metadata.snapshot(snapshot.snapshot_id).is_none());

    let kept = manifests(table, ends(&table.metadata))?;
    let mut unused: HashSet<_> = expired.iter().map(|snapshot| snapshot.manifest_list.clone()).collect();
    for (url, manifest) in manifests(table, &expired)?.into_iter().filter(|(url, _)| !kept.contains_key(url)) {
        unused.extend(manifest.files(&table.storage)?.into_iter().map(|file| file.url).chain([url]));
    }
    for manifest in kept.values() {
        for file in manifest.files(&table.storage)? {
            unused.remove(&file.url);
        }
    }

    table.storage.delete(unused.into_iter().filter(|url| table.metadata.owns(url)))
}

/// The oldest snapshots without a tag or a branch that were no longer current at `cutoff_ms`.
pub(super) fn expired(metadata: &Metadata, cutoff_ms: i64) -> Vec<Snapshot> {
    let is_allowed = metadata.properties.get("gc.enabled").is_none_or(|value| value.eq_ignore_ascii_case("true"));
    let first_kept = metadata.history().find(|snapshot| snapshot.timestamp_ms <= cutoff_ms);
    let Some(first_kept) = first_kept.filter(|_| is_allowed) else { return Vec::new() };

    let earlier = metadata.snapshots.iter().filter(|snapshot| snapshot.sequence_number < first_kept.sequence_number);
    let mut expired: Vec<_> = earlier.filter(|snapshot| !metadata.is_referenced(snapshot)).collect();
    expired.sort_by_key(|snapshot| snapshot.sequence_number);
    expired.into_iter().take(ROUND_SNAPSHOTS_MAX).cloned().collect()
}

/// The snapshots without a parent or with a reference, and those that have taken their files from another snapshot.
fn ends(metadata: &Metadata) -> impl Iterator<Item = &Snapshot> {
    let ids: HashSet<_> = metadata.snapshots.iter().map(|snapshot| Some(snapshot.snapshot_id)).collect();
    metadata.snapshots.iter().filter(move |snapshot| {
        let is_cherry_picked = snapshot.summary.contains_key("source-snapshot-id");
        !ids.contains(&snapshot.parent_snapshot_id) || metadata.is_referenced(snapshot) || is_cherry_picked
    })
}

fn manifests<'a>(
    table: &Table,
    snapshots: impl IntoIterator<Item = &'a Snapshot>,
) -> Result<HashMap<String, Manifest>> {
    let mut manifests = HashMap::new();
    for snapshot in snapshots {
        let listed = manifest::read_list(&table.storage, snapshot)?;
        manifests.extend(listed.into_iter().map(|manifest| (manifest.url.clone(), manifest)));
    }
    Ok(manifests)
}
