//! Lets a stored table remember its deleted keys across an erasure, without keeping the keys themselves.
//!
//! A table remembers that a key was deleted, because an older record of that key can still arrive, for example from
//! another partition. That record must not bring the row back. But an *erasure*, which removes the data of a person,
//! can concern the deleted key itself. The record of that key may be gone, so the table cannot decide whether it does.
//!
//! For example, the key `ann@example.com` was deleted in partition 1. In `LastRecords::rows`, it then has a *version*
//! for that partition whose `row` is `None`. After an erasure, [`LastRecords::hash_deletions`] moves this version from
//! the address to a hash of it. If an older record with that address then arrives from partition 0, `recall_deletions`
//! first finds the deletion by the hash, and stores it under the key again. The older record then has no effect.
//!
//! Invariant: the deletions under a hash apply only while the key itself has no records and no deletions.

use daybook_dataflow::{DataflowError, RowVersion};
use daybook_handle::ShardClient;
use daybook_types::PartitionIndex;
use sha2::{Digest, Sha256};

use super::LastRecords;
use crate::error::RelationError;

/// Precedes the hash. Neither a decoded key nor a text begins with its first byte.
const PREFIX: &[u8] = b"\xfddeleted key";
const HASH_BYTES: usize = 16;

/// How far [`LastRecords::hash_deletions`] has come.
#[derive(Debug, Default)]
pub struct DeletionCursor {
    partition: i32,
    within: Vec<u8>,
}

impl LastRecords {
    /// Replaces some of the keys that were deleted before an erasure by their hashes. Returns false after the last one.
    pub fn hash_deletions(&mut self, cursor: &mut DeletionCursor, shard: &ShardClient) -> Result<bool, RelationError> {
        let partition = self.partition(PartitionIndex(cursor.partition));
        if shard.catalog().topic_by_id(self.topic).is_none_or(|topic| topic.partition_ids().all(|id| id != partition)) {
            return Ok(false);
        }

        // No erasure affects the records from this offset on, so later deletions keep their keys.
        let end = shard.erasures().end_of(partition).0;
        let is_plain = |key: &[u8]| !key.starts_with(PREFIX);
        for key in self.rows.take_deleted_keys(cursor.partition, (&mut cursor.within, end), &is_plain)? {
            let records = self.remove_key(&key)?;
            assert!(records.is_none(), "a deleted key has no records");
        }
        // An empty cursor means that this partition is complete.
        cursor.partition += i32::from(cursor.within.is_empty());
        Ok(true)
    }

    /// Removes all versions of `key`, and keeps its deletions under its hash. Returns the records that have made its row.
    pub(super) fn remove_key(&mut self, key: &[u8]) -> Result<Option<Box<[u8]>>, DataflowError> {
        let mut current = None;
        for mut version in self.rows.remove(key)? {
            current = version.row.take();
            if current.is_none() {
                self.copy_deletion(key, version, true)?;
            }
        }
        Ok(current)
    }

    /// Stores a deletion that was removed from this state, or that comes from the old state of a table that is written
    /// again. If `is_erased`, it is stored under the hash of its key.
    pub(super) fn copy_deletion(
        &mut self,
        key: &[u8],
        deletion: RowVersion,
        is_erased: bool,
    ) -> Result<(), DataflowError> {
        let is_hashed = key.starts_with(PREFIX);
        self.omitted.has_hashed_deletions |= is_hashed || is_erased;

        let hashed = (is_erased && !is_hashed).then(|| self.hashed(key));
        self.rows.restore(hashed.as_deref().unwrap_or(key), deletion)
    }

    /// Copies the deletions under the hash of `key` back to the key itself. Call it before a change of `key` is
    /// applied. `rows.restore` adds a version unless its partition has a later one.
    pub(super) fn recall_deletions(&mut self, key: &[u8]) -> Result<(), DataflowError> {
        let deletions = self.hashed_deletions(key)?;
        deletions.into_iter().try_for_each(|deletion| self.rows.restore(key, deletion))
    }

    /// The deletions from before an erasure, unless `key` has changed since. The stored flag `has_hashed_deletions`
    /// saves the lookup in a table that has none.
    pub(super) fn hashed_deletions(&self, key: &[u8]) -> Result<Vec<RowVersion>, DataflowError> {
        if !self.omitted.has_hashed_deletions {
            return Ok(Vec::new());
        }

        let mut deletions = self.rows.versions(&self.hashed(key))?;
        deletions.retain(|version| version.row.is_none());
        let applies = !deletions.is_empty() && self.rows.versions(key)?.is_empty();
        Ok(if applies { deletions } else { Vec::new() })
    }

    /// The key under which the deletions of `key` are stored after an erasure. The id of the topic is the salt, as for
    /// the hashes in an erasure's rules.
    fn hashed(&self, key: &[u8]) -> Vec<u8> {
        let mut hasher = Sha256::new();
        hasher.update(self.topic.as_bytes());
        hasher.update(key);
        [PREFIX, &hasher.finalize()[..HASH_BYTES]].concat()
    }
}
