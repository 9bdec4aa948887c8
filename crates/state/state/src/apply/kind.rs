//! The traits that connect a part of the state to checkpoints and to the digest.
//!
//! The state of a shard consists of *kinds*, such as topics, users and committed offsets. Each must be written by a
//! checkpoint, read back at a start, and hashed for the *digest*, by which members compare their states. With one trait
//! for all three, a new kind cannot omit one of them. `kinds.rs` lists the kinds.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};
use daybook_types::codec::DecodeError;

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::state::ShardState;
use crate::apply::stored::{Key, put_or_remove, scan};

/// A part of the state that checkpoints store. Most kinds implement [`MapKind`] instead.
pub(crate) trait Kind {
    /// The label in the digest.
    fn name(&self) -> &'static str;
    /// Loads this kind from the last checkpoint.
    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError>;
    /// Adds what changed since the last call to `content`.
    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent);
    /// Hashes all of this kind, in a deterministic order.
    fn digest(&self, state: &ShardState, out: &mut KindHasher);
}

/// A kind that maps keys to independent values and has one space of the index store to itself.
pub(crate) trait MapKind {
    /// The label in the digest.
    const NAME: &'static str;
    const SPACE: Space;
    type Key: Key;

    /// Decodes one value and inserts it, without marking it as changed.
    fn restore_value(state: &mut ShardState, key: Self::Key, value: Bytes) -> Result<(), DecodeError>;
    /// The keys that changed since the last call, with their encoded values; `None` for a deleted key.
    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)>;
    /// Visits every key with its encoded value, in a deterministic order.
    fn for_each(state: &ShardState, visit: impl FnMut(Self::Key, Bytes));
}

impl<M: MapKind> Kind for M {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        scan(kv, M::SPACE, |key, value| M::restore_value(state, key, value))
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        for (key, value) in M::take_changes(state) {
            content.ops.push(put_or_remove(M::SPACE, &key, value));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        M::for_each(state, |key, value| (key.encode(), value).hash(out));
    }
}
