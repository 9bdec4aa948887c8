//! The value of an entry of an index: a copy of a short row, or the storage key of a long one (decision 178).

use bytes::Bytes;
use daybook_kv::TablesError;

use crate::difference::hash_of;
use crate::result::ResultRows;

/// A longer row is not copied.
const COPIED_BYTES_MAX: usize = 256;
/// The first byte of a value.
const STORAGE_KEY: u8 = 0;
const COPY: u8 = 1;

/// For a `row` that the result has `weight` times under the storage key `storage_key`.
pub(super) fn value(row: &[u8], weight: i64, storage_key: &[u8]) -> Bytes {
    if row.len() <= COPIED_BYTES_MAX {
        [&[COPY][..], &weight.to_be_bytes(), row].concat().into()
    } else {
        [&[STORAGE_KEY], storage_key].concat().into()
    }
}

/// A row and its multiplicity.
type Row = (Box<[u8]>, i64);

/// The row of the entry with this `key` and `value`.
pub(super) fn row(key: &[u8], value: &[u8], result: &ResultRows) -> Result<Option<Row>, TablesError> {
    Ok(match value {
        [COPY, copy @ ..] => copy.split_first_chunk().map(|(weight, row)| (row.into(), i64::from_be_bytes(*weight))),
        [_, storage_key @ ..] => result.get(storage_key)?.iter().find(|(row, _)| key.ends_with(&hash_of(row))).cloned(),
        [] => None,
    })
}
