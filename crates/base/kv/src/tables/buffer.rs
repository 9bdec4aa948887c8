//! The recent changes of a view's store, which are still in memory.
//!
//! A batch collects `Changes` in the order in which they were made. A commit sorts them into a `Buffer`, which readers
//! search before the files. Both are one block of bytes, in the encoding that the journal also has, so a change needs
//! no allocation of its own.

use std::sync::Arc;

use lsm_tree::{BoxedIterator, InternalValue, ValueType};

use super::version::KeyRange;

/// The length of the key (u16), and the length of the value (u32).
const HEADER_BYTES: usize = 6;
/// Marks a removed key. It is stored in place of the length of the value.
const REMOVAL: u32 = u32::MAX;

/// A key with its value. Without a value, the key is removed.
pub(super) type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// Changes in the order in which they were made.
#[derive(Debug, Default)]
pub(super) struct Changes {
    bytes: Vec<u8>,
    starts: Vec<usize>,
}

/// Changes in the order of their keys, with one for each key.
pub(super) struct Buffer(Changes);

impl Changes {
    /// Returns `None` unless `bytes` is a sequence of whole changes.
    pub fn decode(bytes: Vec<u8>) -> Option<Self> {
        let mut starts = Vec::new();
        let mut start = 0;
        while start < bytes.len() {
            starts.push(start);
            start += encoded_bytes(first_change(&bytes[start..])?);
        }
        Some(Self { bytes, starts })
    }

    /// Adds a change of the key that consists of `prefix` and `key`.
    pub fn push(&mut self, prefix: &[u8], (key, value): Change) {
        let key_bytes = u16::try_from(prefix.len() + key.len()).expect("the batch has checked the key");
        let value_bytes = value.map_or(Ok(REMOVAL), |value| u32::try_from(value.len())).expect("less than 4 GiB");

        self.starts.push(self.bytes.len());
        self.bytes.extend_from_slice(&key_bytes.to_be_bytes());
        self.bytes.extend_from_slice(&value_bytes.to_be_bytes());
        self.bytes.extend_from_slice(prefix);
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value.unwrap_or_default());
    }

    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// Keeps the last change of each key. The bytes are not moved.
    pub fn sort(mut self) -> Buffer {
        let mut keys = Vec::from_iter(self.starts.iter().map(|&start| (self.at(start).0, start)));
        keep_last_of_each_key(&mut keys);
        self.starts = keys.iter().map(|(_, start)| *start).collect();
        self.bytes.shrink_to_fit();
        Buffer(self)
    }

    fn at(&self, start: usize) -> Change<'_> {
        first_change(&self.bytes[start..]).expect("a change begins here")
    }
}

impl Buffer {
    /// Combines `buffers`, of which the last is the newest. The result has no bytes of replaced values.
    pub fn merge(buffers: &[Arc<Self>], keeps_removals: bool) -> Self {
        let mut changes = Vec::from_iter(buffers.iter().flat_map(|buffer| buffer.changes()));
        keep_last_of_each_key(&mut changes);
        changes.retain(|(_, value)| keeps_removals || value.is_some());

        let bytes = changes.iter().copied().map(encoded_bytes).sum();
        let mut merged = Changes { bytes: Vec::with_capacity(bytes), starts: Vec::with_capacity(changes.len()) };
        changes.into_iter().for_each(|change| merged.push(&[], change));
        Self(merged)
    }

    /// The input of [`Changes::decode`].
    pub fn encoded(&self) -> &[u8] {
        &self.0.bytes
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.bytes.len() + size_of_val(self.0.starts.as_slice())
    }

    pub fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        self.0.starts.iter().map(|&start| self.0.at(start))
    }

    pub fn get(&self, key: &[u8]) -> Option<Change<'_>> {
        let start = *self.0.starts.get(self.count_before(key))?;
        Some(self.0.at(start)).filter(|(found, _)| *found == key)
    }

    /// The changes of `keys`, if there are any. They are copies, so a reader that keeps one does not keep the buffer.
    pub fn range(self: &Arc<Self>, keys: &KeyRange) -> Option<BoxedIterator<'static>> {
        let first = self.count_before(&keys.start);
        if self.0.at(*self.0.starts.get(first)?).0 >= &keys.end[..] {
            return None;
        }

        let buffer = Arc::clone(self);
        let entry = move |index: usize| match buffer.0.at(buffer.0.starts[index]) {
            (key, Some(value)) => Ok(InternalValue::from_components(key, value, 0, ValueType::Value)),
            (key, None) => Ok(InternalValue::new_tombstone(key, 0)),
        };
        Some(Box::new((first..self.count_before(&keys.end)).map(entry)))
    }

    fn count_before(&self, key: &[u8]) -> usize {
        self.0.starts.partition_point(|&start| self.0.at(start).0 < key)
    }
}

/// Sorts `entries` by their keys. The sort is stable, and needs little time for parts that are already sorted.
fn keep_last_of_each_key<T: Copy>(entries: &mut Vec<(&[u8], T)>) {
    entries.sort_by_key(|(key, _)| *key);
    entries.dedup_by(|later, kept| {
        let is_same_key = later.0 == kept.0;
        if is_same_key {
            *kept = *later;
        }
        is_same_key
    });
}

fn first_change(bytes: &[u8]) -> Option<Change<'_>> {
    let (key_bytes, rest) = bytes.split_first_chunk()?;
    let (value_bytes, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*key_bytes).into())?;
    match u32::from_be_bytes(*value_bytes) {
        REMOVAL => Some((key, None)),
        length => Some((key, Some(rest.get(..length as usize)?))),
    }
}

fn encoded_bytes((key, value): Change) -> usize {
    HEADER_BYTES + key.len() + value.map_or(0, <[u8]>::len)
}
