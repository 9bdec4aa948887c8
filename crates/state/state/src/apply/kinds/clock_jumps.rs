//! Saves and restores the periods after jumps of the system clock.
//!
//! Entries of such a period can have a time that is too early, so retention must keep their data longer, also after a
//! restart. All periods are stored as one value.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;

use crate::apply::RestoreError;
use crate::apply::clock_jumps::ClockJumps;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};

const KEY: &str = "clock jumps";

pub(super) struct ClockJumpsKind;

impl Kind for ClockJumpsKind {
    fn name(&self) -> &'static str {
        KEY
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        *state.derived.clock_jumps.write() = get_meta(kv, KEY, ClockJumps::decode)?.unwrap_or_default();
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let jumps = state.derived.clock_jumps.read();
        if !jumps.is_empty() {
            content.ops.push(put_meta(KEY, jumps.encode()));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.derived.clock_jumps.read().encode().hash(out);
    }
}
