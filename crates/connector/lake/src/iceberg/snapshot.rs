//! Writes the files that describe a new *snapshot* of an Iceberg table, which is its state after one commit.
//!
//! The caller says which files are added and removed. This file writes the *manifests*, which list files, and the list
//! of these manifests. The snapshot becomes visible when the caller commits it in the catalog.
//!
//! A manifest is written again if it loses a file, or if there are many small ones.

use std::collections::{BTreeMap, HashSet};
use std::io::Cursor;
use std::time::UNIX_EPOCH;

use uuid::Uuid;

use super::data_file::{Content, DataFile, FileId};
use super::manifest::{self, Entry, Group, Manifest, Status};
use super::metadata::Snapshot;
use super::table::IcebergTable;
use crate::Result;

/// Limits the memory and the work of removing one file.
const MANIFEST_ENTRIES_MAX: usize = 256;
/// With more manifests than this that are less than half full, those are merged. They are counted for each *group*,
/// which is the manifests with the same kind of content (data or deletes) and the same partition spec.
const SMALL_MANIFESTS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Change {
    pub added: Vec<DataFile>,
    pub removed: HashSet<FileId>,
    /// Whether only the layout changes. Incremental readers skip such a snapshot.
    pub keeps_rows: bool,
}

struct ManifestWriter<'a> {
    table: &'a IcebergTable,
    snapshot: &'a Snapshot,
    open: BTreeMap<Group, Vec<Entry>>,
    finished: Vec<Manifest>,
}

pub(super) fn write(table: &IcebergTable, mut change: Change) -> Result<Snapshot> {
    // Also remove the delete files whose data file another program has removed.
    if change.keeps_rows {
        change.removed.extend(table.files.dangling_deletes().map(DataFile::id));
    }

    let metadata = &table.metadata;
    let (high, low) = Uuid::new_v4().as_u64_pair();
    let snapshot_id = ((high ^ low) >> 1) as i64;
    let mut snapshot = Snapshot {
        snapshot_id,
        parent_snapshot_id: metadata.current_id(),
        sequence_number: metadata.last_sequence_number.saturating_add(1),
        manifest_list: format!("{}/metadata/snap-{snapshot_id}.avro", metadata.directory()),
        summary: summary(table, &change),
        schema_id: Some(metadata.current_schema_id),
        ..Snapshot::default()
    };

    let writer = ManifestWriter { table, snapshot: &snapshot, open: BTreeMap::new(), finished: Vec::new() };
    let list = manifest::encode_list(&snapshot, writer.write(change)?)?;
    table.storage.put(&snapshot.manifest_list, Cursor::new(list))?;

    // A catalog refuses a time before its last change.
    snapshot.timestamp_ms = now_ms().max(metadata.last_updated_ms);
    Ok(snapshot)
}

pub(super) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

impl ManifestWriter<'_> {
    fn write(mut self, change: Change) -> Result<Vec<Manifest>> {
        let &Snapshot { snapshot_id, sequence_number, .. } = self.snapshot;
        let manifests = self.table.files.manifests.iter().filter(|(_, files)| !files.is_empty());
        let is_small = |files: usize| files < MANIFEST_ENTRIES_MAX / 2;
        let small = manifests.clone().filter(|(_, files)| is_small(files.len()));

        for (manifest, files) in manifests {
            let mut similar = small.clone().filter(|(other, _)| other.group == manifest.group);
            let is_merged = is_small(files.len()) && similar.nth(SMALL_MANIFESTS_MAX).is_some();
            if !is_merged && !files.iter().any(|file| change.removed.contains(&file.id())) {
                self.finished.push(manifest.clone());
                continue;
            }

            for entry in manifest.decode(&self.table.storage.get(&manifest.url)?)? {
                let entry = entry?;
                let is_removed = change.removed.contains(&entry.file.id());
                self.add(if is_removed { Entry { status: Status::Deleted, snapshot_id, ..entry } } else { entry })?;
            }
        }

        for file in change.added {
            self.add(Entry {
                status: Status::Added,
                snapshot_id,
                sequence_number,
                file_sequence_number: sequence_number,
                file,
            })?;
        }
        while let Some(&group) = self.open.keys().next() {
            self.finish(group)?;
        }
        Ok(self.finished)
    }

    fn add(&mut self, entry: Entry) -> Result<()> {
        let group = (entry.file.content, entry.file.partition.0);
        let entries = self.open.entry(group).or_default();
        entries.push(entry);

        if entries.len() < MANIFEST_ENTRIES_MAX { Ok(()) } else { self.finish(group) }
    }

    fn finish(&mut self, group: Group) -> Result<()> {
        let metadata = &self.table.metadata;
        let entries = self.open.remove(&group).unwrap_or_default();
        let url =
            format!("{}/metadata/{}-m{}.avro", metadata.directory(), self.snapshot.snapshot_id, self.finished.len());
        let (manifest, bytes) = Manifest::encode(url, group, entries, metadata, self.snapshot)?;

        self.table.storage.put(&manifest.url, Cursor::new(bytes))?;
        self.finished.push(manifest);
        Ok(())
    }
}

/// Some readers answer `count(*)` from the totals.
fn summary(table: &IcebergTable, change: &Change) -> BTreeMap<String, String> {
    let added = Vec::from_iter(&change.added);
    let (removed, mut total): (Vec<_>, Vec<_>) =
        table.files.all().partition(|file| change.removed.contains(&file.id()));
    total.extend(&added);

    let data_files = added.iter().filter(|file| file.content == Content::Data).count();
    let operation = match data_files {
        _ if change.keeps_rows => "replace",
        _ if data_files == added.len() && removed.is_empty() => "append",
        0 => "delete",
        _ => "overwrite",
    };

    let fixed = [("operation", operation), ("total-equality-deletes", "0")];
    let mut summary = BTreeMap::from(fixed.map(|(name, value)| (name.to_owned(), value.to_owned())));
    for (files, of_data, of_others) in
        [(added, "added", "added"), (removed, "deleted", "removed"), (total, "total", "total")]
    {
        let rows = |content| files.iter().filter(move |file| file.content == content).map(|file| file.rows);
        let counts = [
            (format!("{of_data}-data-files"), rows(Content::Data).count() as u64),
            (format!("{of_data}-records"), rows(Content::Data).sum()),
            (format!("{of_others}-delete-files"), rows(Content::PositionDeletes).count() as u64),
            (format!("{of_others}-position-deletes"), rows(Content::PositionDeletes).sum()),
            (format!("{of_others}-files-size"), files.iter().map(|file| file.bytes).sum()),
        ];
        let counts = counts.into_iter().filter(|&(_, count)| count > 0 || of_data == "total");
        summary.extend(counts.map(|(name, count)| (name, count.to_string())));
    }
    summary
}
