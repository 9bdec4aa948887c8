//! The bytes in which operators store a row that must be kept in some order: its encoded sort key, its encoded columns,
//! and the length of the sort key.
//!
//! Such bytes sort by the sort key first, and by the columns among equal keys. The length at the end lets an operator
//! take the sort key out again without decoding anything, for example to see whether two rows have the same rank.

use crate::Arena;
use crate::codec::Encoded;

pub(crate) fn encode(sort_keys: &Encoded, columns: &Encoded, rows: usize) -> Arena {
    let mut encoded = Arena::default();
    for index in 0..rows {
        let sort_key = sort_keys.row(index);
        encoded.push_parts(&[sort_key, columns.row(index), &(sort_key.len() as u32).to_be_bytes()]);
    }
    encoded
}

pub(crate) fn encode_one(sort_key: &[u8], columns: &[u8]) -> Vec<u8> {
    [sort_key, columns, &(sort_key.len() as u32).to_be_bytes()].concat()
}

pub(crate) fn sort_key(row: &[u8]) -> &[u8] {
    split(row).0
}

pub(crate) fn columns(row: &[u8]) -> &[u8] {
    split(row).1
}

fn split(row: &[u8]) -> (&[u8], &[u8]) {
    let (both, length) = row.split_last_chunk().expect("the row was stored with a length");
    both.split_at(u32::from_be_bytes(*length) as usize)
}
