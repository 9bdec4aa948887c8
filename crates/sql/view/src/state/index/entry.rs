//! Encodes the entries of a secondary index of a table or view.
//!
//! A relation stores each row under a *storage key*, which is its encoded key, or the encoded row if it has no key.
//! Several rows can share one, and `Rows` lists them with their counts. One entry stands for the rows that have the
//! same storage key and the same indexed values.
//!
//! Its value has copies of these rows, which saves a second lookup. If the storage key has only one row, and that row
//! is long or the relation is very large, the value has the storage key instead.

use std::borrow::Cow;

use bytes::Bytes;
use daybook_kv::TablesError;

use crate::state::result::{ResultRows, Rows, decode_present_rows, encode_rows};
use crate::store::difference::hash_of;
use crate::store::row_codec::{RowCodec, storage_key_of};

/// A longer row is not copied.
const COPIED_BYTES_MAX: usize = 1024;
/// No row is copied if the whole relation would need more memory than this. Its copies would take gigabytes of disk,
/// and each merge of its files would write them again.
const COPIED_RELATION_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// The first byte of a value.
const STORAGE_KEY: u8 = 0;
const COPIES: u8 = 1;

/// The key of an entry: the number of the index, the indexed values, and a hash of the storage key. It does not depend
/// on the other columns of the rows, so it stays the same when one of them is dropped.
pub(super) fn key(prefix: &[u8], values: &[u8], storage_key: &[u8]) -> Vec<u8> {
    [prefix, &storage_key_of(values), &hash_of(storage_key)].concat()
}

/// The value of the entry for a storage key that has only one row. `relation_bytes` is the size of the whole relation.
pub(super) fn of_only_row(rows: &Rows, storage_key: &[u8], relation_bytes: u64) -> Bytes {
    let is_copied = rows[0].0.len() <= COPIED_BYTES_MAX && relation_bytes <= COPIED_RELATION_BYTES_MAX;
    if is_copied { of_copies(rows) } else { [&[STORAGE_KEY], storage_key].concat().into() }
}

pub(super) fn of_copies(rows: &Rows) -> Bytes {
    [&[COPIES][..], &encode_rows(&[], rows)].concat().into()
}

/// The rows of the entry with this `value`.
pub(crate) fn rows(value: &[u8], result: &ResultRows) -> Result<Rows, TablesError> {
    match value {
        [COPIES, copies @ ..] => Ok(decode_present_rows(&[], copies, result.dropping_format())),
        [_, storage_key @ ..] => result.get(storage_key).map(Cow::into_owned),
        [] => Ok(Rows::new()),
    }
}

/// The value of an entry without the values of dropped columns.
pub(crate) fn entry_without_dropped(value: &[u8], codec: &RowCodec) -> Vec<u8> {
    match value {
        [COPIES, copies @ ..] => of_copies(&decode_present_rows(&[], copies, codec.dropping_format())).to_vec(),
        _ => value.to_vec(),
    }
}
