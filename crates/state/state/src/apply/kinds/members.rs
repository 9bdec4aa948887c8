//! Saves and restores the list of the cluster's members, with their addresses and regions.
//!
//! The list is one value. A node that was never part of a cluster stores nothing.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use daybook_catalog::Members;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};

/// The key of the cluster's members, in the space of single values.
pub const MEMBERS_KEY: &str = "members";

pub(super) struct MembersKind;

impl Kind for MembersKind {
    fn name(&self) -> &'static str {
        "members"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        *state.derived.members_mut() = Arc::new(get_meta(kv, MEMBERS_KEY, Members::decode)?.unwrap_or_default());
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let members = state.derived.members();
        if *members != Members::default() {
            content.ops.push(put_meta(MEMBERS_KEY, members.encode()));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.derived.members().encode().hash(out);
    }
}
