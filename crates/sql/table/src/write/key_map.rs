//! [`KeyHash`] and [`KeyMap`], with which a SQL transaction remembers the keys that it has written.
//!
//! A transaction can write millions of rows. It must find its own rows again, and compare its keys with those of other
//! writers at the commit. So it keeps a hash of 128 bits instead of each key, in a map that is built to need little
//! memory.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

const PARTS: usize = 32;

/// Identifies a key. With 128 bits, a collision is less likely than an undetected hardware fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyHash([u64; 2]);

pub type KeySet = hashbrown::HashSet<KeyHash>;

/// A map from the hashes of keys to small values. It has several parts that grow separately, so it never needs memory
/// for a copy of all entries.
#[derive(Debug)]
pub(crate) struct KeyMap<V>([Part<V>; PARTS]);

/// One part of a map. Half of a hash table can be empty, so the table has only small indexes, and the entries are in a
/// list.
#[derive(Debug)]
struct Part<V> {
    indexes: HashTable<u32>,
    entries: Vec<(KeyHash, V)>,
}

impl KeyHash {
    pub fn of(key: &[u8]) -> Self {
        let hash = xxhash_rust::xxh3::xxh3_128(key);
        Self([hash as u64, (hash >> 64) as u64])
    }

    /// The hash that a commit writes to the log. When that entry is applied, it is compared with those of concurrent
    /// commits to find conflicts. It must be the same in all releases.
    pub(crate) fn short(self) -> u32 {
        self.0[0] as u32
    }

    fn part(self) -> usize {
        self.0[1] as usize % PARTS
    }
}

impl<V> KeyMap<V> {
    pub fn get(&self, key: &KeyHash) -> Option<&V> {
        let Part { indexes, entries } = &self.0[key.part()];
        indexes.find(key.0[0], |at| entries[*at as usize].0 == *key).map(|at| &entries[*at as usize].1)
    }

    pub fn insert(&mut self, key: KeyHash, value: V) {
        let Part { indexes, entries } = &mut self.0[key.part()];
        let key_at = |at: &u32| entries[*at as usize].0;
        match indexes.entry(key.0[0], |at| key_at(at) == key, |at| key_at(at).0[0]) {
            Entry::Occupied(at) => entries[*at.get() as usize].1 = value,
            Entry::Vacant(vacant) => {
                vacant.insert(entries.len() as u32);
                entries.push((key, value));
            }
        }
    }

    pub fn extend(&mut self, entries: impl Iterator<Item = (KeyHash, V)>) {
        entries.for_each(|(key, value)| self.insert(key, value));
    }

    pub fn keys(&self) -> impl Iterator<Item = &KeyHash> {
        self.0.iter().flat_map(|part| &part.entries).map(|(key, _)| key)
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|part| part.entries.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|part| part.entries.is_empty())
    }
}

impl<V> Default for KeyMap<V> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Part { indexes: HashTable::new(), entries: Vec::new() }))
    }
}
