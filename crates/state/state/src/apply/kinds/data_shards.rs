//! Saves and restores what the main shard knows about its data shards. Each shard is a Raft group, and the *main shard*
//! orders all writes.
//!
//! A data shard stores the records of some partitions, and repeats the *decisions* that the main shard makes about
//! them, such as "append the next batch at offset 100". A batch is *ordered* when it has its decision, and a decision
//! is *placed* when the data shard has carried it out. One value has all data shards with their members and their
//! progress. Each decision that its data shard may still need has its own key. Without data shards, nothing is stored.
//!
//! These are two *kinds* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_catalog::ShardMap;
use daybook_command::Decision;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};
use daybook_types::ShardId;
use daybook_types::codec::{DecodeError, Reader};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::{Kind, MapKind};
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};
use crate::partition::{DecisionQueue, NumberedQueue, OrderState};

const KEY: &str = "data shards";
const FORMAT_VERSION: u8 = 1;

pub(super) struct DataShardsKind;

impl Kind for DataShardsKind {
    fn name(&self) -> &'static str {
        "data shards"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        get_meta(kv, KEY, |value| daybook_types::codec::decode(value, FORMAT_VERSION, |from| read_shards(state, from)))
            .map(drop)
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        content.ops.extend(state.derived.has_data_shards().then(|| put_meta(KEY, encode_shards(state))));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        encode_shards(state).hash(out);
    }
}

pub(super) struct DecisionsKind;

impl MapKind for DecisionsKind {
    const NAME: &'static str = "decisions";
    const SPACE: Space = Space::Decisions;
    type Key = (ShardId, u64);

    fn restore_value(state: &mut ShardState, (shard, number): Self::Key, value: Bytes) -> Result<(), DecodeError> {
        let decision = daybook_types::codec::decode(value, FORMAT_VERSION, Reader::get)?;
        state.derived.queue(shard).ok_or(DecodeError::Malformed)?.lock().decisions.restore(number, decision)
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let mut changes = Vec::new();
        for (shard, queue) in state.derived.queues.read().iter() {
            let decisions = &mut queue.lock().decisions;
            changes.extend(decisions.take_changes().map(|(number, new)| ((*shard, number), new.map(encode_decision))));
        }
        changes
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (shard, queue) in state.derived.queues.read().iter() {
            for (number, decision) in queue.lock().decisions.range(0..u64::MAX) {
                visit((*shard, number), encode_decision(decision));
            }
        }
    }
}

fn encode_shards(state: &ShardState) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| {
        out.u32(state.counters.last_incarnation);
        out.u64(state.counters.spread_partitions);
        out.put::<ShardMap>(&state.derived.shard_map.borrow());

        for progress in state.derived.queues.read().values().map(|queue| queue.lock().progress()) {
            out.put(&progress.ordered);
            out.put(&progress.at);
            out.put(&progress.placed);
        }
    })
}

fn read_shards(state: &mut ShardState, from: &mut Reader) -> Result<(), DecodeError> {
    state.counters.last_incarnation = from.u32()?;
    state.counters.spread_partitions = from.u64()?;
    let map: ShardMap = from.get()?;

    for (shard, info) in &map.shards {
        let queue = DecisionQueue::new(OrderState {
            ordered: from.get()?,
            at: from.get()?,
            decisions: NumberedQueue::starting_at(from.u64()?),
            term: info.term(),
        });
        state.derived.queues.write().insert(*shard, Arc::new(queue));
    }

    state.derived.set_shard_map(map);
    Ok(())
}

fn encode_decision(decision: &Decision) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(decision))
}
