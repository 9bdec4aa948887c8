//! Saves and restores the batches that a data shard has stored, but not yet appended to their partitions. A *data
//! shard* is a further Raft group that stores the records of some partitions, while the *main shard* orders all writes.
//!
//! Such a batch is *staged*: it waits for the decision of the main shard, which assigns its offsets. The WAL is freed
//! after a checkpoint, so the checkpoint must have these batches. It also has the number of the next decision to
//! *place*, which means to carry out.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::StageBatch;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};
use daybook_types::DecisionNumber;
use daybook_types::codec::Reader;

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta, put_or_remove, scan};
use crate::partition::NumberedQueue;

const KEY: &str = "placed";
const FORMAT_VERSION: u8 = 1;

pub(super) struct StagedKind;

impl Kind for StagedKind {
    fn name(&self) -> &'static str {
        "staged batches"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        let decode = |value| daybook_types::codec::decode(value, FORMAT_VERSION, |from| Ok((from.u64()?, from.u64()?)));
        let (placed, first) = get_meta(kv, KEY, decode)?.unwrap_or_default();
        state.counters.placed = DecisionNumber(placed);

        let batches = &mut state.derived.staged.lock().batches;
        *batches = NumberedQueue::starting_at(first);
        scan(kv, Space::Staged, |number, value| {
            batches.restore(number, daybook_types::codec::decode(value, FORMAT_VERSION, Reader::get)?)
        })
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let batches = &mut state.derived.staged.lock().batches;
        // This is true for a data shard that has placed a decision, and never for the main shard.
        if state.is_replica() {
            let value = daybook_types::codec::encode(FORMAT_VERSION, |out| {
                out.u64(state.counters.placed.0);
                out.u64(batches.numbers().start);
            });
            content.ops.push(put_meta(KEY, value));
        }

        for (number, batch) in batches.take_changes() {
            content.ops.push(put_or_remove(Space::Staged, &number, batch.map(encode)));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        let batches = &state.derived.staged.lock().batches;
        (state.counters.placed, batches.numbers()).hash(out);

        let batches: Vec<_> = batches.range(0..u64::MAX).map(|(_, batch)| batch.clone()).collect();
        out.defer(move |out| batches.iter().for_each(|batch| encode(batch).hash(out)));
    }
}

fn encode(batch: &StageBatch) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(batch))
}
