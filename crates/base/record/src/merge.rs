//! Joins small stored batches, so that their records are compressed together.
//!
//! A row of 60 bytes that a source copies from a database is a record of about 600, because it has the names of its
//! columns and Debezium's envelope. Alone in a batch, it hardly shrinks. Together with some hundred others, it needs
//! about 40 bytes.
//!
//! Each record keeps its offset, timestamp, key, value and headers. Only batches whose header says nothing else about
//! their records are joined: they have no producer, no transaction, no `LogAppendTime`, and the same leader epoch.
//!
//! Batches are merged in the background, when their segment is rewritten. The *source* above is a job that copies data
//! from another system into a topic. The one for Kafka uses `batch_from`.

use bytes::{Bytes, BytesMut};
use daybook_types::Offset;

use crate::builder::{assemble, put_record};
use crate::{
    Attributes, BatchError, BatchHeader, Compression, HEADER_BYTES, Records, TopicCompression, records, records_within,
};

/// A batch with this many records, or with this many stored bytes, would gain little.
const LARGE_RECORDS_MIN: i32 = 64;
const LARGE_BYTES_MIN: usize = 32 * 1024;
/// The size of a merged batch before compression. The reader of a single record must decompress that much.
const MERGED_BYTES_MAX: usize = 256 * 1024;

/// Takes the batches of a partition in their order, and returns fewer batches with the same records.
#[derive(Debug)]
pub struct BatchMerger {
    compression: TopicCompression,
    bytes_max: usize,
    open: Option<OpenBatch>,
    has_merged: bool,
}

/// Records that are encoded relative to the base offset and the base timestamp in `header`.
#[derive(Debug)]
struct OpenBatch {
    header: BatchHeader,
    body: BytesMut,
    /// The stored batch, as long as no other one was added to it.
    unchanged: Option<Bytes>,
}

impl BatchHeader {
    /// Whether a [`BatchMerger`] tries to join this batch with its neighbours.
    pub fn is_mergeable(&self) -> bool {
        let is_small = (1..LARGE_RECORDS_MIN).contains(&self.record_count) && self.batch_bytes < LARGE_BYTES_MIN;
        let has_flags = self.attributes.with_compression(Compression::None) != Attributes::default();
        is_small && !has_flags && !self.has_producer_id()
    }
}

impl BatchMerger {
    /// `bytes_max` is the largest batch that the topic accepts.
    pub fn new(compression: TopicCompression, bytes_max: usize) -> Self {
        Self { compression, bytes_max: bytes_max.min(MERGED_BYTES_MAX), open: None, has_merged: false }
    }

    /// Adds the next batch, and returns the batches that are now complete. One that cannot be decoded stays as it is.
    pub fn push(&mut self, batch: Bytes) -> Result<Vec<Bytes>, BatchError> {
        let header = BatchHeader::read(&batch)?;
        let Some((records, expanded_bytes)) = self.mergeable_records(&header, &batch) else {
            return Ok(self.finish()?.into_iter().chain([batch]).collect());
        };

        if let Some(open) = &mut self.open
            && open.header.leader_epoch == header.leader_epoch
            && HEADER_BYTES + open.body.len() + expanded_bytes <= self.bytes_max
            && header.next_offset().0 - open.header.base_offset.0 < i64::from(i32::MAX)
        {
            assert!(open.header.next_offset() <= header.base_offset, "batches are merged in their order");
            open.add(records)?;
            self.has_merged = true;
            return Ok(Vec::new());
        }

        let complete = self.finish()?;
        self.open = Some(OpenBatch { header, body: BytesMut::from(&records.body()[..]), unchanged: Some(batch) });
        Ok(Vec::from_iter(complete))
    }

    /// Returns the batch that still waits for more records, if there is one.
    pub fn finish(&mut self) -> Result<Option<Bytes>, BatchError> {
        let Some(OpenBatch { header, body, unchanged }) = self.open.take() else { return Ok(None) };
        if unchanged.is_some() {
            return Ok(unchanged);
        }

        let codec = self.compression.codec.unwrap_or(Compression::Gzip);
        let header = BatchHeader { attributes: header.attributes.with_compression(codec), ..header };
        assemble(header, &body, self.compression.level(codec)).map(Some)
    }

    /// Whether any two batches were joined.
    pub fn has_merged(&self) -> bool {
        self.has_merged
    }

    /// The valid records of a small batch, and their size after expansion.
    fn mergeable_records(&self, header: &BatchHeader, batch: &Bytes) -> Option<(Records, usize)> {
        if !header.is_mergeable() {
            return None;
        }
        let records = records_within(batch, self.bytes_max / 2).ok()?;
        let expanded_bytes = records.check().ok()?;
        Some((records, expanded_bytes))
    }
}

/// Returns the part of a batch without a producer that begins at `from`, which must be one of its offsets. The part can
/// have no records. A reader that copies whole batches needs this if the batches around its position were merged.
pub fn batch_from(batch: &Bytes, from: Offset) -> Result<Bytes, BatchError> {
    let mut records = records(batch)?;
    records.check()?;
    records.skip_to(from)?;

    let header = BatchHeader { base_offset: from, record_count: 0, ..*records.header() };
    let mut part = OpenBatch { header, body: BytesMut::new(), unchanged: None };
    part.add(records)?;
    assemble(part.header, &part.body, None)
}

impl OpenBatch {
    fn add(&mut self, records: Records) -> Result<(), BatchError> {
        let header = &mut self.header;
        let last_offset_delta = records.header().last_offset().0 - header.base_offset.0;
        header.last_offset_delta = i32::try_from(last_offset_delta).expect("the callers limit the offsets");
        header.max_timestamp = header.max_timestamp.max(records.header().max_timestamp);
        self.unchanged = None;

        for record in records {
            let record = record?;
            let timestamp_delta = record.timestamp.0.wrapping_sub(header.base_timestamp.0);
            let offset_delta = record.offset.0 - header.base_offset.0;
            let key = record.key.as_deref();
            put_record(&mut self.body, timestamp_delta, offset_delta, key, record.value.as_deref(), &record.headers);
            header.record_count += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
