//! Saves and restores the counters of identity columns.
//!
//! A restart must not give out a value twice. The counters of one table are one value, under the id of its definition,
//! which a rename does not change.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use bytes::Bytes;
use daybook_command::DefinitionId;
use daybook_kv::Space;
use daybook_types::Lsn;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;
use crate::definition::SequencesOfDefinition;

pub(super) struct SequencesKind;

impl MapKind for SequencesKind {
    const NAME: &'static str = "sequences";
    const SPACE: Space = Space::Sequences;
    type Key = (u64, u64);

    fn restore_value(state: &mut ShardState, (created, number): Self::Key, value: Bytes) -> Result<(), DecodeError> {
        let id = DefinitionId { created: Lsn(created), number };
        state.derived.sequences.write().restore(id, SequencesOfDefinition::decode(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changes = state.derived.sequences.write().take_changes().into_iter();
        changes.map(|(id, value)| ((id.created.0, id.number), value.map(|value| value.encode()))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (id, sequences) in state.derived.sequences.read().all() {
            visit((id.created.0, id.number), sequences.encode());
        }
    }
}
