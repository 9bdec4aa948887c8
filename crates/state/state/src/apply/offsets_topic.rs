//! Copies committed offsets to the topic `__consumer_offsets`, in Kafka's record format
//! (`docs/formats/consumer-offsets.md`), if that topic exists.
//!
//! Invariant: after each entry, the latest record of each key equals the committed offset. The server never reads the
//! topic. Every member writes these records itself when it applies the log, and members compare hashes of their states.
//! So a change to these bytes needs a new version of the rules of apply.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. `derived.groups` has the
//! committed offsets of all consumer groups, and `take_recent` returns those that were changed since its last call.
//! `changed.append(id)` records that a partition has grown, for the next checkpoint and for the views, and
//! `log().wake()` wakes its waiting readers. `circumstances` returns the leader epoch and the time that an append gets.
//! Only the server writes to an *internal* topic.

use std::sync::Arc;

use bytes::BufMut;
use daybook_catalog::{OFFSETS_TOPIC, Topic};
use daybook_command::CommittedOffset;
use daybook_command::state_machine::EntryId;
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{GroupId, PartitionId, TimestampMs};

use crate::apply::events::circumstances;
use crate::apply::state::ShardState;

/// The type of Kafka's `OffsetCommitKey`.
const OFFSET_KEY: i16 = 1;
/// The type of Kafka's `GroupMetadataKey`.
const GROUP_KEY: i16 = 2;
/// The last version of `OffsetCommitValue` without tagged fields. Tools written for Kafka 2.1 and later can read it.
const OFFSET_VALUE_VERSION: i16 = 3;

/// A batch ends when it reaches this size, which is well below the default fetch size of clients.
const BATCH_BYTES: usize = 256 * 1024;
/// Groups with longer names are omitted. Every key repeats the name, so a small command could otherwise fill memory.
const GROUP_NAME_BYTES_MAX: usize = 1024;

impl ShardState {
    /// Makes the new topic internal and writes all committed offsets to it.
    pub(crate) fn start_offsets_topic(&mut self, at: EntryId, time: TimestampMs, topic: &Topic) {
        Arc::make_mut(&mut self.derived.catalog_mut()).make_offsets_topic(topic);

        let mut all = Vec::new();
        for (group, committed) in self.derived.groups.read().groups() {
            all.extend(committed.offsets.keys().map(|partition| (group.clone(), *partition)));
        }
        self.write_offsets(at, time, all, None);
    }

    /// Writes the offsets that changed since the last call. `deleted` is a topic that has left the catalog since then.
    pub(crate) fn publish_offsets(&mut self, at: EntryId, time: TimestampMs, deleted: Option<&Topic>) {
        if self.derived.groups.read().has_recent() {
            let recent = self.derived.groups.write().take_recent();
            self.write_offsets(at, time, recent, deleted);
        }
    }

    /// Appends the current value or a tombstone for each of `keys`, which are ordered by group.
    fn write_offsets(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        keys: impl IntoIterator<Item = (GroupId, PartitionId)>,
        deleted: Option<&Topic>,
    ) {
        let catalog = self.derived.catalog();
        let Some(target) = catalog.topic(OFFSETS_TOPIC).filter(|topic| topic.settings.internal) else { return };
        let Some(id) = target.partition(0) else { return };
        let Some(output) = self.partitions.get_mut(&id) else { return };
        let groups = self.derived.groups.read();
        let mut keys = keys.into_iter().filter(|(group, _)| group.as_str().len() <= GROUP_NAME_BYTES_MAX).peekable();
        let mut batches = Vec::new();
        let mut batch = BatchBuilder::new(Compression::None);
        let mut key = Vec::new();
        let mut value = Vec::new();
        while let Some((group, partition)) = keys.next() {
            let Some(topic) = catalog.topic_by_id(partition.topic).map(Arc::as_ref).or(deleted) else { continue };
            let committed = groups.group(&group);
            let offset = committed.and_then(|committed| committed.offsets.get(&partition));
            let value = offset.map(|offset| offset_value(offset, &mut value));
            batch.push(time, Some(offset_key(&group, topic, partition, &mut key)), value, &[]);
            // After the last offset of a group that no longer exists, the group itself gets a tombstone, as in Kafka.
            if committed.is_none() && keys.peek().is_none_or(|(next, _)| *next != group) {
                batch.push(time, Some(key_of_group(GROUP_KEY, &group, &mut key)), None, &[]);
            }
            if batch.bytes() >= BATCH_BYTES {
                batches.push(std::mem::replace(&mut batch, BatchBuilder::new(Compression::None)));
            }
        }
        for batch in batches.into_iter().chain([batch]).filter(|batch| !batch.is_empty()) {
            let batch = batch.build().expect("a small, uncompressed batch with records can be built");
            output.append(&batch, circumstances(at, time, target)).expect("a batch without a producer is accepted");
            self.changed.append(id);
        }
        output.log().wake();
    }
}

/// Like the two functions below, replaces the contents of a buffer. One entry can write hundreds of thousands of records.
fn key_of_group<'a>(key_type: i16, group: &GroupId, key: &'a mut Vec<u8>) -> &'a [u8] {
    key.clear();
    key.put_i16(key_type);
    put_string(key, group.as_str());
    key
}

fn offset_key<'a>(group: &GroupId, topic: &Topic, partition: PartitionId, key: &'a mut Vec<u8>) -> &'a [u8] {
    key_of_group(OFFSET_KEY, group, key);
    put_string(key, topic.name.as_str());
    key.put_i32(partition.index.0);
    key
}

fn offset_value<'a>(committed: &CommittedOffset, value: &'a mut Vec<u8>) -> &'a [u8] {
    value.clear();
    value.put_i16(OFFSET_VALUE_VERSION);
    value.put_i64(committed.offset.0);
    value.put_i32(committed.leader_epoch);
    put_string(value, &committed.metadata);
    value.put_i64(committed.committed_at.0);
    value
}

/// Truncates a text that is too long for the format. The Kafka protocol accepts no such metadata.
fn put_string(out: &mut Vec<u8>, text: &str) {
    let length = text.floor_char_boundary(i16::MAX as usize);
    out.put_i16(length as i16);
    out.put_slice(&text.as_bytes()[..length]);
}

#[cfg(test)]
mod tests;
