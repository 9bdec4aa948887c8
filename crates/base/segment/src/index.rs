//! The sparse index of a segment: one file for lookups by offset, timestamp and byte position.
//!
//! An entry holds a batch's base offset, its byte position, and the largest timestamp of the batches *before* it. All
//! three are monotonic, so each can be searched. The first batch needs no entry. Each entry has a CRC32C, because the
//! timestamp cannot be checked against the batch and a wrong one would make a search miss its target.

use std::collections::HashMap;
use std::sync::Arc;

use daybook_types::{Offset, TimestampMs};
use daybook_world::{DiskError, DiskFile};
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::open_file_cache::Key;

pub(crate) const ENTRY_BYTES: usize = 24;
/// Entries read at once: 4 KiB.
const BLOCK_ENTRIES: u64 = 170;
/// Blocks of all segments of a shard that stay in memory, unless another limit is set: 8 MiB.
const BLOCKS_MAX: usize = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Base offset of the batch.
    pub offset: Offset,
    /// Position of the batch in the data file. A segment is at most 2 GiB, unless it is a single larger batch.
    pub at: u32,
    /// The largest timestamp of the batches before it.
    pub max_timestamp_before: TimestampMs,
}

impl Entry {
    pub(crate) fn to_bytes(self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        bytes[..8].copy_from_slice(&self.offset.0.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.max_timestamp_before.0.to_be_bytes());
        bytes[16..20].copy_from_slice(&self.at.to_be_bytes());
        let crc = crc_fast::crc32_iscsi(&bytes[..20]);
        bytes[20..].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// `None` if the checksum is wrong.
    pub(crate) fn from_bytes(bytes: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let (offset, rest) = bytes.split_first_chunk()?;
        let (timestamp, rest) = rest.split_first_chunk()?;
        let (at, crc) = rest.split_first_chunk()?;
        let entry = Self {
            offset: Offset(i64::from_be_bytes(*offset)),
            max_timestamp_before: TimestampMs(i64::from_be_bytes(*timestamp)),
            at: u32::from_be_bytes(*at),
        };
        (crc == crc_fast::crc32_iscsi(&bytes[..20]).to_be_bytes()).then_some(entry)
    }
}

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexSearchResult {
    Entry(Entry),
    /// The target is before the first entry.
    Before,
    /// The index can't be used.
    Unreadable,
}

/// Cached first entries of the blocks that searches have visited, so that a search reads only one block. This is at
/// most one entry in 170, a tiny fraction of the data.
#[derive(Debug, Default)]
pub(crate) struct Heads(Mutex<HashMap<u64, Entry>>);

impl Heads {
    /// `None` if it can't be read.
    fn of_block(&self, file: &dyn DiskFile, block: u64) -> Result<Option<Entry>, DiskError> {
        if let Some(entry) = self.0.lock().get(&block) {
            return Ok(Some(*entry));
        }
        let mut bytes = [0; ENTRY_BYTES];
        let read = file.read_at(&mut bytes, block * BLOCK_ENTRIES * ENTRY_BYTES as u64)?;
        let entry = Entry::from_bytes(&bytes).filter(|_| read == ENTRY_BYTES);
        if let Some(entry) = entry {
            self.0.lock().insert(block, entry);
        }
        Ok(entry)
    }
}

/// Cache of recently searched blocks; random reads request the same blocks repeatedly.
#[derive(Debug)]
pub(crate) struct Blocks(Cache<(Key, u64), Block>);

type Block = Arc<[[u8; ENTRY_BYTES]]>;

impl Blocks {
    pub(crate) fn forget(&self, file: Key) {
        self.0.retain(|(key, _), _| *key != file);
    }

    pub(crate) fn limit(&self, bytes_max: u64) {
        self.0.set_capacity(bytes_max / (BLOCK_ENTRIES * ENTRY_BYTES as u64));
    }
}

impl Default for Blocks {
    fn default() -> Self {
        Self(Cache::new(BLOCKS_MAX))
    }
}

/// An index to be searched.
#[derive(Debug)]
pub(crate) struct Index<'a> {
    pub key: Key,
    pub file: &'a dyn DiskFile,
    /// Valid length of the file.
    pub bytes: u64,
    /// Cached first entries of this file, which may have grown since.
    pub heads: &'a Heads,
    pub blocks: &'a Blocks,
}

impl Index<'_> {
    /// The last entry for which `below` holds. `below` must hold for a prefix of the entries.
    pub(crate) fn last_where(&self, below: impl Fn(&Entry) -> bool) -> Result<IndexSearchResult, DiskError> {
        // Find the last block whose first entry satisfies `below`, or else the first block.
        let mut low = 1;
        let mut high = (self.bytes / ENTRY_BYTES as u64).div_ceil(BLOCK_ENTRIES);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.heads.of_block(self.file, middle)? {
                Some(head) if below(&head) => low = middle + 1,
                Some(_) => high = middle,
                None => return Ok(IndexSearchResult::Unreadable),
            }
        }
        let Some(block) = self.block(low - 1)? else { return Ok(IndexSearchResult::Unreadable) };
        // Ignore newer entries that another read has cached.
        let entries = &block[..self.entries_of(low - 1)];
        // Only the entries looked at are checked: a checksum costs more than the comparison.
        let mut low = 0;
        let mut high = entries.len();
        let mut found = None;
        while low < high {
            let middle = low + (high - low) / 2;
            match Entry::from_bytes(&entries[middle]) {
                Some(entry) if below(&entry) => {
                    low = middle + 1;
                    found = Some(entry);
                }
                Some(_) => high = middle,
                None => return Ok(IndexSearchResult::Unreadable),
            }
        }
        Ok(found.map_or(IndexSearchResult::Before, IndexSearchResult::Entry))
    }

    fn entries_of(&self, block: u64) -> usize {
        (self.bytes / ENTRY_BYTES as u64).saturating_sub(block * BLOCK_ENTRIES).min(BLOCK_ENTRIES) as usize
    }

    /// `None` if the file is too short.
    fn block(&self, number: u64) -> Result<Option<Block>, DiskError> {
        let key = (self.key, number);
        if let Some(block) = self.blocks.0.get(&key) {
            return Ok(Some(block));
        }
        let mut block = vec![[0; ENTRY_BYTES]; self.entries_of(number)];
        let bytes = block.as_flattened_mut();
        if self.file.read_at(bytes, number * BLOCK_ENTRIES * ENTRY_BYTES as u64)? != bytes.len() {
            return Ok(None);
        }
        let block: Block = block.into();
        // Cache only full blocks, because a partial block may grow.
        if block.len() as u64 == BLOCK_ENTRIES {
            self.blocks.0.insert(key, block.clone());
        }
        Ok(Some(block))
    }
}

#[cfg(test)]
mod tests;
