//! Reads what a table keeps for many keys, a limited number of keys at a time.
//!
//! A query that has replayed a topic gets the rows with [`LastRecords::into_rows`]. An erasure that must search the
//! stored records gets them with [`LastRecords::next_records`]. Stored records are *packed*, which means that they lack
//! the values that their row has, so that method restores them first.
//!
//! This file extends `LastRecords` (`last_records.rs`), which keeps the last record of each key of a table, and
//! computes how new records change the rows. Its field `rows` has one *version* of each key for each partition: the
//! last records there (`KeyRecords`), or a deletion. `Keys` iterates over these keys. The row of a key is usually
//! stored only among the rows that queries read, and `packing.load_row` copies it from there into `RowPlace::Inline`.
//! `omitted.rejected` lists the invalid records that are still the last ones of their keys.

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::{DataflowError, Keys, RowVersion};
use daybook_record::Record;
use daybook_types::PartitionIndex;

use super::key_records::{KeyRecords, RowPlace};
use super::{LastRecords, PART_BYTES_MAX, PART_KEYS_MAX};
use crate::error::RelationError;

/// Writes wait while a search reads this many keys.
const SEARCHED_KEYS_MAX: usize = 256;

/// A record with its partition, and whether it is the one that has made the present row of its key.
type RestoredRecord = (PartitionIndex, Record, bool);

/// The last change of one key in each partition. The last of them determines the row.
#[derive(Debug)]
pub(super) struct KeyVersions {
    pub key: Box<[u8]>,
    /// The field `row` of each version is taken out and decoded. `None` is a deletion.
    pub versions: Vec<(RowVersion, Option<KeyRecords>)>,
}

impl LastRecords {
    /// The rows, in batches, without those of the keys that `newer` has changed. `newer` has the uncommitted records of
    /// the reader's own transaction.
    pub fn into_rows(self, newer: Option<&Self>) -> impl Iterator<Item = Result<RecordBatch, RelationError>> {
        let mut keys = self.rows.keys();
        std::iter::from_fn(move || self.next_rows(&mut keys, newer).transpose())
    }

    /// Stops counting the invalid records of the keys that `newer` has changed, because [`Self::into_rows`] omits them.
    pub(crate) fn forget_rejections_replaced_by(&mut self, newer: &Self) -> Result<(), RelationError> {
        for key in newer.rows.keys() {
            if self.omitted.rejected.count() == 0 {
                break;
            }
            if let Some(current) = self.rows.versions(&key?)?.pop().and_then(|version| version.row) {
                self.omitted.rejected.remove(KeyRecords::decode(current)?.position())?;
            }
        }
        Ok(())
    }

    /// One batch of [`Self::into_rows`]. `None` after the last of its `keys`.
    pub fn next_rows(&self, keys: &mut Keys, newer: Option<&Self>) -> Result<Option<RecordBatch>, RelationError> {
        let mut rows = Vec::new();
        while rows.is_empty() {
            let Some(part) = self.next_keys(keys, PART_KEYS_MAX)? else { return Ok(None) };
            for found in part {
                let newer = newer.map(|newer| newer.rows.versions(&found.key)).transpose()?;
                rows.extend(found.row().filter(|_| newer.is_none_or(|versions| versions.is_empty())));
            }
        }
        Ok(Some(self.batch_of(&rows)?))
    }

    /// Restores the records of the next few of `keys`. `None` after the last key.
    pub fn next_records(&self, keys: &mut Keys) -> Result<Option<Vec<RestoredRecord>>, RelationError> {
        let Some(mut part) = self.next_keys(keys, SEARCHED_KEYS_MAX)? else { return Ok(None) };
        self.unpack(&mut part)?;

        let mut found = Vec::new();
        for KeyVersions { versions, .. } in part {
            for (age, (_, records)) in versions.into_iter().rev().enumerate() {
                let Some(KeyRecords { partition, records, .. }) = records else { continue };
                let records = records.into_iter().enumerate();
                found.extend(records.map(|(at, stored)| (partition, stored.record, age == 0 && at == 0)));
            }
        }
        Ok(Some(found))
    }

    /// Reads up to `count_max` of `keys`. `None` after the last key.
    pub(super) fn next_keys(
        &self,
        keys: &mut Keys,
        count_max: usize,
    ) -> Result<Option<Vec<KeyVersions>>, DataflowError> {
        let mut part = Vec::new();
        let mut bytes = 0;
        while part.len() < count_max
            && bytes < PART_BYTES_MAX
            && let Some(key) = keys.next().transpose()?
        {
            let found = self.read_key(key)?;
            bytes += found.versions.iter().flat_map(|(_, records)| records).map(KeyRecords::bytes).sum::<usize>();
            part.push(found);
        }
        Ok((!part.is_empty()).then_some(part))
    }

    /// Reads the last change of `key` in each partition. The records are still packed, and each has a copy of its row.
    pub(super) fn read_key(&self, key: Box<[u8]>) -> Result<KeyVersions, DataflowError> {
        let mut found = self.read_versions(key)?;
        for records in found.versions.iter_mut().flat_map(|(_, records)| records) {
            self.packing.load_row(&found.key, records)?;
        }
        Ok(found)
    }

    /// Like [`Self::read_key`], but does not read the shared rows.
    pub(super) fn read_versions(&self, key: Box<[u8]>) -> Result<KeyVersions, DataflowError> {
        let mut versions = Vec::with_capacity(1);
        for mut version in self.rows.versions(&key)? {
            let records = version.row.take().map(KeyRecords::decode).transpose()?;
            versions.push((version, records));
        }
        Ok(KeyVersions { key, versions })
    }

    /// Restores the records of all versions.
    pub(super) fn unpack(&self, keys: &mut [KeyVersions]) -> Result<(), RelationError> {
        self.packing.unpack(keys.iter_mut().flat_map(|KeyVersions { key, versions }| {
            let key = &**key;
            versions.iter_mut().filter_map(move |(_, records)| Some((key, records.as_mut()?)))
        }))
    }
}

impl KeyVersions {
    /// The row of the key. Call it before the records are restored.
    pub fn row(&self) -> Option<Bytes> {
        let RowPlace::Inline(row) = &self.versions.last()?.1.as_ref()?.row else { return None };
        Some(row.clone())
    }
}
