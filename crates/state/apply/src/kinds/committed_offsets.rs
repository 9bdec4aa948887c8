//! Committed offsets of consumer groups, by group and partition.

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_consumer_group::{decode_offset, encode_offset};
use daybook_kv::Space;

use super::MapKind;
use crate::state::ShardState;
use crate::stored::GroupPartition;

pub(super) struct CommittedOffsetsKind;

impl MapKind for CommittedOffsetsKind {
    const NAME: &'static str = "committed offsets";
    const SPACE: Space = Space::Groups;
    type Key = GroupPartition;

    fn restore_value(
        state: &mut ShardState,
        GroupPartition(group, partition): Self::Key,
        value: Bytes,
    ) -> Result<(), DecodeError> {
        let (offset, protocol_type) = decode_offset(value)?;
        state.derived.groups.write().restore(group, partition, offset, protocol_type);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changes = state.derived.groups.write().take_changes().into_iter();
        changes
            .map(|change| {
                let value = change.offset.map(|(offset, protocol_type)| encode_offset(&offset, &protocol_type));
                (GroupPartition(change.group, change.partition), value)
            })
            .collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (group, offsets) in state.derived.groups.read().groups() {
            for (partition, offset) in &offsets.offsets {
                visit(GroupPartition(group.clone(), *partition), encode_offset(offset, &offsets.protocol_type));
            }
        }
    }
}
