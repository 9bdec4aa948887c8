//! The hashes of keys, and a map for millions of them.

use hashbrown::HashMap;

const PARTS: usize = 32;

/// Identifies a key. With 128 bits, a collision is less likely than an undetected hardware fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyHash([u64; 2]);

/// Its parts grow separately, so it never needs memory for a copy of all entries.
#[derive(Debug)]
pub(crate) struct KeyMap<V>([HashMap<KeyHash, V>; PARTS]);

impl KeyHash {
    pub(crate) fn of(key: &[u8]) -> Self {
        let hash = xxhash_rust::xxh3::xxh3_128(key);
        Self([hash as u64, (hash >> 64) as u64])
    }

    /// The hash that apply compares. It must be the same in all releases.
    pub(crate) fn short(self) -> u32 {
        self.0[0] as u32
    }

    fn part(self) -> usize {
        self.0[1] as usize % PARTS
    }
}

impl<V> KeyMap<V> {
    pub fn get(&self, key: &KeyHash) -> Option<&V> {
        self.0[key.part()].get(key)
    }

    pub fn insert(&mut self, key: KeyHash, value: V) {
        self.0[key.part()].insert(key, value);
    }

    pub fn extend(&mut self, entries: impl Iterator<Item = (KeyHash, V)>) {
        entries.for_each(|(key, value)| self.insert(key, value));
    }

    pub fn keys(&self) -> impl Iterator<Item = &KeyHash> {
        self.0.iter().flat_map(HashMap::keys)
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(HashMap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(HashMap::is_empty)
    }
}

impl<V> Default for KeyMap<V> {
    fn default() -> Self {
        Self(Default::default())
    }
}
