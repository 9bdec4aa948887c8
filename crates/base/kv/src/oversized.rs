//! Stores the entries whose key or value is too long for fjall, the engine of the key-value store in which checkpoints
//! save their state.
//!
//! Clients choose many keys, and a checkpoint must never fail because of their length. So such an entry is split into
//! consecutive parts: first the two lengths, then pieces of the key, then pieces of the value. Reads join them again.

use bytes::{Buf, Bytes};

use crate::{KvError, ORDERED_KEY_BYTES_MAX, Space};

/// The longest value that is stored in one piece.
pub const WHOLE_VALUE_BYTES_MAX: usize = if cfg!(test) { 2 * PART_BYTES_MAX } else { 256 * 1024 * 1024 };
const PART_BYTES_MAX: usize = 64 * 1024;

/// A key and its value, or the error of reading them.
pub(crate) type Pair = Result<(Bytes, Bytes), KvError>;

pub(crate) fn is_oversized(key: &[u8], value: &[u8]) -> bool {
    key.len() > ORDERED_KEY_BYTES_MAX || value.len() > WHOLE_VALUE_BYTES_MAX
}

pub(crate) fn split(key: &Bytes, value: &Bytes) -> Vec<Bytes> {
    let lengths = [key, value].map(|bytes| (bytes.len() as u64).to_be_bytes()).concat();

    let mut parts = vec![Bytes::from(lengths)];
    for bytes in [key, value] {
        parts.extend(bytes.chunks(PART_BYTES_MAX).map(|piece| bytes.slice_ref(piece)));
    }
    parts
}

/// The entries that `parts` contain.
pub(crate) fn join(space: Space, mut parts: impl Iterator<Item = Pair>) -> impl Iterator<Item = Pair> {
    std::iter::from_fn(move || Some(parts.next()?.and_then(|(_, lengths)| join_one(space, lengths, &mut parts))))
}

fn join_one(space: Space, mut lengths: Bytes, parts: &mut impl Iterator<Item = Pair>) -> Pair {
    let malformed = || KvError::Malformed { space, cause: "the parts of an entry do not match its length".to_owned() };
    let mut read = || {
        let length = lengths.try_get_u64().map_err(|_| malformed())?;
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < length {
            bytes.extend_from_slice(&parts.next().ok_or_else(malformed)??.1);
        }
        if bytes.len() as u64 == length { Ok(Bytes::from(bytes)) } else { Err(malformed()) }
    };

    Ok((read()?, read()?))
}
