//! Timestamps of a batch: set by the log, and looked up.
//!
//! Kafka's broker changes the timestamp type and the largest timestamp of a batch and leaves the base timestamp and the records
//! as they are (`DefaultRecordBatch.setMaxTimestamp`); under LogAppendTime every record has the largest timestamp.

use bytes::Bytes;
use daybook_types::{Offset, TimestampMs};

use crate::expansion::Expansion;
use crate::header::set_timestamps;
use crate::record_reader::{self, Skim};
use crate::{
    BatchError, BatchHeader, EXPANDED_BYTES_MAX, HEADER_BYTES, RecordFault, TimestampType, compression, verify,
};

/// A copy of `batch` with the log append time set to `now`. An invalid batch is returned unchanged.
pub fn with_log_append_time(batch: &Bytes, now: TimestampMs) -> Bytes {
    with_timestamps(batch, TimestampType::LogAppendTime, now)
}

/// A copy of `batch` with its largest timestamp (CreateTime) set to `max_timestamp`. Used when the producer's value
/// differs from the one [`crate::check_records`] found. An invalid batch is returned unchanged.
pub fn with_max_timestamp(batch: &Bytes, max_timestamp: TimestampMs) -> Bytes {
    with_timestamps(batch, TimestampType::CreateTime, max_timestamp)
}

fn with_timestamps(batch: &Bytes, timestamp_type: TimestampType, max_timestamp: TimestampMs) -> Bytes {
    let Ok(header) = BatchHeader::read(batch) else { return batch.clone() };
    if header.timestamp_type() == timestamp_type && header.max_timestamp == max_timestamp {
        return batch.clone();
    }
    let mut copy = batch.to_vec();
    set_timestamps(&mut copy, header.attributes.with_timestamp_type(timestamp_type), max_timestamp);
    copy.into()
}

/// The first record at or after `from` whose timestamp is `at` or later. Looks inside compressed batches.
///
/// If the header claims such a record, but the records are invalid or contradict it, the answer is the start of the
/// batch. A search therefore skips nothing, and decodes at most this batch and the one that contains `from`.
pub fn offset_for_timestamp(
    batch: &[u8],
    at: TimestampMs,
    from: Offset,
) -> Result<Option<(Offset, TimestampMs)>, BatchError> {
    let mut found = None;
    let skimmed = skim(batch, |offset, timestamp| {
        let hit = timestamp >= at && offset >= from;
        if hit {
            found = Some((offset, timestamp));
        }
        hit
    });

    let header = if skimmed.is_ok() { BatchHeader::read(batch)? } else { verify(batch)? };
    let is_claimed = header.max_timestamp >= at && (skimmed.is_err() || header.base_offset >= from);
    Ok(found.or(claimed_latest(&header, from).filter(|_| is_claimed)))
}

/// The first of the records that have the batch's largest timestamp; `None` if the batch has no record.
pub fn latest_record(batch: &[u8]) -> Result<Option<(Offset, TimestampMs)>, BatchError> {
    latest_record_from(batch, Offset(i64::MIN))
}

/// Like [`latest_record`], among the records at or after `from`. For invalid records, the header gives the answer.
pub fn latest_record_from(batch: &[u8], from: Offset) -> Result<Option<(Offset, TimestampMs)>, BatchError> {
    let mut found: Option<(Offset, TimestampMs)> = None;
    let skimmed = skim(batch, |offset, timestamp| {
        if offset >= from && found.is_none_or(|(_, latest)| timestamp > latest) {
            found = Some((offset, timestamp));
        }
        false
    });

    Ok(if skimmed.is_ok() { found } else { claimed_latest(&verify(batch)?, from) })
}

fn claimed_latest(header: &BatchHeader, from: Offset) -> Option<(Offset, TimestampMs)> {
    let has_records = header.record_count > 0 && header.last_offset() >= from;
    has_records.then_some((header.base_offset.max(from), header.max_timestamp))
}

/// Calls `enough` with the offset and timestamp of each record until it returns true.
fn skim(batch: &[u8], mut enough: impl FnMut(Offset, TimestampMs) -> bool) -> Result<(), BatchError> {
    let header = BatchHeader::read(batch)?;
    let body = batch.get(HEADER_BYTES..header.batch_bytes);
    let body = body.ok_or(BatchError::Truncated { have: batch.len(), need: header.batch_bytes })?;
    let codec = header.compression();
    let stream = compression::reader(codec, body, EXPANDED_BYTES_MAX)?;
    let mut source = Skim::new(stream, codec, EXPANDED_BYTES_MAX);
    let mut expansion = Expansion::new(EXPANDED_BYTES_MAX);

    for index in 0..header.record_count {
        let record = record_reader::record(&mut source, index, &mut expansion)?;
        if !(0..=header.last_offset_delta).contains(&record.offset_delta) {
            return Err(BatchError::Record { index, fault: RecordFault::OffsetDelta { delta: record.offset_delta } });
        }

        let offset = Offset(header.base_offset.0.saturating_add(record.offset_delta.into()));
        if enough(offset, record_timestamp(&header, record.timestamp_delta)) {
            break;
        }
    }
    Ok(())
}

pub(crate) fn record_timestamp(header: &BatchHeader, delta: i64) -> TimestampMs {
    match header.timestamp_type() {
        TimestampType::CreateTime => TimestampMs(header.base_timestamp.0.wrapping_add(delta)),
        TimestampType::LogAppendTime => header.max_timestamp,
    }
}

#[cfg(test)]
mod tests;
