//! Deletes the keys of a changelog topic that a view no longer has after it was rebuilt for a changed dependency.
//!
//! The keys are read before the new version writes its first entry. Those that it has not written by the end of its
//! backfill get tombstones.

use std::collections::BTreeSet;

use bytes::Bytes;
use daybook_command::AppendBatch;
use daybook_record::{BatchBuilder, Compression};
use daybook_shards::{PartitionCut, VisibleError};
use daybook_types::{PartitionId, TopicId};

use super::{Changelog, VIEW_HEADER};
use crate::position::Position;
use crate::runner::{RunError, Runner};
use crate::step::cannot_encode;

/// The approximate size of one entry of tombstones.
const BATCH_BYTES_MAX: usize = 512 * 1024;

/// At most the keys of the view's previous result.
pub(super) type StaleKeys = BTreeSet<(PartitionId, Bytes)>;

/// The keys that have a value. Empty for the first version of a view, which did not write the existing records.
pub(super) fn read(runner: &Runner, topic: TopicId) -> Result<StaleKeys, VisibleError> {
    let mut keys = StaleKeys::new();
    if runner.shard.definitions().get(&runner.shared.name).is_none_or(|view| view.created >= runner.version) {
        return Ok(keys);
    }
    for (partition, cut) in runner.shard.cut_of(&[topic]).partitions() {
        for records in runner.shard.visible(partition, &PartitionCut::default(), cut) {
            for record in records? {
                let Some(key) = record.key.map(|key| (partition, Bytes::copy_from_slice(&key))) else { continue };
                if record.value.is_some() {
                    keys.insert(key);
                } else {
                    keys.remove(&key);
                }
            }
        }
    }
    Ok(keys)
}

impl Changelog {
    /// Call this after the changes up to `position`, an exact position, are written.
    pub fn delete_stale_keys(&mut self, runner: &Runner, position: &Position) -> Result<(), RunError> {
        let Some(writer) = &mut self.writer else { return Ok(()) };
        let mut keys = std::mem::take(&mut writer.stale).into_iter().peekable();
        while let Some((partition, first)) = keys.next().filter(|_| self.writer.is_some()) {
            self.emitted += 1;
            let (mut batch, time) = (BatchBuilder::new(Compression::None), runner.now());
            batch.push(
                time,
                Some(&first[..]),
                None,
                &[(Bytes::from_static(VIEW_HEADER), Some(self.header(position, true)))],
            );
            while let Some((_, key)) = keys.next_if(|(next, _)| *next == partition && batch.bytes() < BATCH_BYTES_MAX) {
                batch.push(time, Some(&key[..]), None, &[]);
            }
            self.append(vec![AppendBatch { partition, batch: batch.build().map_err(cannot_encode)? }])?;
        }
        Ok(())
    }
}
