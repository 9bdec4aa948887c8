//! Makes a changelog topic equal to its view by writing the differences.
//!
//! The comparison depends only on the topic and the view, so it can be repeated after a restart or by another leader. It
//! holds the keys of the topic in memory.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use daybook_dataflow::ZBatch;
use daybook_shards::PartitionCut;
use daybook_types::{PartitionIndex, TopicId};
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use super::ChangelogWork;
use super::rows::{ChangelogKey, LastRow};
use super::writer::{COUNT_HEADER, LSN_HEADER, VIEW_HEADER, Writer, header, unreadable};
use crate::runner::RunError;
use crate::step::cannot_encode;

/// The keys that have a value in the topic, each with the hash of its value and count.
type Keys = BTreeMap<(PartitionIndex, Bytes), u128>;

impl ChangelogWork<'_> {
    /// With `writes_all`, also writes the rows that the topic already has.
    pub(super) fn reconcile(&self, writer: &mut Writer, key: &ChangelogKey, writes_all: bool) -> Result<(), RunError> {
        let blocked = |cause| RunError::Blocked(format!("it can't be compared with its changelog topic: {cause}"));
        let mut keys = self.read_keys(writer.topic)?;

        // A key with several rows can occur in several batches.
        let mut repeated = HashSet::new();
        for (number, rows) in self.runner.shared.snapshot(None).map_err(blocked)?.enumerate() {
            // A large view does not delay a shutdown. The next writer compares again.
            if writer.has_ended || number > 0 && self.runner.is_stopping() {
                writer.has_ended = true;
                return Ok(());
            }

            let rows = self.codec.combine(vec![ZBatch::inserts(rows.map_err(blocked)?)]).map_err(cannot_encode)?;
            for row in self.last_rows(key, writer, &rows)? {
                let written = keys.remove(&(writer.partition_of(&row.key), row.key.clone()));
                let is_first = row.count == 1 || repeated.insert(xxh3_128(&row.key));
                if is_first && (writes_all || written != Some(hash(&row.value, row.count))) {
                    writer.push(row)?;
                }
            }
        }

        keys.into_keys().try_for_each(|(partition, key)| writer.push_to(partition, LastRow::tombstone(key)))
    }

    fn read_keys(&self, topic: TopicId) -> Result<Keys, RunError> {
        let (shard, mut keys) = (&self.runner.shard, Keys::new());
        for (partition, cut) in shard.cut_of(&[topic]).partitions() {
            // The topic can begin with records that no view wrote.
            let mut is_changelog = false;
            for records in shard.visible(partition, &PartitionCut::default(), cut) {
                for record in records.map_err(unreadable)?.records {
                    is_changelog |= header(&record, VIEW_HEADER).or(header(&record, LSN_HEADER)).is_some();
                    let Some(key) = record.key.as_ref().filter(|_| is_changelog) else { continue };

                    let key = (partition.index, Bytes::copy_from_slice(key));
                    let count = header(&record, COUNT_HEADER).and_then(|text| str::from_utf8(text).ok()?.parse().ok());
                    match &record.value {
                        Some(value) => keys.insert(key, hash(value, count.unwrap_or(1))),
                        None => keys.remove(&key),
                    };
                }
            }
        }
        Ok(keys)
    }
}

fn hash(value: &[u8], count: i64) -> u128 {
    xxh3_128_with_seed(value, count.unsigned_abs())
}
