//! Saves and restores the partitions.
//!
//! Each has its offsets, the progress of its compaction, the last batches of its idempotent producers, and its aborted
//! transactions. A checkpoint also takes each *tail*, which is the batches that are still only in memory, so that the
//! shard writes them to the segment files.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.
//!
//! `ShardState` (`apply/state.rs`) is the state machine, and its `changed` lists the partitions that were changed or
//! removed since the last checkpoint. `CheckpointContent` collects what the checkpoint writes; its `deferred_ops` are
//! encoded later, so that applying entries can continue. A `Space` is one key space of the store. A `ProducerWindow`
//! has the last batches of one producer. A *flush* writes large tails to the files between checkpoints.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

use daybook_catalog::Topic;
use daybook_command::state_machine::{CheckpointContent, PartitionAppend};
use daybook_kv::{Op, Space, Store};
use daybook_record::BatchHeader;
use daybook_segment::{Roll, StampedBatch};
use daybook_types::codec::DecodeError;
use daybook_types::{Offset, PartitionId, ProducerId};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::{Removed, ShardState};
use crate::apply::stored::{put_or_remove, scan};
use crate::partition::{
    AbortedIndex, AbortedTransaction, Compaction, Partition, PartitionChanges, Placement, ProducerWindow,
    StoredPartition, TailBatch,
};

/// The last byte of the key of a partition's offsets. The shard uses 1 for the ends of its files.
const STATE: u8 = 0;
/// The last byte of the key of a partition's compaction progress.
const COMPACTION: u8 = 2;
/// The last byte of the key that says which data shard (a further Raft group) stores a partition's records.
const PLACEMENT: u8 = 3;

pub(super) struct PartitionsKind;

impl Kind for PartitionsKind {
    fn name(&self) -> &'static str {
        "partitions"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        state.derived.append_lsns.store.get_or_init(|| Arc::clone(kv));
        state.derived.kept_steps.restore(kv)?;

        let mut producers: HashMap<PartitionId, BTreeMap<ProducerId, ProducerWindow>> = HashMap::new();
        scan(kv, Space::Producers, |(id, producer), value| {
            producers.entry(id).or_default().insert(producer, ProducerWindow::decode(value)?);
            Ok(())
        })?;
        // Key order is the order of the markers, which `AbortedIndex` requires.
        let mut aborted: HashMap<PartitionId, Vec<AbortedTransaction>> = HashMap::new();
        scan(kv, Space::Aborted, |(id, _): (PartitionId, Offset), value| {
            aborted.entry(id).or_default().push(AbortedTransaction::decode(value)?);
            Ok(())
        })?;
        let mut partitions = Vec::new();
        let mut compactions = HashMap::new();
        let mut placements = HashMap::new();
        scan(kv, Space::Partitions, |(id, which): (PartitionId, u8), value| {
            if which == STATE {
                partitions.push((id, StoredPartition::decode(value)?));
            } else if which == COMPACTION {
                compactions.insert(id, Compaction::decode(value)?);
            } else if which == PLACEMENT {
                let placement = Placement::decode(value)?;
                placements.insert(id, (placement, state.derived.queue(placement.shard).ok_or(DecodeError::Malformed)?));
            }
            Ok(())
        })?;
        for (id, stored) in partitions {
            if state.derived.catalog.read().topic_by_id(id.topic).is_none() {
                return Err(RestoreError::Stray { partition: id });
            }
            let mut partition = Partition::restore(
                id,
                stored,
                producers.remove(&id).unwrap_or_default(),
                compactions.remove(&id).unwrap_or_default(),
                AbortedIndex::restore(aborted.remove(&id).unwrap_or_default()),
            );
            if let Some((placement, queue)) = placements.remove(&id) {
                partition.set_placement(placement, queue);
            }
            state.derived.logs.write().insert(id, Arc::clone(partition.log()));
            state.partitions.insert(id, Box::new(partition));
        }
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let removed = std::mem::take(&mut state.changed.removed);
        content.removed.extend(removed.keys());
        let catalog = state.derived.catalog();
        let mut changed = Vec::with_capacity(state.changed.partitions.len());
        for id in std::mem::take(&mut state.changed.partitions) {
            let Some(partition) = state.partitions.get_mut(&id) else { continue };
            let Some(changes) = partition.take_changes() else { continue };
            if changes.is_trimmed {
                content.trims.push((id, changes.stored.start));
            }
            changed.push((id, changes));
            content.appends.extend(catalog.topic_by_id(id.topic).and_then(|topic| tail_of(partition, topic, 0)));
        }
        content.deferred_ops.push(Box::new(move |_| {
            let mut ops = Vec::new();
            removed.into_iter().for_each(|(id, removed)| remove_keys(id, removed, &mut ops));
            changed.into_iter().for_each(|(id, changes)| put_changes(id, changes, &mut ops));
            Ok(ops)
        }));
        state.checkpoint_append_lsns(content);
        state.checkpoint_kept_steps(content);
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        for (id, partition) in state.partitions.iter().collect::<BTreeMap<_, _>>() {
            (id, partition.stored().encode(), partition.compaction().encode()).hash(out);
            partition.placement().iter().for_each(|placement| placement.encode().hash(out));
            for (producer, window) in partition.producers() {
                (producer.0, window.encode()).hash(out);
            }
            partition.log().look(|tail| {
                tail.stable.0.hash(out);
                tail.aborted.iter().for_each(|aborted| aborted.encode().hash(out));
            });
        }
    }
}

/// Returns the tails of at least `bytes_min` bytes, for a flush.
///
/// Event topics are left to checkpoints, because only those free the memory of their index.
pub(crate) fn large_tails(state: &ShardState, bytes_min: usize) -> Vec<PartitionAppend> {
    let catalog = state.derived.catalog();
    let tail = |id: &PartitionId| {
        let topic = catalog.topic_by_id(id.topic).filter(|topic| !topic.settings.streams)?;
        tail_of(state.partitions.get(id)?, topic, bytes_min)
    };
    state.changed.partitions.iter().filter_map(tail).collect()
}

/// The batches in memory, unless there are none or fewer than `bytes_min` bytes.
fn tail_of(partition: &Partition, topic: &Topic, bytes_min: usize) -> Option<PartitionAppend> {
    let log = Arc::clone(partition.log());
    let (batches, end) = log.look(|tail| {
        let bytes: usize = tail.batches.iter().map(|batch| batch.bytes.len()).sum();
        (bytes >= bytes_min.max(1)).then(|| (tail.batches.iter().filter_map(stamped).collect(), tail.end))
    })?;
    Some(PartitionAppend {
        partition: log.id,
        batches,
        roll: roll(topic),
        on_written: Box::new(move || log.forget_below(end)),
    })
}

fn remove_keys(id: PartitionId, removed: Removed, ops: &mut Vec<Op>) {
    for which in [STATE, COMPACTION].into_iter().chain(removed.was_spread.then_some(PLACEMENT)) {
        ops.push(put_or_remove(Space::Partitions, &(id, which), None));
    }
    for producer in removed.producers {
        ops.push(put_or_remove(Space::Producers, &(id, producer), None));
    }
    for marker in removed.aborted {
        ops.push(put_or_remove(Space::Aborted, &(id, marker), None));
    }
}

fn put_changes(id: PartitionId, changes: PartitionChanges, ops: &mut Vec<Op>) {
    let PartitionChanges { stored, producers, aborted, compaction, placement, is_trimmed: _ } = changes;
    if let Some(placement) = placement {
        ops.push(put_or_remove(Space::Partitions, &(id, PLACEMENT), Some(placement.encode())));
    }
    if compaction.is_some() {
        ops.push(put_or_remove(Space::Partitions, &(id, COMPACTION), compaction));
    }
    ops.push(put_or_remove(Space::Partitions, &(id, STATE), Some(stored.encode())));
    for (producer, window) in producers {
        ops.push(put_or_remove(Space::Producers, &(id, producer), window));
    }
    for (marker, transaction) in aborted {
        ops.push(put_or_remove(Space::Aborted, &(id, marker), transaction));
    }
}

fn roll(topic: &Topic) -> Roll {
    Roll {
        segment_bytes: topic.settings.segment_bytes,
        segment_ms: topic.settings.segment_ms_max(),
        index_interval_bytes: topic.settings.index_interval_bytes.into(),
    }
}

/// The batch with the offsets it got. Every batch in a tail has been read by apply, so none is left out.
fn stamped(batch: &TailBatch) -> Option<StampedBatch> {
    let mut header = BatchHeader::read(&batch.bytes).ok()?;
    header.base_offset = batch.base_offset;
    header.leader_epoch = batch.leader_epoch;
    Some(StampedBatch { head: batch.head(), header, bytes: batch.bytes.clone() })
}

#[cfg(test)]
mod tests;
