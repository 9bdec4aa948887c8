//! Builds the keys under which the state of operators is written to the key-value store, and takes them apart again.
//!
//! Such a *storage key* has the length of the operator's key (two bytes), that key, and then the row if the key has
//! several rows. All rows of one key therefore share a prefix, and can be loaded with one scan.
//!
//! The store limits the length of its keys, but SQL values can have any length. So a part that is too long is replaced
//! by its hash, and is stored in full in the value.

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_128;

use crate::varint;

/// Longer keys are stored as a hash.
const KEY_BYTES_MAX: usize = 4096;
/// Longer rows are stored as a hash.
const ROW_BYTES_MAX: usize = 16 * 1024;
/// In place of a length: a hash of 16 bytes follows.
const HASHED: u16 = u16::MAX;
/// Tag bytes that indicate whether the row or its hash follows.
const ROW_WHOLE: u8 = 0;
const ROW_HASHED: u8 = 1;

/// The storage key of `key`, which is also the prefix of its rows.
pub(crate) fn of_key(key: &[u8]) -> Vec<u8> {
    let (length, key): (u16, Cow<'_, [u8]>) = match u16::try_from(key.len()) {
        Ok(length) if key.len() <= KEY_BYTES_MAX => (length, key.into()),
        _ => (HASHED, xxh3_128(key).to_be_bytes().to_vec().into()),
    };
    let mut storage_key = Vec::with_capacity(2 + key.len() + 32);
    storage_key.extend_from_slice(&length.to_be_bytes());
    storage_key.extend_from_slice(&key);
    storage_key
}

/// The storage key of one row.
pub(crate) fn of_row(prefix: &[u8], row: &[u8]) -> Vec<u8> {
    let mut storage_key = Vec::with_capacity(prefix.len() + 1 + row.len().min(ROW_BYTES_MAX));
    storage_key.extend_from_slice(prefix);
    if row.len() <= ROW_BYTES_MAX {
        storage_key.push(ROW_WHOLE);
        storage_key.extend_from_slice(row);
    } else {
        storage_key.push(ROW_HASHED);
        storage_key.extend_from_slice(&xxh3_128(row).to_be_bytes());
    }
    storage_key
}

/// Starts a value, including the key if the storage key holds only its hash.
pub(crate) fn begin_value(key: &[u8]) -> Vec<u8> {
    let mut value = Vec::new();
    if key.len() > KEY_BYTES_MAX {
        varint::put_bytes(&mut value, key);
    }
    value
}

/// Ends a row's value, including the row if the storage key holds only its hash.
pub(crate) fn end_value(value: &mut Vec<u8>, row: &[u8]) {
    if row.len() > ROW_BYTES_MAX {
        value.extend_from_slice(row);
    }
}

/// The key of an entry.
pub(crate) fn key<'a>(storage_key: &'a [u8], value: &'a [u8]) -> Option<&'a [u8]> {
    Some(split(storage_key, value)?.0)
}

/// Splits an entry into its key, the rest of the storage key and the rest of the value.
pub(crate) fn split<'a>(storage_key: &'a [u8], mut value: &'a [u8]) -> Option<(&'a [u8], &'a [u8], &'a [u8])> {
    let (length, rest) = storage_key.split_at_checked(2)?;
    match u16::from_be_bytes([length[0], length[1]]) {
        HASHED => {
            let key = varint::take_bytes(&mut value)?;
            Some((key, rest.get(16..)?, value))
        }
        length => {
            let (key, rest) = rest.split_at_checked(usize::from(length))?;
            Some((key, rest, value))
        }
    }
}

/// Extracts an entry's row from the rest of its storage key or the end of its value.
pub(crate) fn row<'a>(rest: &'a [u8], value: &'a [u8]) -> Option<&'a [u8]> {
    match rest.split_first()? {
        (&ROW_WHOLE, row) => Some(row),
        (&ROW_HASHED, _) => Some(value),
        _ => None,
    }
}
