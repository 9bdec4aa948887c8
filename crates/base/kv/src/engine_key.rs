//! Converts the keys of the index store into those that its storage engine, fjall, receives: the one-byte tag of the
//! *space*, which is the kind of state that the key belongs to, and then the key (`docs/formats/index.md`). A key that
//! is too long is replaced by a hash, under which its entry is stored in parts.
//!
//! The engine panics on a key of more than 65,535 bytes, also in a read. It therefore receives only [`EngineKey`]s, and
//! no constructor returns a longer one.

use std::ops::Bound;

use sha2::{Digest, Sha256};

use crate::Space;

/// The longest key that is stored in key order. One more byte is the tag of its space.
pub const ORDERED_KEY_BYTES_MAX: usize = u16::MAX as usize - 1;
/// Added to the tag of a space for the parts of its oversized entries.
const PARTS_FLAG: u8 = 0x80;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EngineKey(Vec<u8>);

pub(crate) type KeyRange = (Bound<EngineKey>, Bound<EngineKey>);

impl EngineKey {
    /// The engine's key for `key` in `space`, in the form that keeps the order of keys. `None` if the key is too long.
    pub fn ordered(space: Space, key: &[u8]) -> Option<Self> {
        (key.len() <= ORDERED_KEY_BYTES_MAX).then(|| Self::truncated(space, key))
    }

    /// The ordered keys in `from..to`. `None` if there cannot be any.
    pub fn range(space: Space, from: &[u8], to: &[u8]) -> Option<KeyRange> {
        let first = Self::truncated(space, from);
        let last = Self::truncated(space, to);
        let [is_from_cut, is_to_cut] = [from, to].map(|bound| bound.len() > ORDERED_KEY_BYTES_MAX);
        if from >= to || (is_from_cut && first == last) {
            return None;
        }

        // A truncated bound is the last possible key before the original bound.
        let start = if is_from_cut { Bound::Excluded(first) } else { Bound::Included(first) };
        let end = if is_to_cut { Bound::Included(last) } else { Bound::Excluded(last) };
        Some((start, end))
    }

    /// The prefix of all parts in a space.
    pub fn all_parts(space: Space) -> Self {
        Self(vec![space.tag() | PARTS_FLAG])
    }

    /// The prefix of the parts of one entry, and the keys of those parts. Clients choose keys, so the hash must resist
    /// deliberate collisions.
    pub fn parts(space: Space, key: &[u8]) -> (Self, impl Iterator<Item = Self> + use<>) {
        let prefix = [&[space.tag() | PARTS_FLAG], &Sha256::digest(key)[..]].concat();
        (Self(prefix.clone()), (0..=u32::MAX).map(move |part| Self([&prefix[..], &part.to_be_bytes()].concat())))
    }

    fn truncated(space: Space, key: &[u8]) -> Self {
        Self([&[space.tag()], &key[..key.len().min(ORDERED_KEY_BYTES_MAX)]].concat())
    }
}

impl AsRef<[u8]> for EngineKey {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
