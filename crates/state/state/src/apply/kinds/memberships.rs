//! Members, generations and assignments, by group.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::GroupId;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;

pub(super) struct MembershipsKind;

impl MapKind for MembershipsKind {
    const NAME: &'static str = "memberships";
    const SPACE: Space = Space::Memberships;
    type Key = GroupId;

    fn restore_value(state: &mut ShardState, group: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.derived.memberships.write().restore(group, value)
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        state.derived.memberships.write().take_changes()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (group, membership) in state.derived.memberships.read().groups() {
            visit(group.clone(), membership.encode());
        }
    }
}
