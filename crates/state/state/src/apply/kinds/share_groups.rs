//! Saves and restores the delivery state of share groups, which use a topic as a queue (KIP-932).
//!
//! For each group and partition, one value has the start offset, and says which later records are finished or were
//! already delivered.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;
use crate::apply::stored::GroupPartition;
use crate::consumer_group::{decode_share_partition, encode_share_partition};

pub(super) struct ShareGroupsKind;

impl MapKind for ShareGroupsKind {
    const NAME: &'static str = "share groups";
    const SPACE: Space = Space::ShareGroups;
    type Key = GroupPartition;

    fn restore_value(
        state: &mut ShardState,
        GroupPartition(group, partition): Self::Key,
        value: Bytes,
    ) -> Result<(), DecodeError> {
        state.derived.share_groups.write().restore(group, partition, decode_share_partition(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changes = state.derived.share_groups.write().take_changes().into_iter();
        changes
            .map(|change| {
                (GroupPartition(change.group, change.partition), change.state.as_ref().map(encode_share_partition))
            })
            .collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (group, partitions) in state.derived.share_groups.read().groups() {
            for (partition, value) in partitions {
                visit(GroupPartition(group.clone(), *partition), encode_share_partition(value));
            }
        }
    }
}
