//! Decides for each record whether compaction keeps it. The rewrite of a segment calls this filter.
//!
//! - Of each key, the latest record stays.
//! - A *tombstone*, which deletes its key, stays for `delete.retention.ms`, so that consumers can still see the
//!   deletion.
//! - The records of aborted transactions are removed, and transaction markers when no reader needs them any more.
//! - A *partial* record is a captured update that omits large unchanged values. It does not supersede the earlier
//!   records that have those values.
//!
//! `keys` is the *key map*, with the latest offset of each key in the newly compacted part. `ranges` knows the lowest
//! and highest key of earlier batches, so that one without any of these keys need not be decoded.

use daybook_catalog::TopicSettings;
use daybook_record::{BatchHeader, BatchMerger, Record};
use daybook_segment::{BatchDecision, LastBatch, RewriteFilter};
use daybook_state::partition::{PartitionLog, TransactionOutcome};
use daybook_types::Offset;

use crate::error::CleanerError;
use crate::key_map::KeyMap;
use crate::key_ranges::KeyRanges;
use crate::omitted_values::OmittedValues;
use crate::rewrite::Pace;

/// Filters the records of one partition.
pub(crate) struct CompactionFilter<'a> {
    pub settings: &'a TopicSettings,
    pub keys: &'a KeyMap,
    pub ranges: &'a KeyRanges,
    pub omitted: &'a OmittedValues,
    pub bounds: Bounds<'a>,
    pub pace: &'a mut Pace,
}

/// The bounds of the partition that is being compacted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds<'a> {
    pub log: &'a PartitionLog,
    /// The start offset of the partition; earlier records are no longer read.
    pub start: Offset,
    /// The key map has all records from this offset up to `to`.
    pub from: Offset,
    /// Records from this offset on are not in the key map and are kept.
    pub to: Offset,
    /// Below this offset, tombstones and transaction markers are removed too: consumers have had enough time to read
    /// them.
    pub tombstones_below: Offset,
    /// The ascending offsets of tombstones that are kept although they have expired.
    pub needed_tombstones: &'a [Offset],
}

impl RewriteFilter for CompactionFilter<'_> {
    type Error = CleanerError;

    fn keep(&mut self, record: &Record) -> Result<bool, CleanerError> {
        let Bounds { start, to, tombstones_below, needed_tombstones, .. } = self.bounds;
        if record.offset >= to {
            return Ok(true);
        }
        if record.offset < start {
            return Ok(false);
        }

        // No record supersedes one without a key. Kafka removes it, but here it can be the only copy of a row of a table.
        let Some(key) = &record.key else { return Ok(true) };
        let latest_partial = self.omitted.of(record).and_then(|omitted| self.keys.latest_partial(key, &omitted));
        let is_latest = self.keys.latest(key).max(latest_partial).is_none_or(|latest| record.offset >= latest);
        let is_needed = || needed_tombstones.binary_search(&record.offset).is_ok();
        Ok(is_latest && (record.value.is_some() || record.offset >= tombstones_below || is_needed()))
    }

    fn batch(&mut self, batch: &BatchHeader) -> Result<BatchDecision, CleanerError> {
        let Bounds { log, start, from, to, tombstones_below, .. } = self.bounds;
        let base = batch.base_offset;
        if base >= to {
            return Ok(BatchDecision::KeepBatch);
        }
        if batch.is_control() {
            // Consumers look for the marker of each aborted transaction reported to them, so it is kept while the
            // transaction is still reported.
            let is_reported = log.aborted(base..base.next()).iter().any(|aborted| aborted.last_offset == base);
            return Ok(if base < tombstones_below && !is_reported {
                BatchDecision::RemoveBatch
            } else {
                BatchDecision::KeepBatch
            });
        }
        if is_aborted(log, batch) {
            return Ok(BatchDecision::RemoveBatch);
        }

        // In the copy of a table, and in one large update, each key occurs once. Such batches need not be decompressed again.
        let keeps_all = base >= from.max(start).max(tombstones_below) && !self.keys.may_supersede_from(base);
        let is_unaffected = base >= start && self.ranges.is_unaffected(batch);
        Ok(if keeps_all || is_unaffected { BatchDecision::KeepBatch } else { BatchDecision::FilterRecords })
    }

    /// A tombstone may be removed only if no earlier record of its key remains, so superseded records are removed even
    /// if that frees little space.
    fn is_thorough(&self) -> bool {
        true
    }

    /// An early compaction can include the last batch, whose superseded records must not remain either.
    fn last_batch(&self) -> LastBatch {
        LastBatch::Filter
    }

    fn merger(&self) -> Option<BatchMerger> {
        self.settings.batch_merger()
    }

    fn worked(&mut self, bytes: u64) -> Result<(), CleanerError> {
        Ok(self.pace.worked(bytes)?)
    }
}

/// Whether the batch is of a transaction that was aborted. Below the last stable offset all are decided.
pub(crate) fn is_aborted(log: &PartitionLog, batch: &BatchHeader) -> bool {
    batch.is_transactional() && log.fate(batch.producer_id, batch.base_offset) == TransactionOutcome::Aborted
}
