//! Checks a record batch before it is stored or served.
//!
//! There are three levels. `verify` checks the length and the checksum, which is enough for our own files. `check` adds
//! Kafka's rules for the header of a produced batch. `check_records` also decodes the records, which costs more, so
//! callers use it only when they need to.

use bytes::Bytes;
use daybook_types::TimestampMs;

use crate::expansion::Expansion;
use crate::header::{CRC_FROM, crc_of};
use crate::record_reader::{self, Head, Heads, Memory, Skim, Source};
use crate::timestamp::record_timestamp;
use crate::{BatchError, BatchHeader, HEADER_BYTES, RecordFault, compression};

/// Reads the header of `batch`, which must be exactly one batch, and checks its CRC. Intended for our own files and
/// other brokers, so compacted batches and control batches are accepted.
pub fn verify(batch: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = BatchHeader::read(batch)?;
    if batch.len() < header.batch_bytes {
        return Err(BatchError::Truncated { have: batch.len(), need: header.batch_bytes });
    }
    if batch.len() > header.batch_bytes {
        return Err(BatchError::Trailing { bytes: batch.len() - header.batch_bytes });
    }

    let computed = crc_of(batch);
    if computed != header.crc {
        return Err(BatchError::Crc { stored: header.crc, computed });
    }
    Ok(header)
}

/// Incremental [`verify`], so that a large batch or a damaged length needs no allocation.
pub struct CrcCheck {
    stored: u32,
    computed: crc_fast::Digest,
    /// Bytes to skip before the part that the CRC covers.
    uncovered: usize,
}

impl CrcCheck {
    /// Starts to verify the checksum of the batch that begins with `header`.
    pub fn new(header: &BatchHeader) -> Self {
        let computed = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        Self { stored: header.crc, computed, uncovered: CRC_FROM }
    }

    /// Takes the next bytes of the batch, the header's included.
    pub fn update(&mut self, part: &[u8]) {
        let skipped = self.uncovered.min(part.len());
        self.uncovered -= skipped;
        self.computed.update(&part[skipped..]);
    }

    pub fn finish(self) -> Result<(), BatchError> {
        let computed = self.computed.finalize() as u32;
        if computed == self.stored { Ok(()) } else { Err(BatchError::Crc { stored: self.stored, computed }) }
    }
}

/// [`verify`], plus the rules for client batches (as in Kafka's `LogValidator`): one record per offset and at least one
/// record, no control batch, and a sequence if there is a producer id. Does not read the records. Negative timestamps
/// other than Kafka's -1 are refused. A largest timestamp below the first is accepted, because real clients send it.
pub fn check(batch: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = verify(batch)?;
    let BatchHeader { record_count: count, last_offset_delta, base_sequence, .. } = header;

    if count < 1 || count - 1 != last_offset_delta {
        return Err(BatchError::RecordCount { count, last_offset_delta });
    }
    if header.is_control() {
        return Err(BatchError::Control);
    }
    if header.has_producer_id() && base_sequence < 0 {
        return Err(BatchError::Sequence { base_sequence });
    }

    match [header.base_timestamp, header.max_timestamp].into_iter().find(|&timestamp| timestamp < TimestampMs::NONE) {
        Some(timestamp) => Err(BatchError::Timestamp { timestamp }),
        None => Ok(header),
    }
}

/// Maximum number of keyless records that [`CheckedRecords`] lists.
pub const WITHOUT_KEY_MAX: usize = 1024;

/// The result of [`check_records`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedRecords {
    /// Decompressed size of all records.
    pub records_bytes: usize,
    /// That size, plus the memory of the decoded records and headers.
    pub expanded_bytes: usize,
    /// Decompressed size of the largest record, without its length field.
    pub largest_record_bytes: usize,
    /// Indexes of the first [`WITHOUT_KEY_MAX`] records without a key, which a compacted topic refuses.
    pub without_key: Vec<i32>,
    /// Whether any record has a header.
    pub has_headers: bool,
    pub min_timestamp: TimestampMs,
    /// If this differs from the header, [`crate::with_max_timestamp`] corrects the batch, as Kafka's broker does.
    pub max_timestamp: TimestampMs,
}

/// Walks the records of a batch that [`check`] passed: sizes exact, offset deltas 0, 1, 2, …, nothing after the last.
/// Decompresses as a stream; more than `bytes_max` bytes *after expansion*, which counts the decompressed bytes and the
/// memory of the decoded records, are an error.
pub fn check_records(batch: &[u8], bytes_max: usize) -> Result<CheckedRecords, BatchError> {
    let header = BatchHeader::read(batch)?;
    let body = batch.get(HEADER_BYTES..).unwrap_or_default();
    match header.compression() {
        // Without the indirection of a boxed stream: this is a produce request's usual case.
        crate::Compression::None => walk_all(Memory::new(body, 0, |_| ()), &header, bytes_max, |_, _| ()),
        codec => walk_all(
            Skim::new(compression::reader(codec, body, bytes_max)?, codec, bytes_max),
            &header,
            bytes_max,
            |_, _| (),
        ),
    }
}

/// Like [`check_records`], and calls `each` with the index of every record and the *heads* of its key and value. A head
/// is the first five bytes, which can name a schema of the registry.
pub fn check_records_with_heads(
    batch: &[u8],
    bytes_max: usize,
    each: impl FnMut(i32, [Option<Head>; 2]),
) -> Result<CheckedRecords, BatchError> {
    let header = BatchHeader::read(batch)?;
    let body = batch.get(HEADER_BYTES..).unwrap_or_default();
    match header.compression() {
        crate::Compression::None => {
            walk_all(Memory::new(body, 0, |piece| piece.first_chunk().copied()), &header, bytes_max, each)
        }
        codec => {
            // The outer buffer avoids a dynamic call for each byte.
            let stream = std::io::BufReader::new(compression::reader(codec, body, bytes_max)?);
            walk_all(Heads(Skim::new(stream, codec, bytes_max)), &header, bytes_max, each)
        }
    }
}

fn walk_all<S: Source>(
    mut source: S,
    header: &BatchHeader,
    bytes_max: usize,
    mut each: impl FnMut(i32, [Option<S::Piece>; 2]),
) -> Result<CheckedRecords, BatchError> {
    let mut expansion = Expansion::new(bytes_max);
    let mut without_key = Vec::new();
    let mut largest_record_bytes = 0;
    let mut has_headers = false;
    let mut timestamps: Option<(TimestampMs, TimestampMs)> = None;

    for index in 0..header.record_count {
        let record = record_reader::record(&mut source, index, &mut expansion)?;
        if record.offset_delta != index {
            return Err(BatchError::Record { index, fault: RecordFault::OffsetDelta { delta: record.offset_delta } });
        }

        if record.key.is_none() && without_key.len() < WITHOUT_KEY_MAX {
            without_key.push(index);
        }
        largest_record_bytes = record.bytes.max(largest_record_bytes);
        has_headers |= !record.headers.is_empty();
        let at = record_timestamp(header, record.timestamp_delta);
        timestamps = Some(timestamps.map_or((at, at), |(min, max)| (min.min(at), max.max(at))));
        each(index, [record.key, record.value]);
    }
    record_reader::end(&mut source, header.record_count)?;

    let (min_timestamp, max_timestamp) = timestamps.unwrap_or((TimestampMs::NONE, TimestampMs::NONE));
    Ok(CheckedRecords {
        records_bytes: source.consumed(),
        expanded_bytes: source.consumed() + expansion.added_bytes,
        largest_record_bytes,
        without_key,
        has_headers,
        min_timestamp,
        max_timestamp,
    })
}

/// Splits a records field into its batches, without a copy. Ends after the first error; a fetch answer may end in half a batch,
/// which shows as [`BatchError::Truncated`].
pub fn batches(records: Bytes) -> Batches {
    Batches { left: records }
}

/// The batches of a records field.
#[derive(Clone, Debug)]
pub struct Batches {
    left: Bytes,
}

impl Batches {
    /// Omits a last batch that is incomplete, which a consumer must fetch again. Every other error is still returned.
    pub fn without_truncated(self) -> impl Iterator<Item = Result<(BatchHeader, Bytes), BatchError>> {
        self.filter(|batch| !matches!(batch, Err(BatchError::Truncated { .. })))
    }
}

impl Iterator for Batches {
    type Item = Result<(BatchHeader, Bytes), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left.is_empty() {
            return None;
        }

        let have = self.left.len();
        let next = match BatchHeader::read(&self.left) {
            Ok(header) if header.batch_bytes > have => Err(BatchError::Truncated { have, need: header.batch_bytes }),
            Ok(header) => Ok((header, self.left.split_to(header.batch_bytes))),
            Err(error) => Err(error),
        };
        if next.is_err() {
            self.left = Bytes::new();
        }
        Some(next)
    }
}

#[cfg(test)]
mod tests;
