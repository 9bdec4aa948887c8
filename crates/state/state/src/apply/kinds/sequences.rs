//! The counters of identity columns, by the id of their definition.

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
