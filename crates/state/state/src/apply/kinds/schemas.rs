//! Saves and restores the schemas and subjects of the schema registry.
//!
//! `crate::subject` encodes their keys and values. The registry can be large, so it is hashed later, on another thread.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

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

pub(super) struct SchemasKind;

impl Kind for SchemasKind {
    fn name(&self) -> &'static str {
        "schemas"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        scan(kv, Space::Schemas, |key: Bytes, value| state.derived.schemas.write().restore(key, value))
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let changes = state.derived.schemas.write().take_changes();
        content.ops.extend(changes.into_iter().map(|(key, value)| put_or_remove(Space::Schemas, &key, value)));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        let pairs = state.derived.schemas.read().encode_lazily();
        out.defer(move |out| pairs.for_each(|pair| pair.hash(out)));
    }
}
