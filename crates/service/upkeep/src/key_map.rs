//! The *key map* of compaction: the latest offset of each key in a part of a partition. A record is superseded if the
//! map has a later offset for its key. The memory of the map is limited, so a pass of compaction ends where the map is
//! full. Kafka calls it the dedupe buffer.
//!
//! Keys are identified by 128-bit hashes with new random hash keys for each map. A collision is extremely unlikely, and
//! a client cannot cause one deliberately.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher, RandomState};

use daybook_types::Offset;

/// Worst-case memory per key, just after the table has grown: 24 bytes plus a control byte, with one eighth of the
/// slots free, doubled, plus the old table.
pub const BYTES_PER_KEY_MAX: u64 = 86;

/// From key to offset.
#[derive(Debug)]
pub struct KeyMap {
    hashers: [RandomState; 2],
    latest: HashMap<KeyHash, Offset, BuildHasherDefault<IdentityHasher>>,
    keys_max: usize,
    /// See [`Self::may_supersede_from`].
    last_superseded: Option<Offset>,
}

/// The hash that identifies a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KeyHash([u64; 2]);

/// An identity hasher for values that are already hashes.
#[derive(Clone, Copy, Debug, Default)]
struct IdentityHasher(u64);

/// There is no room for another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl KeyMap {
    /// A map that grows on demand up to `bytes_max` of memory. It always has room for at least one key.
    pub fn new(bytes_max: u64) -> Self {
        let keys_max = usize::try_from(bytes_max / BYTES_PER_KEY_MAX).unwrap_or(usize::MAX).max(1);
        Self {
            hashers: [RandomState::new(), RandomState::new()],
            latest: HashMap::default(),
            keys_max,
            last_superseded: None,
        }
    }

    /// Records `offset` as the latest one of `key`. Offsets must be inserted in ascending order.
    pub fn put(&mut self, key: &[u8], offset: Offset) -> Result<(), Full> {
        self.put_hash(self.hash(key), offset)
    }

    /// Like [`Self::put`], for a record that omits parts of its value. It supersedes only those that omit the same.
    pub fn put_partial(&mut self, key: &[u8], omitted: &[u8], offset: Offset) -> Result<(), Full> {
        // A later complete record supersedes it without replacing its entry.
        self.last_superseded = self.last_superseded.max(Some(offset));
        self.put_hash(self.hash((key, omitted)), offset)
    }

    pub fn latest_partial(&self, key: &[u8], omitted: &[u8]) -> Option<Offset> {
        self.latest.get(&self.hash((key, omitted))).copied()
    }

    fn put_hash(&mut self, hash: KeyHash, offset: Offset) -> Result<(), Full> {
        if let Some(latest) = self.latest.get_mut(&hash) {
            self.last_superseded = self.last_superseded.max(Some(*latest));
            *latest = offset;
            return Ok(());
        }
        if self.latest.len() >= self.keys_max {
            return Err(Full);
        }
        self.latest.insert(hash, offset);
        Ok(())
    }

    pub fn latest(&self, key: &[u8]) -> Option<Offset> {
        self.latest.get(&self.hash(key)).copied()
    }

    /// Whether a record that was put with `offset` or a higher one can have been superseded by another one in the map.
    pub fn may_supersede_from(&self, offset: Offset) -> bool {
        self.last_superseded.is_some_and(|last| last >= offset)
    }

    /// Removes a key and returns its offset.
    pub fn remove(&mut self, key: &[u8]) -> Option<Offset> {
        self.latest.remove(&self.hash(key))
    }

    pub fn len(&self) -> usize {
        self.latest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    fn hash(&self, key: impl Hash + Copy) -> KeyHash {
        KeyHash(self.hashers.each_ref().map(|hasher| hasher.hash_one(key)))
    }
}

impl Hash for KeyHash {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.0[0]);
    }
}

impl Hasher for IdentityHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.0 = self.0.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = word;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests;
