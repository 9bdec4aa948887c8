//! Reads the values of a row in PostgreSQL's change stream. A value is a text, NULL, or absent, because the stream
//! omits unchanged large values and most columns of an old row.
//!
//! While a table is being copied, the source also needs the *piece* of a changed row: the range of keys that was copied
//! with one snapshot. That snapshot decides whether the copy already includes the change.
//!
//! `table` has the columns as the stream has described them, and `of_catalog` as the catalog has them now. A column's
//! `number` is its `attnum`, or 0 if that is not known.

use daybook_database::{Column, CopyPosition, TableEncoding, Value};
use pg_walstream::{ColumnData, TupleData};

use crate::source::CaptureError;
use crate::source::catalog::CatalogTable;
use crate::source::connection::Connection;
use crate::source::copy_query::piece_of;
use crate::source::copy_with_changes::Copying;

/// The index of the piece that contains a row. `None` if the row is beyond the last piece, or lacks a value of the key.
/// A piece ends at the key `upto`, and the last piece of a finished copy has no such end.
pub(super) fn piece(
    connection: &mut Connection,
    of_catalog: &CatalogTable,
    table: &TableEncoding,
    copying: &Copying,
    row: &[Value<'_>],
) -> Result<Option<usize>, CaptureError> {
    let cell = |number: &u32| {
        let name = &of_catalog.column(*number)?.name;
        let is_it = |column: &Column| if column.number == 0 { column.name == *name } else { column.number == *number };
        let at = table.columns.iter().position(is_it)?;
        match row.get(at)? {
            Value::Text(text) => Some(String::from_utf8_lossy(text).into_owned()),
            _ => None,
        }
    };
    let Some(key) = copying.key.iter().map(cell).collect::<Option<Vec<_>>>() else { return Ok(None) };
    let last_keys: Vec<_> = copying.pieces.iter().filter_map(|piece| piece.upto.clone()).collect();
    let found = piece_of(connection, of_catalog, &key, &last_keys)?;
    Ok(found.or_else(|| copying.is_read().then_some(last_keys.len())))
}

pub(super) fn values(tuple: &TupleData) -> Vec<Value<'_>> {
    tuple.columns.iter().map(value).collect()
}

fn value(column: &ColumnData) -> Value<'_> {
    match column {
        _ if column.is_null() => Value::Null,
        _ if column.is_unchanged() => Value::Absent,
        _ => Value::Text(column.as_bytes()),
    }
}

/// For an old row PostgreSQL often sends only the key. The other columns are then unknown, not NULL.
pub(super) fn old_values<'t>(table: &TableEncoding, tuple: &'t TupleData, is_whole: bool) -> Vec<Value<'t>> {
    let columns = table.columns.iter().zip(values(tuple));
    columns.map(|(column, value)| if is_whole || column.is_key { value } else { Value::Absent }).collect()
}
