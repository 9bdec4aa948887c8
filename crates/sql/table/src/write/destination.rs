//! Chooses the partitions and the timestamp of a record with which SQL updates or deletes an existing key.
//!
//! A new key goes to the partition of its hash. But a producer can have written the key to other partitions, and Kafka
//! consumers and compaction know only the order within a partition. If the old record is in partition 0 and the new one
//! went to partition 1, a consumer could read the old one last, and compaction would never remove it. So the new record
//! is written to each partition that has a value for its key.

use daybook_record::partition_of_key;
use daybook_types::{PartitionIndex, TimestampMs};

use crate::KeyVersion;

/// Where and with which timestamp a transaction writes the records of one key.
#[derive(Clone, Debug)]
pub struct Destination {
    /// Never empty.
    pub(crate) partitions: Box<[PartitionIndex]>,
    pub(crate) time: TimestampMs,
}

impl Destination {
    /// The destination of an existing key. A `KeyVersion` is its last record in one partition, and has no `record` if
    /// that is a tombstone. `current` determines the row, and `superseded` are those of the other partitions.
    pub(crate) fn after(current: &KeyVersion, superseded: &[KeyVersion], now: TimestampMs) -> Self {
        // An earlier tombstone loses anyway, and the key can leave that partition.
        let others = superseded.iter().filter(|version| version.record.is_some() || version.time > now);
        let partitions: Box<[_]> = others.chain([current]).map(|version| version.partition).collect();

        // A reader of several partitions must prefer the first copy that it gets to all the old records.
        let earliest = TimestampMs(current.time.0.saturating_add(i64::from(partitions.len() > 1)));
        Self { partitions, time: now.max(earliest) }
    }

    /// Whether a new `key` would have the same destination, in a topic with `partitions` partitions.
    pub(crate) fn is_default(&self, key: &[u8], partitions: i32, now: TimestampMs) -> bool {
        self.time == now && *self.partitions == [partition_of_key(key, partitions)]
    }
}
