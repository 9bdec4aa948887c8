//! Keeps every *step* of the topics whose tables keep all versions of their rows. A step is an entry that has changed
//! the topic: its LSN, the clock of the log, and the new cuts of the partitions.
//!
//! A record has neither the LSN nor the time of its commit, and `as_of_history.rs` combines old steps. The steps here
//! give each version of a row both, however old it is, and the same ones on every member. The first step of a topic has
//! the cuts of all its partitions at the entry that began its history.
//!
//! New steps are in memory. A checkpoint moves them into blocks in the index store. No decision of apply depends on them.
//!
//! Invariant: a topic has steps exactly while it has [`daybook_catalog::TopicSettings::keeps_history`].

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{KvError, Op, Space, Store};
use daybook_types::codec::{self, Codec, Reader};
use daybook_types::{Lsn, PartitionId, PartitionIndex, TimestampMs, TopicId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::apply::RestoreError;
use crate::apply::derived::DerivedState;
use crate::apply::state::ShardState;
use crate::apply::stored::{Key, put_or_remove};
use crate::partition::PartitionCut;

const FORMAT_VERSION: u8 = 1;
const SPACE: Space = Space::KeptSteps;
/// The first byte of a key. `START` and a topic have the LSN of its first step. `BLOCK`, a topic and an LSN have the steps
/// that end with this LSN.
const START: u8 = 0;
const BLOCK: u8 = 1;
/// The steps of one block, and the least that an answer has if there are more.
const BLOCK_STEPS_MAX: usize = 1024;

/// An entry that has changed a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct KeptStep {
    pub lsn: Lsn,
    pub clock: TimestampMs,
    pub changes: Vec<(PartitionIndex, PartitionCut)>,
}

/// Consecutive steps of a topic.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeptSteps {
    /// The LSN of the topic's first step.
    pub start: Lsn,
    pub steps: Vec<KeptStep>,
}

#[derive(Debug, Default)]
pub(crate) struct StepLists {
    /// Not set for a state that was never restored, which keeps all steps in memory.
    store: OnceLock<Arc<Store>>,
    memory: Mutex<Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    /// For each topic, its start and the steps that the last completed checkpoint lacks.
    topics: BTreeMap<TopicId, KeptSteps>,
    /// The topics whose history has ended since the last checkpoint.
    ended: Vec<TopicId>,
    /// Whether a topic can have gained or lost its history in the current entry.
    needs_review: bool,
}

impl DerivedState {
    /// The next steps of `topic` after the LSN `after`. `None` if it keeps no history. Blocks.
    pub fn kept_steps(&self, topic: TopicId, after: Lsn) -> Result<Option<KeptSteps>, KvError> {
        // A checkpoint stores steps before it removes them from memory, so memory must be read first.
        let memory = self.kept_steps.memory.lock();
        let Some(KeptSteps { start, steps }) = memory.topics.get(&topic) else { return Ok(None) };
        let start = *start;
        let first = after.next().max(start);
        let later = &steps[steps.partition_point(|step| step.lsn < first)..];
        let unstored = later[..later.len().min(BLOCK_STEPS_MAX)].to_vec();
        let has_earlier = later.len() < steps.len();
        drop(memory);

        let mut steps = Vec::new();
        if let Some(store) = self.kept_steps.store.get().filter(|_| !has_earlier) {
            for block in store.range(SPACE, &block_key(topic, first), &block_key(topic, Lsn(u64::MAX))) {
                let malformed = |error| KvError::Malformed { space: SPACE, cause: format!("topic {topic}: {error}") };
                let block = codec::decode(block?.1, FORMAT_VERSION, Reader::get::<Vec<KeptStep>>).map_err(malformed)?;
                append_new(&mut steps, block, first);
                if steps.len() >= BLOCK_STEPS_MAX {
                    return Ok(Some(KeptSteps { start, steps }));
                }
            }
        }
        append_new(&mut steps, unstored, first);
        Ok(Some(KeptSteps { start, steps }))
    }
}

impl StepLists {
    /// Call it when the topics or their tables have changed.
    pub fn request_review(&self) {
        self.memory.lock().needs_review = true;
    }

    pub fn restore(&self, store: &Arc<Store>) -> Result<(), RestoreError> {
        self.store.get_or_init(|| Arc::clone(store));
        let mut memory = self.memory.lock();
        for entry in store.scan(SPACE, &[START]) {
            let (key, value) = entry?;
            let topic = TopicId::take_last(&mut &key[..]).ok_or(RestoreError::Key { space: SPACE })?;
            let start = codec::decode(value, FORMAT_VERSION, Reader::get::<Lsn>);
            let start = start.map_err(|source| RestoreError::Value { space: SPACE, key: topic.to_string(), source })?;
            memory.topics.insert(topic, KeptSteps { start, steps: Vec::new() });
        }
        Ok(())
    }
}

impl ShardState {
    /// Adds the steps of the entry `lsn`, which has changed the partitions in `changed.step`. These must be sorted.
    pub(crate) fn keep_steps(&self, lsn: Lsn) {
        let mut memory = self.derived.kept_steps.memory.lock();
        let step = |ids: &mut dyn Iterator<Item = PartitionId>| KeptStep {
            lsn,
            clock: self.clock,
            changes: ids.filter_map(|id| Some((id.index, self.partitions.get(&id)?.cut()))).collect(),
        };

        for ids in self.changed.step.chunk_by(|one, other| one.topic == other.topic) {
            if let Some(kept) = memory.topics.get_mut(&ids[0].topic) {
                kept.steps.push(step(&mut ids.iter().copied()));
            }
        }
        if !std::mem::take(&mut memory.needs_review) || self.is_replica() {
            return;
        }

        let catalog = self.derived.catalog();
        let Memory { topics, ended, .. } = &mut *memory;
        let has_history = |id: &TopicId| catalog.topic_by_id(*id).is_some_and(|topic| topic.settings.keeps_history);
        ended.extend(topics.extract_if(.., |id, _| !has_history(id)).map(|(id, _)| id));

        let tables = catalog.table_topics();
        let owned = tables.owned_with_history.iter().filter_map(|id| catalog.topic_by_id(*id));
        for topic in owned.chain(tables.kept_with_history.iter().filter_map(|name| catalog.topic(name))) {
            let first = || KeptSteps { start: lsn, steps: vec![step(&mut topic.partition_ids())] };
            topics.entry(topic.id).or_insert_with(first);
        }
    }

    pub(crate) fn checkpoint_kept_steps(&self, content: &mut CheckpointContent) {
        let mut memory = self.derived.kept_steps.memory.lock();
        let ended = std::mem::take(&mut memory.ended);
        let mut added = Vec::new();
        for (topic, KeptSteps { start, steps }) in memory.topics.iter().filter(|(_, kept)| !kept.steps.is_empty()) {
            let start = codec::encode(FORMAT_VERSION, |out| out.put(start));
            added.push(put_or_remove(SPACE, &(START, *topic), Some(start)));
            added.extend(steps.chunks(BLOCK_STEPS_MAX).map(|block| Op::Put {
                space: SPACE,
                key: block_key(*topic, block[block.len() - 1].lsn),
                value: codec::encode(FORMAT_VERSION, |out| out.list(block.iter())),
            }));
        }
        drop(memory);

        // A history can end and begin again between two checkpoints, so the removals come first.
        content.deferred_ops.push(Box::new(move |store| {
            let mut ops = Vec::new();
            for topic in ended {
                ops.push(put_or_remove(SPACE, &(START, topic), None));
                for block in store.scan(SPACE, &(BLOCK, topic).encode()) {
                    ops.push(Op::Remove { space: SPACE, key: Bytes::copy_from_slice(&block?.0) });
                }
            }
            ops.extend(added);
            Ok(ops)
        }));

        if self.derived.kept_steps.store.get().is_some() {
            let derived = self.derived();
            let stored_to = self.applied;
            content.on_published.push(Box::new(move || {
                for kept in derived.kept_steps.memory.lock().topics.values_mut() {
                    kept.steps = kept.steps.split_off(kept.steps.partition_point(|step| step.lsn <= stored_to));
                }
            }));
        }
    }
}

/// Memory and blocks can have the same steps while a checkpoint is being completed.
fn append_new(steps: &mut Vec<KeptStep>, more: Vec<KeptStep>, first: Lsn) {
    let first = steps.last().map_or(first, |last| last.lsn.next());
    steps.extend(more.into_iter().filter(|step| step.lsn >= first));
}

fn block_key(topic: TopicId, last: Lsn) -> Bytes {
    ((BLOCK, topic), last.0).encode()
}
