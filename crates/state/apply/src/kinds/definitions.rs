//! SQL definitions of tables, views and sources, by name.

use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_definition::Definition;
use daybook_kv::Space;

use super::MapKind;
use crate::state::ShardState;

pub(super) struct DefinitionsKind;

impl MapKind for DefinitionsKind {
    const NAME: &'static str = "definitions";
    const SPACE: Space = Space::Definitions;
    type Key = String;

    fn restore_value(state: &mut ShardState, name: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        let definition = Definition::decode(name, value)?;
        state.derived.definitions.send_modify(|definitions| Arc::make_mut(definitions).restore(definition));
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let definitions = state.derived.definitions.borrow();
        let changed = std::mem::take(&mut state.changed.definitions);
        changed.iter().map(|name| (name.clone(), definitions.get(name).map(|definition| definition.encode()))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for definition in state.derived.definitions.borrow().all() {
            visit(definition.name.clone(), definition.encode());
        }
    }
}
