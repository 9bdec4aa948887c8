//! Saves and restores the history for queries with `AS OF`.
//!
//! It says where each partition ended at earlier LSNs, in blocks that are stored under their first LSN. For each topic,
//! it also says when the topic last lost records. The history is not part of the digest.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};
use daybook_types::codec::{DecodeError, Reader};

use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{put_or_remove, scan};
use crate::apply::{Removal, RestoreError};

const FORMAT_VERSION: u8 = 1;
/// The last byte of a key, after an LSN or a topic id.
const BLOCK: u8 = 0;
const REMOVAL: u8 = 1;

pub(super) struct HistoryKind;

impl Kind for HistoryKind {
    fn name(&self) -> &'static str {
        "history"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        let mut history = state.derived.history.write();
        let mut removals = state.derived.removals.write();
        scan(kv, Space::History, |(key, which): (Bytes, u8), value| {
            let mut key = Reader::new(key);
            if which == BLOCK {
                return history.restore(key.get()?, value, state.applied);
            }
            removals.topics.insert(key.get()?, decode(value)?);
            Ok(())
        })
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        for (first, block) in state.derived.history.write().take_changes() {
            let key = (Bytes::copy_from_slice(&first.0.to_be_bytes()), BLOCK);
            content.ops.push(put_or_remove(Space::History, &key, block));
        }

        let mut removals = state.derived.removals.write();
        for topic in std::mem::take(&mut removals.changed) {
            content.ops.push(put_or_remove(Space::History, &(topic, REMOVAL), removals.topics.get(&topic).map(encode)));
        }
    }

    /// The history only serves reads. No decision of apply depends on it.
    fn digest(&self, _state: &ShardState, _out: &mut KindHasher) {}
}

fn encode(removal: &Removal) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(removal))
}

fn decode(bytes: Bytes) -> Result<Removal, DecodeError> {
    daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get)
}
