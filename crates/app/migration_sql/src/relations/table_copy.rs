//! Converts the copy that a view has of a table without a key.
//!
//! A view gets such a copy if the first `UPDATE` or `DELETE` of the table comes after the view. The key of an entry is the
//! whole row, a flag, and the number among equal rows. Only the encoding of the row in that key has changed.

use std::path::Path;

use datafusion::arrow::row::{RowConverter, SortField};
use daybook_dataflow::LastRows;
use daybook_kv::{Tables, TablesBatch, TablesOptions};
use daybook_migration::Progress;
use daybook_table::{Envelope, RowFormat, TableDefinition};
use daybook_types::codec::DecodeError;

use super::old_store::{OldStore, TableWriter};
use super::old_versions::versions_of;
use crate::Result;

/// The flag and the number after the row.
const KEY_END_BYTES: usize = 1 + size_of::<u64>();
/// The table in which [`LastRows`] stores its entries.
const LAST_ROWS: &str = "last records";
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Whether [`convert`] can convert a copy of this table.
pub(super) fn is_convertible(table: &TableDefinition) -> bool {
    table.envelope == Envelope::Changes && table.key_columns().is_none()
}

/// Writes the table `name` of `old` to `new`. The entries are first encoded in a store in `scratch`.
pub(super) fn convert(
    (old, new): (&OldStore, &Tables),
    name: &str,
    table: &TableDefinition,
    scratch: &Path,
    progress: &mut Progress,
) -> Result<()> {
    let types = Vec::from_iter(table.schema().fields().iter().map(|field| SortField::new(field.data_type().clone())));
    let old_format = RowConverter::new(types)?;
    let new_format = RowFormat::of_table(table)?;
    let encoded = Tables::open(scratch, TablesOptions::default())?;
    let mut rows = LastRows::open(Some(&encoded), true)?;

    for entry in old.scan(name) {
        let (key, value) = entry?;
        let (key, versions) = versions_of(&key, &value).ok_or(DecodeError::Malformed)?;
        let (row, end) = key.split_last_chunk::<KEY_END_BYTES>().ok_or(DecodeError::Short)?;
        let row = new_format.encode(&old_format.convert_rows([old_format.parser().parse(row)])?, 1)?;
        let key = [&(row.row(0).len() as u32).to_be_bytes(), row.row(0), end].concat();
        versions.into_iter().try_for_each(|version| rows.restore(&key, version))?;

        progress.advance(1);
        if rows.dirty_bytes() >= BATCH_BYTES_MAX {
            commit(&mut rows, &encoded)?;
        }
    }
    commit(&mut rows, &encoded)?;

    let mut writer = TableWriter::new(new, name)?;
    for entry in encoded.table(LAST_ROWS)?.scan(&[]) {
        let (key, value) = entry?;
        writer.put(&key, value)?;
    }
    writer.commit()
}

fn commit(rows: &mut LastRows, tables: &Tables) -> Result<()> {
    let mut batch = TablesBatch::default();
    rows.commit_into(&mut batch)?;
    tables.commit(batch, false)?;
    rows.evict();
    Ok(())
}
