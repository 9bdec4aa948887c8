//! Saves and restores the leases that say which member runs each sink, writes the changes of a view to its topic, or
//! advances the watermark of a table.
//!
//! Leases are numbered. The state machine refuses the writes of a member whose lease has ended, so their numbers must
//! survive a restart. All leases are stored as one value.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::leases::Leases;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};

const KEY: &str = "leases";

pub(super) struct LeasesKind;

impl Kind for LeasesKind {
    fn name(&self) -> &'static str {
        KEY
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        *state.derived.leases.write() = get_meta(kv, KEY, Leases::decode)?.unwrap_or_default();
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let leases = state.derived.leases.read();
        if !leases.is_empty() {
            content.ops.push(put_meta(KEY, leases.encode()));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.derived.leases.read().encode().hash(out);
    }
}
