//! The LSN at which each record was appended, for topics with several partitions.
//!
//! Suppose that a producer writes a key to partition 0, and another one later deletes it in partition 1. A table must know
//! which record came last, but offsets of different partitions cannot be compared, and a batch has no field for an LSN.
//!
//! So each entry that appends to a partition leaves a *mark*: the first new offset, and the LSN. A record has the LSN of
//! the last mark at or before its offset, or 0 if there is none. Marks refer only to offsets, so they stay valid when
//! segments are rewritten, moved to a bucket, or stored in a data shard.
//!
//! New marks are in memory. A checkpoint moves them into blocks in the index store. No decision of apply depends on them.
//!
//! Invariant: the marks of a partition ascend by offset and by LSN.
//!
//! A *checkpoint* saves the replicated state in the *index store*, an embedded key-value store, so that a restart need
//! not apply the whole log. `ShardState` (`state.rs`) is the state machine that applies the log, and `DerivedState` is
//! its part that readers share. `changed.step` lists the partitions that the current entry has changed, and
//! `first_unmarked` is the first offset that it has assigned in each. A checkpoint runs its `deferred_ops` later to
//! compute the writes to the store, and calls `on_published` when they are durable.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes, BytesMut};
use daybook_command::ForgetAppends;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{KvError, Op, Space, Store};
use daybook_types::{Lsn, Offset, PartitionId};
use hashbrown::HashMap;
use parking_lot::Mutex;

use crate::apply::derived::DerivedState;
use crate::apply::state::ShardState;
use crate::apply::stored::{Key, put_or_remove};
use crate::event_stream::stored::{put_varint, varint};

/// The marks that one call of [`DerivedState::append_lsns`] returns.
pub const APPEND_LSNS_MAX: usize = 16 * 1024;
/// Each checkpoint writes the last block of a partition again, so blocks are small: about 600 bytes.
const BLOCK_MARKS_MAX: usize = 256;
const FORMAT_VERSION: u8 = 1;
const SPACE: Space = Space::AppendLsns;
const ALL_OFFSETS: Range<Offset> = Offset(0)..Offset(i64::MAX);

type Mark = (Offset, Lsn);

#[derive(Debug, Default)]
pub(crate) struct AppendLsns {
    /// Not set for a state that was never restored, which keeps all marks in memory.
    pub store: OnceLock<Arc<Store>>,
    /// The marks that the last completed checkpoint lacks.
    pub unstored: Mutex<HashMap<PartitionId, Vec<Mark>>>,
}

/// What a checkpoint changes in the blocks of one partition.
#[derive(Default)]
struct BlockChanges {
    is_removed: bool,
    start: Option<Offset>,
    forgotten: Vec<Range<Offset>>,
    new: Vec<Mark>,
}

impl DerivedState {
    /// The first [`APPEND_LSNS_MAX`] marks that apply to `offsets`. The first one can be before them. Blocks.
    pub fn append_lsns(&self, id: PartitionId, offsets: Range<Offset>) -> Result<Vec<(Offset, Lsn)>, KvError> {
        // A checkpoint stores marks before it removes them from memory, so memory must be read first.
        let all = self.append_lsns.unstored.lock();
        let unstored = all.get(&id).map(|marks| covering(marks, &offsets).to_vec()).unwrap_or_default();
        drop(all);

        let stored = offsets.start..unstored.first().map_or(offsets.end, |(first, _)| *first);
        let mut marks = Vec::new();
        if let Some(store) = self.append_lsns.store.get().filter(|_| !stored.is_empty()) {
            for block in blocks(store, id, block_start(store, id, stored.start)?..stored.end) {
                marks.extend_from_slice(covering(&block?, &stored));
                if marks.len() >= APPEND_LSNS_MAX {
                    break;
                }
            }
        }

        marks.extend(unstored);
        marks.truncate(APPEND_LSNS_MAX);
        Ok(marks)
    }
}

impl ShardState {
    /// Adds the marks of the entry `lsn`. Must be called before readers can see its records. A data shard
    /// (`is_replica`) has no marks, because only the LSNs of the main shard order records.
    pub(crate) fn mark_appends(&mut self, lsn: Lsn) {
        let is_main = !self.is_replica();
        let catalog = self.derived.catalog.read();
        let mut unstored = self.derived.append_lsns.unstored.lock();
        for id in &self.changed.step {
            let first = self.partitions.get_mut(id).and_then(|partition| partition.first_unmarked.take());
            let has_others = catalog.topic_by_id(id.topic).is_some_and(|topic| topic.partitions > 1);
            if let Some(first) = first.filter(|_| is_main && has_others) {
                unstored.entry(*id).or_default().push((first, lsn));
            }
        }
    }

    /// Applies `ForgetAppends`, which drops the marks of records that compaction has removed. Ignores the offsets that
    /// no compaction has reached.
    pub(crate) fn forget_appends(&mut self, forget: &ForgetAppends) {
        let Some(partition) = self.partitions.get(&forget.partition) else { return };
        let compacted_to = partition.compaction().bounds.to;

        let is_valid =
            |range: &&Range<Offset>| range.start >= Offset(0) && !range.is_empty() && range.end <= compacted_to;
        let forgotten = self.changed.forgotten_appends.entry(forget.partition).or_default();
        forgotten.extend(forget.offsets.iter().filter(is_valid).cloned());
    }

    /// Adds the changes of the marks to `content`, which must have its trims and its removed partitions already.
    pub(crate) fn checkpoint_append_lsns(&mut self, content: &mut CheckpointContent) {
        let new = self.derived.append_lsns.unstored.lock().clone();
        let forgotten = std::mem::take(&mut self.changed.forgotten_appends);
        let removed = content.removed.clone();
        let trims = content.trims.clone();
        content.deferred_ops.push(Box::new(move |store| {
            let mut all = BTreeMap::<PartitionId, BlockChanges>::new();
            removed.into_iter().for_each(|id| all.entry(id).or_default().is_removed = true);
            trims.into_iter().for_each(|(id, start)| all.entry(id).or_default().start = Some(start));
            forgotten.into_iter().for_each(|(id, ranges)| all.entry(id).or_default().forgotten = ranges);
            new.into_iter().for_each(|(id, marks)| all.entry(id).or_default().new = marks);

            let mut ops = Vec::new();
            all.into_iter().try_for_each(|(id, changes)| changes.write(store, id, &mut ops))?;
            Ok(ops)
        }));

        if self.derived.append_lsns.store.get().is_some() {
            let derived = self.derived();
            let stored_to = self.applied;
            content.on_published.push(Box::new(move || {
                derived.append_lsns.unstored.lock().retain(|_, marks| {
                    marks.retain(|(_, lsn)| *lsn > stored_to);
                    !marks.is_empty()
                });
            }));
        }
    }
}

impl BlockChanges {
    /// Of several operations on one block, the last one wins.
    fn write(self, store: &Store, id: PartitionId, ops: &mut Vec<Op>) -> Result<(), KvError> {
        let Self { is_removed, start, mut forgotten, mut new } = self;
        if is_removed {
            remove_blocks(store, id, ALL_OFFSETS, ops)?;
            put_blocks(id, &new, ops);
            return Ok(());
        }
        if let Some(start) = start {
            remove_blocks(store, id, Offset(0)..block_start(store, id, start)?, ops)?;
        }

        let mut last_block = blocks(store, id, ALL_OFFSETS).next_back().transpose()?.unwrap_or_default();
        new.retain(|mark| last_block.last().is_none_or(|last| mark > last));

        forgotten.sort_unstable_by_key(|range| range.start);
        if let Some((first, last)) = forgotten.first().zip(forgotten.last()) {
            let is_kept = |(offset, _): &Mark| {
                let earlier = &forgotten[..forgotten.partition_point(|range| range.start <= *offset)];
                earlier.last().is_none_or(|range| !range.contains(offset))
            };
            let span = block_start(store, id, first.start)?..last.end;
            let mut kept = Vec::new();
            for block in blocks(store, id, span.clone()) {
                kept.extend(block?.into_iter().filter(is_kept));
            }
            remove_blocks(store, id, span, ops)?;
            put_blocks(id, &kept, ops);

            // The last block can be among those that were replaced, so the new marks begin a block of their own.
            last_block.clear();
            new.retain(is_kept);
        }

        if !new.is_empty() {
            put_blocks(id, &[last_block, new].concat(), ops);
        }
        Ok(())
    }
}

/// The first [`APPEND_LSNS_MAX`] of `marks` that apply to `offsets`.
fn covering<'m>(marks: &'m [Mark], offsets: &Range<Offset>) -> &'m [Mark] {
    let marks = &marks[..marks.partition_point(|(first, _)| *first < offsets.end)];
    let marks = &marks[marks.partition_point(|(first, _)| *first <= offsets.start).saturating_sub(1)..];
    &marks[..marks.len().min(APPEND_LSNS_MAX)]
}

/// The first offset of the block that has the mark for `offset`, or 0.
fn block_start(store: &Store, id: PartitionId, offset: Offset) -> Result<Offset, KvError> {
    let block = blocks(store, id, Offset(0)..Offset(offset.0.saturating_add(1))).next_back().transpose()?;
    Ok(block.and_then(|marks| marks.first().copied()).map_or(Offset(0), |(first, _)| first))
}

/// The blocks that begin in `starts`.
fn blocks(
    store: &Store,
    id: PartitionId,
    starts: Range<Offset>,
) -> impl DoubleEndedIterator<Item = Result<Vec<Mark>, KvError>> {
    let malformed = move || KvError::Malformed { space: SPACE, cause: format!("a block of partition {id} is invalid") };
    let entries = store.range(SPACE, &key(id, starts.start), &key(id, starts.end));
    entries.map(move |entry| decode(&entry?.1).ok_or_else(malformed))
}

fn remove_blocks(store: &Store, id: PartitionId, starts: Range<Offset>, ops: &mut Vec<Op>) -> Result<(), KvError> {
    for entry in store.range(SPACE, &key(id, starts.start), &key(id, starts.end)) {
        ops.push(Op::Remove { space: SPACE, key: Bytes::copy_from_slice(&entry?.0) });
    }
    Ok(())
}

fn put_blocks(id: PartitionId, marks: &[Mark], ops: &mut Vec<Op>) {
    ops.extend(marks.chunks(BLOCK_MARKS_MAX).map(|block| put_or_remove(SPACE, &(id, block[0].0), Some(encode(block)))));
}

fn key(id: PartitionId, first: Offset) -> Bytes {
    Key::encode(&(id, first))
}

fn encode(marks: &[Mark]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(FORMAT_VERSION);

    let mut previous = (Offset(0), Lsn(0));
    for &(offset, lsn) in marks {
        assert!(offset >= previous.0 && lsn >= previous.1, "the marks of a partition ascend");
        put_varint(&mut out, offset.0.abs_diff(previous.0.0));
        put_varint(&mut out, lsn.0 - previous.1.0);
        previous = (offset, lsn);
    }
    out.freeze()
}

fn decode(block: &[u8]) -> Option<Vec<Mark>> {
    let mut rest = block.strip_prefix(&[FORMAT_VERSION])?;
    let mut marks = Vec::new();
    let mut offset = 0_i64;
    let mut lsn = 0_u64;
    while !rest.is_empty() {
        offset = offset.checked_add_unsigned(varint(&mut rest).ok()?)?;
        lsn = lsn.checked_add(varint(&mut rest).ok()?)?;
        marks.push((Offset(offset), Lsn(lsn)));
    }
    Some(marks)
}

#[cfg(test)]
mod tests;
