//! Stores the advisory locks of SQL sessions.

use std::hash::Hash;
use std::sync::Arc;

use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;

use crate::apply::RestoreError;
use crate::apply::advisory_locks::AdvisoryLocks;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};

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
        if !locks.is_empty() {
            content.ops.push(put_meta(KEY, locks.encode()));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.derived.advisory_locks.read().encode().hash(out);
    }
}
