//! Saves and restores the version of the rules by which the state machine applies commands.
//!
//! A release that changes how a command is decided applies the change only from a new version on, so that old entries
//! keep their outcomes. The restore fails if this program does not implement the stored version.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state.

use std::hash::Hash;
use std::sync::Arc;

use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;
use daybook_types::RulesVersion;
use daybook_types::codec::Reader;

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};

const KEY: &str = "rules";
const FORMAT_VERSION: u8 = 1;

pub(super) struct RulesVersionKind;

impl Kind for RulesVersionKind {
    fn name(&self) -> &'static str {
        "rules version"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        let stored = get_meta(kv, KEY, |value| daybook_types::codec::decode(value, FORMAT_VERSION, Reader::u32))?;
        Ok(state.set_rules(stored.map_or(RulesVersion::INITIAL, RulesVersion))?)
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let version = state.rules();
        content.ops.push(put_meta(KEY, daybook_types::codec::encode(FORMAT_VERSION, |out| out.u32(version.0))));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.rules().hash(out);
    }
}
