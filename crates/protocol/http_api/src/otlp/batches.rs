//! Packs the spans or log records of one OpenTelemetry request, which are already JSON *rows*, into compressed Kafka
//! batches.
//!
//! The trace id is the key of each record, so all spans of a trace are in one partition. A row that is too large is
//! rejected and counted, and the others are still stored.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use daybook_catalog::Topic;
use daybook_command::AppendBatch;
use daybook_record::{BatchBuilder, Compression, partition_of_key};
use daybook_types::{PartitionId, PartitionIndex, TimestampMs};

use crate::otlp::Row;
use crate::otlp::transport::PartialSuccess;

/// A reader decompresses a whole batch for one record. Only a batch with a single record is larger.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// More than the header of a batch, and the key and the lengths of a record.
const FRAMING_BYTES: usize = 160;

/// Selects the partition for those rows of a request that have no trace id.
static REQUESTS: AtomicU32 = AtomicU32::new(0);

pub(crate) struct RowBatcher<'a> {
    topic: &'a Topic,
    now: TimestampMs,
    without_key: PartitionIndex,
    open: BTreeMap<PartitionIndex, BatchBuilder>,
    batched: BatchedRows,
}

#[derive(Default)]
pub(crate) struct BatchedRows {
    pub appends: Vec<AppendBatch>,
    pub accepted: usize,
    /// Has the reason for the first rejected row.
    pub partial: Option<PartialSuccess>,
}

impl<'a> RowBatcher<'a> {
    pub fn new(topic: &'a Topic, now: TimestampMs) -> Self {
        let without_key = PartitionIndex((REQUESTS.fetch_add(1, Ordering::Relaxed) % topic.partitions as u32) as i32);
        Self { topic, now, without_key, open: BTreeMap::new(), batched: BatchedRows::default() }
    }

    pub fn add(&mut self, row: Row<'_>) {
        let (key, json) = match row {
            Row::Valid { trace_id, json } => (trace_id.map(str::as_bytes), json),
            Row::Invalid { reason } => return self.reject(|| reason.to_owned()),
        };

        let Topic { name, settings, partitions, .. } = self.topic;
        let bytes = json.len() + FRAMING_BYTES;
        let limits = [
            (settings.max_message_bytes, "max.message.bytes"),
            (settings.max_decompressed_message_bytes, "max.decompressed.message.bytes"),
        ];
        if let Some((max, config)) = limits.into_iter().find(|(max, _)| bytes > *max) {
            return self.reject(|| {
                format!("a record needs {bytes} bytes, but {config} of topic {name} is {max}; shorten its values")
            });
        }

        let index = key.map_or(self.without_key, |key| partition_of_key(key, *partitions));
        let bytes_max = BATCH_BYTES_MAX.min(settings.max_message_bytes);
        if self.open.get(&index).is_some_and(|batch| batch.bytes() + bytes > bytes_max)
            && let Some(full) = self.open.remove(&index)
        {
            self.close(index, full);
        }

        let codec = settings.compression.codec.unwrap_or(Compression::Lz4);
        let batch = self.open.entry(index).or_insert_with(|| BatchBuilder::new(codec));
        batch.push(self.now, key, Some(json.as_bytes()), &[]);
    }

    pub fn finish(mut self) -> BatchedRows {
        while let Some((index, batch)) = self.open.pop_first() {
            self.close(index, batch);
        }
        self.batched
    }

    fn close(&mut self, index: PartitionIndex, batch: BatchBuilder) {
        self.batched.accepted += batch.len();

        let batch = batch.build().expect("an open batch has a record, and the bytes of all rows are limited");
        self.batched.appends.push(AppendBatch { partition: PartitionId { topic: self.topic.id, index }, batch });
    }

    fn reject(&mut self, reason: impl FnOnce() -> String) {
        self.batched.partial.get_or_insert_with(|| PartialSuccess { rejected: 0, error_message: reason() }).rejected +=
            1;
    }
}
