//! Removes the old snapshots of the sink, and then its files that only they use. Those of other programs remain.
//!
//! Each commit to an Iceberg table adds a *snapshot*, which keeps its files from being deleted. Without expiry, the
//! metadata and the storage would grow with every commit.
//!
//! A file may be deleted only if no remaining snapshot uses it, and reading all of them would be slow. But a file
//! belongs to consecutive snapshots, from the one that added it to the one that removed it. So it is enough to read the
//! snapshots at the ends of each remaining part of the history. For example, if 1 to 3 expire and 4 to 9 remain, only 4
//! and 9 are read.
//!
//! A *manifest* lists files of a snapshot. `is_own` and `owns` say whether a sink has written a snapshot or a file. A
//! storage that `is_maintained_by_service` is Amazon S3 Tables, which removes unused files itself.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use serde_json::json;

use super::manifest::{self, Manifest};
use super::metadata::{Metadata, Snapshot};
use super::snapshot::now_ms;
use super::table::IcebergTable;
use crate::Result;

/// A round reads all manifests of the table, so snapshots expire in groups.
const ROUNDS_PER_RETENTION: u32 = 24;
const ROUND_SNAPSHOTS_MAX: usize = 128;
/// The catalog writes the list of all snapshots again in each commit.
const RETENTION_DEFAULT: Duration = Duration::from_secs(24 * 3600);

/// `option` is the sink's `snapshot_retention`.
pub(super) fn expire_snapshots(table: &mut IcebergTable, option: Option<Duration>) -> Result<()> {
    if table.storage.is_maintained_by_service() {
        return Ok(());
    }

    let retention = retention(&table.metadata, option);
    let older_than = |age: Duration| {
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        expired(&table.metadata, now_ms().saturating_sub(age_ms))
    };
    if older_than(retention.saturating_add(retention / ROUNDS_PER_RETENTION)).is_empty() {
        return Ok(());
    }
    let mut expired = older_than(retention);

    // Older catalogs accept only one id in an update.
    let removals =
        expired.iter().map(|snapshot| json!({"action": "remove-snapshots", "snapshot-ids": [snapshot.snapshot_id]}));
    table.update(removals.collect())?;
    expired.retain(|snapshot| table.metadata.snapshot(snapshot.snapshot_id).is_none());

    let kept = manifests(table, ends(&table.metadata))?;
    let mut unused = HashSet::new();
    for (url, manifest) in manifests(table, &expired)?.into_iter().filter(|(url, _)| !kept.contains_key(url)) {
        unused.extend(manifest.files(&table.storage)?.into_iter().map(|file| file.url).chain([url]));
    }
    for manifest in kept.values() {
        for file in manifest.files(&table.storage)? {
            unused.remove(&file.url);
        }
    }

    // A table that was copied from another one can still have that table's lists.
    let directory = format!("{}/metadata/", table.metadata.directory());
    let lists = expired.into_iter().map(|snapshot| snapshot.manifest_list).filter(|url| url.starts_with(&directory));
    table.storage.delete(unused.into_iter().filter(|url| table.metadata.owns(url)).chain(lists))
}

/// How long a snapshot remains. If both the sink and the table have a setting, the longer one applies.
pub(super) fn retention(metadata: &Metadata, option: Option<Duration>) -> Duration {
    let of_table = metadata.expiry_setting("max-snapshot-age-ms").map(Duration::from_millis);
    option.max(of_table).unwrap_or(RETENTION_DEFAULT)
}

/// The oldest snapshots of the sink without a tag or a branch that were no longer current at `cutoff_ms`.
pub(super) fn expired(metadata: &Metadata, cutoff_ms: i64) -> Vec<Snapshot> {
    let kept_min = metadata.expiry_setting("min-snapshots-to-keep").unwrap_or(1);
    let is_allowed = metadata.properties.get("gc.enabled").is_none_or(|value| value.eq_ignore_ascii_case("true"));
    let first_kept = metadata
        .history()
        .skip(kept_min.saturating_sub(1) as usize)
        .find(|snapshot| snapshot.timestamp_ms <= cutoff_ms);
    let Some(first_kept) = first_kept.filter(|_| is_allowed) else { return Vec::new() };

    let earlier = metadata.snapshots.iter().filter(|snapshot| snapshot.sequence_number < first_kept.sequence_number);
    let mut expired: Vec<_> =
        earlier.filter(|snapshot| snapshot.is_own() && !metadata.is_referenced(snapshot)).collect();
    expired.sort_by_key(|snapshot| snapshot.sequence_number);
    expired.into_iter().take(ROUND_SNAPSHOTS_MAX).cloned().collect()
}

/// The snapshots without a parent, without a child or with a reference, and those that have taken their files from another snapshot.
fn ends(metadata: &Metadata) -> impl Iterator<Item = &Snapshot> {
    let ids: HashSet<_> = metadata.snapshots.iter().map(|snapshot| Some(snapshot.snapshot_id)).collect();
    let parents: HashSet<_> = metadata.snapshots.iter().filter_map(|snapshot| snapshot.parent_snapshot_id).collect();
    metadata.snapshots.iter().filter(move |snapshot| {
        let is_first_or_last = !ids.contains(&snapshot.parent_snapshot_id) || !parents.contains(&snapshot.snapshot_id);
        let is_cherry_picked = snapshot.summary.contains_key("source-snapshot-id");
        is_first_or_last || metadata.is_referenced(snapshot) || is_cherry_picked
    })
}

fn manifests<'a>(
    table: &IcebergTable,
    snapshots: impl IntoIterator<Item = &'a Snapshot>,
) -> Result<HashMap<String, Manifest>> {
    let mut manifests = HashMap::new();
    for snapshot in snapshots {
        let listed = manifest::read_list(&table.storage, snapshot)?;
        manifests.extend(listed.into_iter().map(|manifest| (manifest.url.clone(), manifest)));
    }
    Ok(manifests)
}
