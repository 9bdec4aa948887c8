//! Users, API tokens and access rules.

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_kv::Space;

use super::MapKind;
use crate::state::ShardState;

pub(super) struct AccessKind;

impl MapKind for AccessKind {
    const NAME: &'static str = "access";
    const SPACE: Space = Space::Access;
    type Key = Bytes;

    fn restore_value(state: &mut ShardState, key: Bytes, value: Bytes) -> Result<(), DecodeError> {
        state.change_access(|access, _| access.restore(key, value))
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Bytes, Option<Bytes>)> {
        std::mem::take(&mut state.changed.access).0.into_iter().collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Bytes, Bytes)) {
        for (key, value) in state.derived.access().encode().0 {
            visit(key, value.unwrap_or_default());
        }
    }
}
