//! Decodes what format 3 stores for one key of a table, in the table itself or in a view that has a copy of it.
//!
//! A *version* of a key is its last row or its deletion in one partition. The last version determines the row.

use daybook_dataflow::{RowVersion, varint};

/// Begins a key that was replaced by its hash. The value then begins with the key.
const HASHED_KEY: [u8; 2] = [0xff; 2];

/// Returns the key and its versions, or `None` if the entry is malformed. Their LSNs were not stored, and are 0.
pub(super) fn versions_of<'a>(stored_key: &'a [u8], mut value: &'a [u8]) -> Option<(&'a [u8], Vec<RowVersion>)> {
    let from = &mut value;
    let (start, rest) = stored_key.split_first_chunk()?;
    let key = if *start == HASHED_KEY { varint::take_bytes(from)? } else { rest };

    let mut versions = Vec::new();
    while !from.is_empty() {
        versions.push(RowVersion {
            partition: varint::take_i64(from)?.try_into().ok()?,
            offset: varint::take_i64(from)?,
            lsn: 0,
            time_ms: varint::take_i64(from)?,
            row: if varint::take_unsigned(from)? == 1 { Some(varint::take_bytes(from)?.into()) } else { None },
        });
    }
    Some((key, versions))
}
