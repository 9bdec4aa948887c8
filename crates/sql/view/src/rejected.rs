//! Counts a view's invalid and late input records and keeps the most recent ones.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};

/// A record that isn't in the view, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRecord {
    pub table: String,
    pub partition: PartitionId,
    pub offset: Offset,
    /// The record's timestamp.
    pub time: TimestampMs,
    pub reason: String,
    /// The first bytes of its value.
    pub value: Option<Bytes>,
}

/// The number of records that a view has rejected, and the oldest one that it retains.
#[derive(Clone, Debug)]
pub struct RejectedSummary {
    pub total: u64,
    pub oldest: RejectedRecord,
    /// Whether `oldest` is the first record that was rejected.
    pub is_first: bool,
}

/// The number of rejected records and the most recent ones, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RejectedRecords {
    total: u64,
    latest: VecDeque<RejectedRecord>,
    max: usize,
}

impl RejectedRecords {
    pub fn new(max: usize) -> Self {
        Self { max, ..Self::default() }
    }

    pub fn total(&self) -> u64 {
        self.total
    }

    pub fn latest(&self) -> Vec<RejectedRecord> {
        self.latest.iter().cloned().collect()
    }

    pub fn summary(&self) -> Option<RejectedSummary> {
        let oldest = self.latest.front()?.clone();
        Some(RejectedSummary { total: self.total, oldest, is_first: self.total == self.latest.len() as u64 })
    }

    pub fn push(&mut self, record: RejectedRecord) {
        self.push_first_of(1, record);
    }

    /// Counts `records` consecutive records, and retains only the first.
    pub fn push_first_of(&mut self, records: u64, record: RejectedRecord) {
        self.total += records;
        self.latest.push_back(record);
        if self.latest.len() > self.max {
            self.latest.pop_front();
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = BytesMut::new();
        out.put_u64(self.total);
        out.put_u32(self.latest.len() as u32);
        for record in &self.latest {
            put(&mut out, record.table.as_bytes());
            out.put_slice(record.partition.topic.as_bytes());
            out.put_i32(record.partition.index.0);
            out.put_i64(record.offset.0);
            out.put_i64(record.time.0);
            put(&mut out, record.reason.as_bytes());
            out.put_u8(record.value.is_some().into());
            put(&mut out, record.value.as_deref().unwrap_or_default());
        }
        out.into()
    }

    /// `None`: it can't be read.
    pub fn decode(mut bytes: Bytes, max: usize) -> Option<Self> {
        let total = bytes.try_get_u64().ok()?;
        let count = bytes.try_get_u32().ok()?;
        let latest = (0..count).map(|_| read(&mut bytes)).collect::<Option<VecDeque<_>>>()?;
        bytes.is_empty().then_some(Self { total, latest, max })
    }
}

fn read(bytes: &mut Bytes) -> Option<RejectedRecord> {
    let table = text(bytes)?;
    let mut topic = [0; 16];
    bytes.try_copy_to_slice(&mut topic).ok()?;
    let index = PartitionIndex(bytes.try_get_i32().ok()?);
    let partition = PartitionId { topic: TopicId::from_bytes(topic), index };
    let offset = Offset(bytes.try_get_i64().ok()?);
    let time = TimestampMs(bytes.try_get_i64().ok()?);
    let reason = text(bytes)?;
    let has_value = bytes.try_get_u8().ok()? != 0;
    let value = take(bytes)?;
    Some(RejectedRecord { table, partition, offset, time, reason, value: has_value.then_some(value) })
}

fn put(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn take(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    (length <= bytes.len()).then(|| Bytes::copy_from_slice(&bytes.split_to(length)))
}

fn text(bytes: &mut Bytes) -> Option<String> {
    String::from_utf8(take(bytes)?.into()).ok()
}
