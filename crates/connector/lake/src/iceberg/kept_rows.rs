//! Keeps the earlier rows of some keys when an Iceberg sink replaces all files of its table.
//!
//! A *load* writes all rows of the input again, and its commit removes the old files. If the new row of a key was
//! refused, that key would disappear, whereas an ordinary refused update leaves the earlier row. So the sink copies
//! these earlier rows to new files first.
//!
//! A row is *refused* if the table cannot store it, for example because of a NULL in a required column.
//! `deletes::committed` returns the rows of a data file that are marked as deleted. `KeyIndex` is used here only to
//! encode keys.

use std::collections::HashSet;

use super::data_file::DataFile;
use super::deletes;
use super::key_index::KeyIndex;
use super::table::IcebergTable;
use crate::parquet_file::ParquetWriter;
use crate::{Result, columns};

/// Copies the committed rows with the encoded keys `wanted` to new files, one for each file that has any.
pub(super) fn copy(table: &mut IcebergTable, index: &KeyIndex, mut wanted: HashSet<Vec<u8>>) -> Result<Vec<DataFile>> {
    let mut copies = Vec::new();
    for data in Vec::from_iter(table.files.data.values().cloned()) {
        if wanted.is_empty() {
            break;
        }

        if let Some(writer) = take_rows(table, index, &data, &mut wanted)? {
            let url = table.new_data_url();
            copies.push(DataFile::store(writer, table, url, data.partition.clone())?);
        }
    }
    Ok(copies)
}

/// Removes the keys that `data` has from `wanted`, and returns their rows, if there are any.
fn take_rows(
    table: &IcebergTable,
    index: &KeyIndex,
    data: &DataFile,
    wanted: &mut HashSet<Vec<u8>>,
) -> Result<Option<ParquetWriter>> {
    let deleted = deletes::committed(table, data)?;
    let mut writer = ParquetWriter::new(&table.schema, &table.spec.scratch_directory)?;
    let wanted_before = wanted.len();

    for rows in data.read(table, &table.schema)? {
        let (start, rows) = rows?;
        let keys = index.encode_keys(&rows)?;
        let is_kept = |row: &usize| !deleted.contains(start + *row as u64) && wanted.remove(&keys[*row]);

        let kept = Vec::from_iter((0..keys.len()).filter(is_kept));
        writer.write(&columns::select(&rows, &kept)?)?;
    }
    Ok((wanted.len() < wanted_before).then_some(writer))
}
