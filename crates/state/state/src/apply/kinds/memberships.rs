//! Saves and restores the members of consumer groups, with their generations and assignments.
//!
//! With them, a group continues after a restart or a failover. Each group is one value, whose parts only the group
//! coordinator interprets.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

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
