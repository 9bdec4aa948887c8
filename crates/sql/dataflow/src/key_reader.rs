//! Looks up many keys of a stored table, with a scan for those that follow each other.
//!
//! A large `UPDATE` usually changes the rows 1000, 1001, 1002 and so on. A lookup of each would search the filter, the
//! index and the block again, only to find the next entry. So after a few ascending keys that differ only in their last
//! byte, the reader scans the remaining keys of that kind. There are at most 256, so a wrong guess costs little. Keys in
//! any other order are looked up one by one. If a scan has found many keys, the next one begins without lookups.

use std::iter::Peekable;

use bytes::Bytes;
use daybook_kv::{KvTable, TablesError};

/// The beginning of a scan costs as much as a few lookups.
const LOOKUPS_BEFORE_SCAN: usize = 8;
/// Skipping more entries costs more than a lookup.
const SKIPPED_ENTRIES_MAX: usize = 4;

type StoredEntry = Result<(Bytes, Bytes), TablesError>;

/// Reads keys of one table. It can miss a commit that follows its first read, so it must not be kept across commits.
#[derive(Default)]
pub struct KeyReader {
    previous: Vec<u8>,
    /// The number of lookups since the sequence of keys was last interrupted.
    lookups: usize,
    /// The number of keys that `scan` has found.
    found: usize,
    /// The entries after `previous`, up to the last key that differs from it only in its last byte.
    scan: Option<Peekable<Box<dyn Iterator<Item = StoredEntry>>>>,
}

impl KeyReader {
    /// Like [`KvTable::get`]. All calls must pass the same table.
    pub fn get(&mut self, table: &KvTable, key: &[u8]) -> Result<Option<Bytes>, TablesError> {
        let Some((last, prefix)) = key.split_last() else { return table.get(key) };
        let follows = self.previous.split_last().is_some_and(|(byte, rest)| byte < last && rest == prefix);
        let continues = !follows && self.found >= LOOKUPS_BEFORE_SCAN && *key > self.previous[..];
        key.clone_into(&mut self.previous);

        if !follows {
            self.interrupt();
        }
        if self.scan.is_none() && (continues || self.lookups >= LOOKUPS_BEFORE_SCAN) {
            let end = [prefix, &[u8::MAX, 0][..]].concat();
            let entries: Box<dyn Iterator<Item = StoredEntry>> = Box::new(table.range(key, &end));
            self.scan = Some(entries.peekable());
        }

        if let Some(scan) = &mut self.scan {
            let is_later = |entry: &StoredEntry| entry.as_ref().is_ok_and(|(found, _)| found[..] > *key);
            for _ in 0..=SKIPPED_ENTRIES_MAX {
                let Some(entry) = scan.next_if(|entry| !is_later(entry)) else { return Ok(None) };
                let (found, value) = entry?;
                if found[..] == *key {
                    self.found += 1;
                    return Ok(Some(value));
                }
            }
            self.interrupt();
        }

        self.lookups += 1;
        table.get(key)
    }

    fn interrupt(&mut self) {
        self.lookups = 0;
        self.found = 0;
        self.scan = None;
    }
}

#[cfg(test)]
mod tests;
