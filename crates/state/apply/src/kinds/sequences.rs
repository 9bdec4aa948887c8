//! The counters of identity columns, by the id of their definition.

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_command::DefinitionId;
use daybook_definition::SequencesOfDefinition;
use daybook_kv::Space;
use daybook_types::Lsn;

use crate::kind::MapKind;
use crate::state::ShardState;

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
