//! Merges the small data files of an Iceberg table, and rewrites files with many deleted rows.
//!
//! Each commit of the sink adds files, and many small files make readers slow. The sink runs this after a commit, in
//! the same task, so it cannot conflict with the sink's own deletes.
//!
//! Only files of similar size are merged, so a row is rewritten a few times in all, and not in every commit.
//!
//! Only the files that a sink has written are merged (`owns`). `own_deletes` are the files that mark rows of one data
//! file as deleted, and are removed with it. The `KeyIndex` of a sink with upserts maps each key to its file and row
//! number, so it must learn where each row moves.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use super::data_file::{DataFile, FileId};
use super::deletes;
use super::key_index::{KeyIndex, Location};
use super::snapshot::Change;
use super::table::IcebergTable;
use crate::parquet_file::ParquetWriter;
use crate::{Result, columns};

/// The upper ends of the size classes. Larger files are not merged.
const SIZE_CLASSES: [u64; 4] = [64 << 10, 512 << 10, 4 << 20, 32 << 20];
/// This many files of one class and partition are merged.
const FILES_MIN: usize = 8;
/// A file is rewritten when a third of its rows are deleted, and at least this many.
const DELETED_ROWS_MIN: u64 = 1000;
/// New rows wait during a merge, so one round stops at these limits.
const ROUND_BYTES_MAX: u64 = 256 << 20;
const ROUND_FILES_MAX: usize = 2048;

pub(super) fn merge_files(table: &mut IcebergTable, index: Option<&mut KeyIndex>) -> Result<()> {
    let own = table.files.data.values().filter(|file| table.metadata.owns(&file.url));
    let groups =
        plan(own.map(|file| (Arc::clone(file), table.files.own_deletes(file).map(|deletes| deletes.rows).sum())));
    if groups.is_empty() {
        return Ok(());
    }

    let mut change = Change { keeps_rows: true, ..Change::default() };
    for group in groups {
        let url = table.new_data_url();
        change.added.extend(rewrite(table, index.as_deref(), &group, url)?);
        for file in &group {
            change.removed.extend(table.files.own_deletes(file).map(DataFile::id).chain([file.id()]));
        }
    }

    let written: HashSet<_> = change.added.iter().map(DataFile::id).collect();
    table.commit(change)?;
    index.map_or(Ok(()), |index| index.follow(table, &written))
}

/// Receives each file with its number of deleted rows. Each group of the result becomes one file.
pub(super) fn plan(files: impl Iterator<Item = (Arc<DataFile>, u64)>) -> Vec<Vec<Arc<DataFile>>> {
    let mut groups = Vec::new();
    let mut classes = BTreeMap::<_, Vec<_>>::new();
    for (file, deleted) in files {
        if deleted >= DELETED_ROWS_MIN.max(file.rows / 3) {
            groups.push(vec![file]);
        } else if let Some(class) = SIZE_CLASSES.iter().position(|&end| file.bytes < end) {
            classes.entry((class, file.partition.clone())).or_default().push(file);
        }
    }
    groups.extend(classes.into_values().filter(|files| files.len() >= FILES_MIN));
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));

    let mut bytes = 0_u64;
    let mut count = 0;
    groups.retain_mut(|group| {
        let is_started = bytes < ROUND_BYTES_MAX && count < ROUND_FILES_MAX;
        // Files of one writer are numbered, so their rows stay in order.
        group.sort_by(|a, b| a.url.cmp(&b.url));

        let mut taken = 0;
        while is_started
            && taken < group.len()
            && (taken < FILES_MIN || bytes < ROUND_BYTES_MAX && count < ROUND_FILES_MAX)
        {
            bytes = bytes.saturating_add(group[taken].bytes);
            taken += 1;
            count += 1;
        }
        group.truncate(taken);
        is_started
    });
    groups
}

/// Returns `None` if all rows are deleted.
fn rewrite(
    table: &IcebergTable,
    index: Option<&KeyIndex>,
    group: &[Arc<DataFile>],
    url: String,
) -> Result<Option<DataFile>> {
    let mut writer = ParquetWriter::new(&table.schema, &table.spec.scratch_directory)?;
    let mut next = Location { file: FileId::of(&url), position: 0 };

    for data in group {
        let file = data.id();
        let deleted = deletes::committed(table, data)?;
        for rows in data.read(table, &table.schema)? {
            let (start, rows) = rows?;
            let mut kept = Vec::new();
            let mut moves = Vec::new();
            for (row, position) in (0..rows.num_rows()).zip(start..) {
                let is_kept = !deleted.contains(position);
                moves.push((Location { file, position }, is_kept.then_some(next)));
                kept.extend(is_kept.then_some(row));
                next.position += u64::from(is_kept);
            }

            index.map_or(Ok(()), |index| index.relocate(&rows, &moves))?;
            writer.write(&columns::select(&rows, &kept)?)?;
        }
    }

    (next.position > 0).then(|| DataFile::store(writer, table, url, group[0].partition.clone())).transpose()
}
