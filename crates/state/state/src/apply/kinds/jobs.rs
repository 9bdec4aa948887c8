//! Saves and restores the supervision of data shards.
//!
//! Data shards are further Raft groups that store some partitions. One value has those that are down, the *jobs* that
//! move replicas or remove members, and the replicas of the *standbys*, which are the members in a second region. Only
//! a main shard with data shards stores it.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;
use daybook_types::codec::{DecodeError, Reader};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};

const KEY: &str = "jobs";
const FORMAT_VERSION: u8 = 1;

pub(super) struct JobsKind;

impl Kind for JobsKind {
    fn name(&self) -> &'static str {
        "jobs"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        get_meta(kv, KEY, |value| daybook_types::codec::decode(value, FORMAT_VERSION, |from| read(state, from)))
            .map(drop)
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let is_stored = state.derived.has_data_shards();
        content.ops.extend(is_stored.then(|| put_meta(KEY, encode(state))));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        encode(state).hash(out);
    }
}

fn encode(state: &ShardState) -> Bytes {
    let map = state.derived.shard_map.borrow();
    daybook_types::codec::encode(FORMAT_VERSION, |out| {
        out.put(&map.down);
        out.put(&map.jobs);
        map.shards.values().for_each(|info| out.put(&info.standbys));
    })
}

fn read(state: &ShardState, from: &mut Reader) -> Result<(), DecodeError> {
    let mut map = state.derived.copy_shard_map();
    map.down = from.get()?;
    map.jobs = from.get()?;
    for info in map.shards.values_mut() {
        info.standbys = from.get()?;
    }

    if map.jobs.running_moves().any(|(_, running)| !map.shards.contains_key(&running.shard)) {
        return Err(DecodeError::Malformed);
    }
    state.derived.set_shard_map(map);
    Ok(())
}
