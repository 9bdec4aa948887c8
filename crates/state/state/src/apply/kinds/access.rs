//! Saves and restores the users, roles, API tokens and access rules.
//!
//! Each has its own key in the index store, and a checkpoint writes only those that have changed. There can be many
//! rules, so they are hashed later, on another thread.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{put_or_remove, scan};

pub(super) struct AccessKind;

impl Kind for AccessKind {
    fn name(&self) -> &'static str {
        "access"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        scan(kv, Space::Access, |key: Bytes, value| state.change_access(|access, _| access.restore(key, value)))
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let changes = std::mem::take(&mut state.changed.access).0;
        content.ops.extend(changes.into_iter().map(|(key, value)| put_or_remove(Space::Access, &key, value)));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        let access = state.derived.access();
        out.defer(move |out| {
            for (key, value) in access.encode().0 {
                (key, value.unwrap_or_default()).hash(out);
            }
        });
    }
}
