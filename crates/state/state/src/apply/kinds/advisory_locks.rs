//! Saves and restores the advisory locks of SQL sessions.
//!
//! They come from functions such as `pg_advisory_lock`, and must survive a restart of a member, because their sessions
//! can be on another one. All holders are stored as one value.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};

use crate::apply::RestoreError;
use crate::apply::advisory_locks::AdvisoryLocks;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_or_remove};

const KEY: &str = "advisory_locks";

pub(super) struct AdvisoryLocksKind;

impl Kind for AdvisoryLocksKind {
    fn name(&self) -> &'static str {
        KEY
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        *state.derived.advisory_locks.write() = get_meta(kv, KEY, AdvisoryLocks::decode)?.unwrap_or_default();
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let locks = state.derived.advisory_locks.read();

        // An earlier checkpoint can have holders that have ended since, so an empty list must remove the key.
        let value = (!locks.is_empty()).then(|| locks.encode());
        content.ops.push(put_or_remove(Space::Meta, &KEY.to_owned(), value));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.derived.advisory_locks.read().encode().hash(out);
    }
}
