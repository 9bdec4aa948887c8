//! Decodes a stored batch completely or not at all.
//!
//! Most compressed batches are stored without being decompressed, so a producer can store one that cannot be decoded.
//! With a correct checksum it is *invalid*: readers count its records and continue. Otherwise it is *damaged*, which is
//! an error.

use std::ops::Range;

use bytes::Bytes;
use daybook_types::{Offset, ProducerId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::{BatchError, Record, records, verify};

/// The records of consecutive batches.
#[derive(Debug, Default)]
pub struct DecodedRecords {
    pub records: Vec<Record>,
    /// The decompressed size of their batches, plus the memory of the decoded records. The records keep that much in
    /// memory.
    pub expanded_bytes: usize,
    /// Follows the last of `records`.
    pub invalid: Option<InvalidRecords>,
    /// The base offset of each batch, with its producer if it is transactional. Only the reader of committed records
    /// for SQL fills this.
    pub batches: Vec<(Offset, Option<ProducerId>)>,
}

/// Records that are stored as their producer sent them, but cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvalidRecords {
    pub offsets: Range<Offset>,
    /// The largest timestamp, according to the batch's header.
    pub timestamp: TimestampMs,
    pub reason: String,
}

/// Returns either all records of `batch`, or none and the reason. Fails only if the batch is damaged.
pub fn decode(batch: &Bytes) -> Result<DecodedRecords, BatchError> {
    let mut decoded = DecodedRecords::default();
    decoded.add(batch, |_| true)?;
    Ok(decoded)
}

impl DecodedRecords {
    /// Like [`decode`], for the next batch. No batch may follow an invalid one.
    pub fn add(&mut self, batch: &Bytes, is_wanted: impl Fn(Offset) -> bool) -> Result<(), BatchError> {
        let before = self.records.len();
        if let Err(fault) = self.add_records(batch, is_wanted) {
            self.records.truncate(before);
            self.invalid = Some(InvalidRecords::of(batch, fault)?);
        }
        Ok(())
    }

    /// The number of records, including the invalid ones.
    pub fn count(&self) -> u64 {
        self.records.len() as u64 + self.invalid.as_ref().map_or(0, InvalidRecords::count)
    }

    /// The offset after the last record, valid or not.
    pub fn next_offset(&self) -> Option<Offset> {
        let after_invalid = self.invalid.as_ref().map(|invalid| invalid.offsets.end);
        after_invalid.or_else(|| Some(self.records.last()?.offset.next()))
    }

    /// Divides the records into consecutive pieces of up to `records_max`. The last piece has the invalid records, and
    /// the first one has all of `expanded_bytes`, because the pieces share that memory.
    pub fn into_pieces(self, records_max: usize) -> impl Iterator<Item = Self> {
        let Self { records, mut expanded_bytes, mut invalid, batches } = self;
        let pieces = records.len().div_ceil(records_max).max(1);
        let mut rest = records.into_iter();
        (0..pieces).map(move |_| {
            let records = Vec::from_iter(rest.by_ref().take(records_max));
            let begun = |record: &Record| batches.partition_point(|(base, _)| *base <= record.offset);
            let first = records.first().map_or(0, begun).saturating_sub(1);
            let is_last = rest.len() == 0;
            let end = records.last().filter(|_| !is_last).map_or(batches.len(), begun);
            Self {
                batches: batches[first..end].to_vec(),
                expanded_bytes: std::mem::take(&mut expanded_bytes),
                invalid: invalid.take_if(|_| is_last),
                records,
            }
        })
    }

    fn add_records(&mut self, batch: &Bytes, is_wanted: impl Fn(Offset) -> bool) -> Result<(), BatchError> {
        let mut records = records(batch)?;
        for record in records.by_ref() {
            let record = record?;
            if is_wanted(record.offset) {
                self.records.push(record);
            }
        }

        self.expanded_bytes += records.expanded_bytes();
        Ok(())
    }
}

impl InvalidRecords {
    /// The records of a batch whose decoding failed with `fault`. Fails if the batch is damaged.
    pub fn of(batch: &[u8], fault: BatchError) -> Result<Self, BatchError> {
        let header = verify(batch)?;
        Ok(Self {
            offsets: header.base_offset..header.next_offset(),
            timestamp: header.max_timestamp,
            reason: format!("its batch cannot be decoded: {fault}"),
        })
    }

    pub fn count(&self) -> u64 {
        u64::try_from(self.offsets.end.0 - self.offsets.start.0).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests;
