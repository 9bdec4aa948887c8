//! Lets a pass of compaction skip the batches that have none of its keys.
//!
//! The keys of a large table do not fit into one key map. Its first copy therefore needs many passes, and each would
//! decode all earlier records, although none of them is superseded. But a copy usually has ascending keys. If a batch has
//! the keys 1 to 1,000, and the present pass has only keys from 2,000,000 on, it can keep that batch without decoding it.
//!
//! Any order of the keys gives the right result. Shorter keys come first here, so that numbers in JSON are ascending.

use std::collections::BTreeMap;

use daybook_record::{BatchHeader, Record};
use daybook_types::Offset;

/// Limits the memory to about 40 MB.
const BATCHES_MAX: usize = 128 * 1024;
const PREFIX_BYTES: usize = 32;

/// The length of a key, and its first bytes.
type KeyRank = (usize, [u8; PREFIX_BYTES]);
/// The lowest and the highest key of a batch.
type KeyRange = (KeyRank, KeyRank);

const ALL_KEYS: KeyRange = ((0, [0; PREFIX_BYTES]), (usize::MAX, [0; PREFIX_BYTES]));

/// What consecutive passes over one partition have read.
#[derive(Debug, Default)]
pub(crate) struct KeyRanges {
    /// The batches without tombstones, by their base offset and their checksum.
    batches: BTreeMap<(Offset, u32), KeyRange>,
    /// The ranges of the batches that were added since the last call of [`Self::end_key_map`].
    added: Vec<KeyRange>,
    /// They include all keys of the key map. They are ascending, and do not overlap.
    mapped: Vec<KeyRange>,
}

impl KeyRanges {
    /// Call it with all records of a batch, before any of them enters the key map.
    pub fn add(&mut self, header: &BatchHeader, records: &[Record]) {
        let ranks = || records.iter().filter_map(|record| record.key.as_deref()).map(rank_of);
        let Some(range) = ranks().min().zip(ranks().max()) else { return };

        self.added.push(range);
        if self.added.len() == BATCHES_MAX {
            self.added = vec![ALL_KEYS];
        }
        // A tombstone can expire without a later record of its key.
        if self.batches.len() < BATCHES_MAX && records.iter().all(|record| record.value.is_some()) {
            self.batches.insert((header.base_offset, header.crc), range);
        }
    }

    /// Call it when the key map of a pass is complete.
    pub fn end_key_map(&mut self) {
        self.mapped = std::mem::take(&mut self.added);
        self.mapped.sort_unstable();
        self.mapped.dedup_by(|(next_first, next_last), (_, last)| {
            let overlaps = *next_first <= *last;
            if overlaps {
                *last = (*last).max(*next_last);
            }
            overlaps
        });
    }

    /// Whether the batch is known to have neither a key of the key map nor a tombstone.
    pub fn is_unaffected(&self, header: &BatchHeader) -> bool {
        assert!(self.added.is_empty(), "the key map is not complete");
        let Some((first, last)) = self.batches.get(&(header.base_offset, header.crc)) else { return false };

        let next = self.mapped.partition_point(|(_, mapped_last)| mapped_last < first);
        self.mapped.get(next).is_none_or(|(mapped_first, _)| mapped_first > last)
    }
}

fn rank_of(key: &[u8]) -> KeyRank {
    let length = key.len().min(PREFIX_BYTES);
    let mut prefix = [0; PREFIX_BYTES];
    prefix[..length].copy_from_slice(&key[..length]);
    (key.len(), prefix)
}
