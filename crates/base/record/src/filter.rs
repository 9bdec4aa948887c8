//! Removes or changes records of a batch, for compaction, for *scavenging* the deleted events of streams, and for the
//! *erasure* of personal data.
//!
//! Records are copied as bytes, since their offsets and timestamps do not depend on neighbouring records. Base offset,
//! last offset delta, base timestamp, producer, sequence and leader epoch are preserved, as in Kafka's log cleaner.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use daybook_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

use crate::builder::{assemble, put_record};
use crate::header::{Attributes, NO_SEQUENCE, crc_of};
use crate::{BatchError, BatchHeader, HEADER_BYTES, Record, TimestampType, records};

/// What happens to one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordChange {
    Keep,
    Remove,
    SetValue(Bytes),
}

/// A batch whose records were filtered.
#[derive(Debug)]
pub struct FilteredBatch {
    header: BatchHeader,
    /// All records, decompressed.
    body: Bytes,
    /// The changed records, encoded.
    changed: BytesMut,
    /// Ranges of the kept records, in `changed` if the flag is set and otherwise in `body`. Adjacent ones are joined.
    kept: Vec<(bool, Range<usize>)>,
    kept_records: i32,
    changed_records: i32,
    /// Among the kept records.
    max_timestamp: TimestampMs,
}

/// Calls `keep` for every record of `batch`, in order, or for none if the batch cannot be decoded.
pub fn filter_batch<E: From<BatchError>>(
    batch: &Bytes,
    mut keep: impl FnMut(&Record) -> Result<bool, E>,
) -> Result<FilteredBatch, E> {
    change_batch(batch, |record| Ok(if keep(record)? { RecordChange::Keep } else { RecordChange::Remove }))
}

/// Like [`filter_batch`], but can also replace values.
pub fn change_batch<E: From<BatchError>>(
    batch: &Bytes,
    mut change: impl FnMut(&Record) -> Result<RecordChange, E>,
) -> Result<FilteredBatch, E> {
    let mut records = records(batch)?;
    records.check()?;

    let header = *records.header();
    let body = records.body().clone();
    let mut filtered = FilteredBatch {
        header,
        body,
        changed: BytesMut::new(),
        kept: Vec::new(),
        kept_records: 0,
        changed_records: 0,
        max_timestamp: TimestampMs::NONE,
    };
    loop {
        let from = records.consumed();
        let Some(record) = records.next().transpose()? else { break };
        match change(&record)? {
            RecordChange::Keep => filtered.take(false, from..records.consumed(), record.timestamp),
            RecordChange::Remove => {}
            RecordChange::SetValue(value) => filtered.take_with_value(&record, &value),
        }
    }
    Ok(filtered)
}

/// A batch without records at `offset`, as Kafka's log cleaner leaves them. A consumer continues after it.
pub fn empty_batch(offset: Offset, leader_epoch: LeaderEpoch) -> (BatchHeader, [u8; HEADER_BYTES]) {
    let mut header = BatchHeader {
        base_offset: offset,
        batch_bytes: HEADER_BYTES,
        leader_epoch,
        crc: 0,
        attributes: Attributes::default(),
        last_offset_delta: 0,
        base_timestamp: TimestampMs::NONE,
        max_timestamp: TimestampMs::NONE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: NO_SEQUENCE,
        record_count: 0,
    };
    header.crc = crc_of(&header.to_bytes());
    (header, header.to_bytes())
}

impl FilteredBatch {
    fn take_with_value(&mut self, record: &Record, value: &[u8]) {
        let timestamp_delta = record.timestamp.0.wrapping_sub(self.header.base_timestamp.0);
        let from = self.changed.len();
        let offset_delta = record.offset.0 - self.header.base_offset.0;
        put_record(
            &mut self.changed,
            timestamp_delta,
            offset_delta,
            record.key.as_deref(),
            Some(value),
            &record.headers,
        );

        self.take(true, from..self.changed.len(), record.timestamp);
        self.changed_records += 1;
    }

    fn take(&mut self, is_changed: bool, range: Range<usize>, timestamp: TimestampMs) {
        match self.kept.last_mut() {
            Some((was_changed, last)) if *was_changed == is_changed && last.end == range.start => last.end = range.end,
            _ => self.kept.push((is_changed, range)),
        }
        self.kept_records += 1;
        self.max_timestamp = self.max_timestamp.max(timestamp);
    }

    pub fn kept_records(&self) -> i32 {
        self.kept_records
    }

    /// The number of records whose value was replaced. These also count as kept.
    pub fn changed_records(&self) -> i32 {
        self.changed_records
    }

    pub fn removed_records(&self) -> i32 {
        self.header.record_count - self.kept_records
    }

    /// Size of the filtered batch, or 0 if no record is kept. An estimate if the batch is compressed.
    pub fn estimated_bytes(&self) -> usize {
        if self.kept_records == 0 {
            return 0;
        }
        let kept: usize = self.kept.iter().map(|(_, range)| range.len()).sum();
        let share = (self.header.batch_bytes - HEADER_BYTES) as u128 * kept as u128 / self.body.len().max(1) as u128;
        HEADER_BYTES + share as usize
    }

    /// Builds a batch of the kept records, with the original compression.
    pub fn build(&self) -> Result<Bytes, BatchError> {
        if self.kept_records == 0 {
            return Err(BatchError::Empty);
        }
        let source = |is_changed: bool| if is_changed { &self.changed[..] } else { &self.body[..] };
        let parts: Vec<&[u8]> =
            self.kept.iter().map(|(is_changed, range)| &source(*is_changed)[range.clone()]).collect();
        let max_timestamp = match self.header.timestamp_type() {
            TimestampType::CreateTime => self.max_timestamp,
            // The time of every record.
            TimestampType::LogAppendTime => self.header.max_timestamp,
        };
        assemble(BatchHeader { record_count: self.kept_records, max_timestamp, ..self.header }, &parts.concat(), None)
    }
}

#[cfg(test)]
mod tests;
