//! Saves and restores the configs that were set for consumer groups, share groups and other groups.
//!
//! All configs of one group are one value, under the name of the group.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::GroupId;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;
use crate::consumer_group::{decode_configs, encode_configs};

pub(super) struct GroupConfigsKind;

impl MapKind for GroupConfigsKind {
    const NAME: &'static str = "group configs";
    const SPACE: Space = Space::GroupConfigs;
    type Key = GroupId;

    fn restore_value(state: &mut ShardState, group: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.derived.group_configs.write().restore(group, decode_configs(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changes = state.derived.group_configs.write().take_changes().into_iter();
        changes.map(|(group, configs)| (group, configs.as_ref().map(encode_configs))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (group, configs) in state.derived.group_configs.read().groups() {
            visit(group.clone(), encode_configs(configs));
        }
    }
}
