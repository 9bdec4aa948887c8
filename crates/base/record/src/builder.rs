//! Builds a record batch in Kafka's format from single records.
//!
//! The batches of Kafka producers are stored as they arrive. But SQL, the event store, sources and our own Kafka client
//! must make theirs. The builder encodes each record as it is added, and fills in the header, the compression and the
//! checksum at the end.

use bytes::{BufMut, Bytes, BytesMut};
use daybook_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

use crate::header::{LENGTH_FROM, set_crc};
use crate::{
    Attributes, BatchError, BatchHeader, Compression, HEADER_BYTES, NO_SEQUENCE, Record, RecordHeader, compression,
    varint,
};

/// Collects records into one batch. By default the base offset is 0 and the leader epoch -1, as a producer sends them.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    /// Room for the header, then the records.
    bytes: BytesMut,
    attributes: Attributes,
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    base_sequence: i32,
    record_count: i32,
    base_timestamp: TimestampMs,
    max_timestamp: TimestampMs,
}

impl BatchBuilder {
    pub fn new(compression: Compression) -> Self {
        let mut bytes = BytesMut::new();
        bytes.put_bytes(0, HEADER_BYTES);
        Self {
            bytes,
            attributes: Attributes::default().with_compression(compression),
            base_offset: Offset(0),
            leader_epoch: LeaderEpoch(-1),
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: NO_SEQUENCE,
            record_count: 0,
            base_timestamp: TimestampMs::NONE,
            max_timestamp: TimestampMs::NONE,
        }
    }

    /// Preallocates `bytes` for records.
    #[must_use]
    pub fn capacity(mut self, bytes: usize) -> Self {
        self.bytes.reserve(bytes);
        self
    }

    #[must_use]
    pub fn base_offset(mut self, base_offset: Offset) -> Self {
        self.base_offset = base_offset;
        self
    }

    #[must_use]
    pub fn leader_epoch(mut self, leader_epoch: LeaderEpoch) -> Self {
        self.leader_epoch = leader_epoch;
        self
    }

    /// Marks the batch as an idempotent producer's.
    #[must_use]
    pub fn producer(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: i32) -> Self {
        self.producer_id = id;
        self.producer_epoch = epoch;
        self.base_sequence = base_sequence;
        self
    }

    #[must_use]
    pub fn transactional(mut self, on: bool) -> Self {
        self.attributes = self.attributes.with_transactional(on);
        self
    }

    #[must_use]
    pub fn control(mut self, on: bool) -> Self {
        self.attributes = self.attributes.with_control(on);
        self
    }

    /// Appends a record. The first one's timestamp becomes the base of all.
    pub fn push(
        &mut self,
        timestamp: TimestampMs,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader],
    ) -> &mut Self {
        if self.record_count == 0 {
            self.base_timestamp = timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let timestamp_delta = timestamp.0.wrapping_sub(self.base_timestamp.0);
        let offset_delta = i64::from(self.record_count);
        put_record(&mut self.bytes, timestamp_delta, offset_delta, key, value, headers);
        // If the count overflows, so does the length, and `build` fails.
        self.record_count = self.record_count.saturating_add(1);
        self
    }

    /// Like [`Self::push`]. The record's offset is ignored, because offsets in a batch are consecutive.
    pub fn push_record(&mut self, record: &Record) -> &mut Self {
        self.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers)
    }

    pub fn len(&self) -> usize {
        self.record_count as usize
    }

    pub fn is_empty(&self) -> bool {
        self.record_count == 0
    }

    /// Uncompressed size of the batch.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Builds the batch, including its CRC.
    pub fn build(self) -> Result<Bytes, BatchError> {
        if self.record_count == 0 {
            return Err(BatchError::Empty);
        }
        let mut bytes = self.bytes;
        if bytes.len() - LENGTH_FROM > i32::MAX as usize {
            return Err(BatchError::Oversized { bytes: bytes.len() });
        }
        let header = BatchHeader {
            base_offset: self.base_offset,
            batch_bytes: bytes.len(),
            leader_epoch: self.leader_epoch,
            crc: 0,
            attributes: self.attributes,
            last_offset_delta: self.record_count - 1,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: self.base_sequence,
            record_count: self.record_count,
        };
        if header.compression() != Compression::None {
            return assemble(header, &bytes[HEADER_BYTES..], None);
        }

        bytes[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
        set_crc(&mut bytes);
        Ok(bytes.freeze())
    }
}

/// Makes a batch without a producer part of that producer's transaction. Returns the sequence of the next batch.
pub fn join_transaction(
    batch: &mut [u8],
    id: ProducerId,
    epoch: ProducerEpoch,
    base_sequence: i32,
) -> Result<i32, BatchError> {
    let plain = BatchHeader::read(batch)?;
    let attributes = plain.attributes.with_transactional(true);
    let header = BatchHeader { attributes, producer_id: id, producer_epoch: epoch, base_sequence, ..plain };

    batch[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
    set_crc(batch);
    Ok(crate::sequence_plus(header.last_sequence(), 1))
}

/// Builds a batch of encoded `records`, with the codec that `header` names. Sets its length and its CRC.
pub(crate) fn assemble(header: BatchHeader, records: &[u8], level: Option<i32>) -> Result<Bytes, BatchError> {
    let codec = header.compression();
    let mut bytes = compression::compress(codec, level, records, vec![0; HEADER_BYTES])
        .map_err(|_| BatchError::Undecodable { compression: codec })?;
    if bytes.len() - LENGTH_FROM > i32::MAX as usize {
        return Err(BatchError::Oversized { bytes: bytes.len() });
    }

    let header = BatchHeader { batch_bytes: bytes.len(), ..header };
    bytes[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
    set_crc(&mut bytes);
    // The memory limits for waiting and recent batches count only the length of a batch, so it must not hold more
    // memory than that.
    bytes.shrink_to_fit();
    Ok(bytes.into())
}

pub(crate) fn put_record(
    out: &mut BytesMut,
    timestamp_delta: i64,
    offset_delta: i64,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[RecordHeader],
) {
    let length = 1
        + varint::bytes_of(timestamp_delta)
        + varint::bytes_of(offset_delta)
        + nullable_bytes(key)
        + nullable_bytes(value)
        + varint::bytes_of(headers.len() as i64)
        + headers
            .iter()
            .map(|(name, value)| nullable_bytes(Some(name)) + nullable_bytes(value.as_deref()))
            .sum::<usize>();

    out.reserve(length + 5);
    varint::put(out, length as i64);
    out.put_u8(0);
    varint::put(out, timestamp_delta);
    varint::put(out, offset_delta);
    put_nullable(out, key);
    put_nullable(out, value);
    varint::put(out, headers.len() as i64);
    for (name, value) in headers {
        put_nullable(out, Some(name));
        put_nullable(out, value.as_deref());
    }
}

fn nullable_bytes(piece: Option<&[u8]>) -> usize {
    piece.map_or(1, |piece| varint::bytes_of(piece.len() as i64) + piece.len())
}

fn put_nullable(out: &mut BytesMut, piece: Option<&[u8]>) {
    match piece {
        None => varint::put(out, -1),
        Some(piece) => {
            varint::put(out, piece.len() as i64);
            out.put_slice(piece);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
