//! Makes a changelog topic equal to its view after a rebuild, which can change the result without any new input.
//!
//! The comparison depends only on the topic and the view, so it can be repeated after a restart or by another leader. It
//! holds the keys of the topic in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_dataflow::ZBatch;
use daybook_record::partition_of_key;
use daybook_shards::{PartitionCut, VisibleError};
use daybook_types::{PartitionIndex, TopicId};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{COUNT_HEADER, LSN_HEADER, LastRow, VIEW_HEADER, make_topic, was_redefined};
use crate::runner::{RunError, Runner};
use crate::step::Live;

/// The number of tombstones in one entry.
const TOMBSTONES_MAX: usize = 4096;

/// The keys that have a value in the topic.
type Keys = BTreeMap<(PartitionIndex, Bytes), Written>;

struct Written {
    /// The hash of the value and its multiplicity.
    hash: u128,
    is_in_view: bool,
}

impl Live<'_> {
    /// Writes the differences, if a comparison is due. Call this between steps.
    pub fn reconcile_changelog(&mut self) -> Result<(), RunError> {
        let Some(changelog) = self.changelog.as_ref().filter(|changelog| changelog.may_differ) else { return Ok(()) };
        let (Some(writer), true) = (&changelog.writer, self.is_exact) else { return Ok(()) };
        let partitions = changelog.partitions;
        // This is a barrier, after which all written entries are readable.
        let Some(topic) = make_topic(&writer.shard, &changelog.name, partitions)? else { return Ok(()) };
        let mut keys = read_keys(self.runner, topic).map_err(blocked)?;
        for rows in self.runner.shared.snapshot(None).map_err(blocked)? {
            let mut different = Vec::new();
            let rows = self.codec.combine(vec![ZBatch::inserts(rows.map_err(blocked)?)]).map_err(blocked)?;
            for row in self.last_rows(&rows)? {
                let (partition, hash) = (partition_of_key(&row.key, partitions), hash(row.value.as_bytes(), row.count));
                let before = keys.insert((partition, row.key.clone()), Written { hash, is_in_view: true });
                if before.is_none_or(|before| before.hash != hash) {
                    different.push((partition, row));
                }
            }
            self.write_rows(different, true)?;
        }
        let stale = keys.into_iter().filter(|(_, written)| !written.is_in_view);
        let tombstone = |((partition, key), _)| (partition, LastRow { key, value: String::new(), count: 0 });
        let mut tombstones = stale.map(tombstone).peekable();
        while tombstones.peek().is_some() {
            self.write_rows(tombstones.by_ref().take(TOMBSTONES_MAX).collect(), true)?;
        }
        if let Some(changelog) = &mut self.changelog {
            changelog.may_differ = changelog.writer.is_none();
        }
        Ok(())
    }
}

fn read_keys(runner: &Runner, topic: TopicId) -> Result<Keys, VisibleError> {
    let mut keys = Keys::new();
    for (partition, cut) in runner.shard.cut_of(&[topic]).partitions() {
        // The topic can begin with records that no view wrote.
        let mut is_changelog = was_redefined(runner);
        for records in runner.shard.visible(partition, &PartitionCut::default(), cut) {
            for record in records?.records {
                let header = |wanted: &[u8]| record.headers.iter().find(|(name, _)| name == wanted)?.1.as_deref();
                is_changelog |= header(VIEW_HEADER).or(header(LSN_HEADER)).is_some();
                let Some(key) = record.key.as_ref().filter(|_| is_changelog) else { continue };
                let key = (partition.index, Bytes::copy_from_slice(key));
                let count = header(COUNT_HEADER).and_then(|text| str::from_utf8(text).ok()?.parse().ok()).unwrap_or(1);
                match &record.value {
                    Some(value) => keys.insert(key, Written { hash: hash(value, count), is_in_view: false }),
                    None => keys.remove(&key),
                };
            }
        }
    }
    Ok(keys)
}

fn hash(value: &[u8], count: i64) -> u128 {
    xxh3_128_with_seed(value, count.unsigned_abs())
}

fn blocked(cause: impl std::fmt::Display) -> RunError {
    RunError::Blocked(format!("it can't be compared with its changelog topic: {cause}"))
}
