//! Stores the leases of definitions.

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
