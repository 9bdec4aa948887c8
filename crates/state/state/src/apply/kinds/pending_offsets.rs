//! Saves and restores the consumer offsets that open transactions will commit.
//!
//! A transaction can stay open across a restart, and its offsets take effect only when it commits. Each is stored under
//! its group, partition and producer.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::ProducerId;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;
use crate::apply::stored::GroupPartition;
use crate::consumer_group::{decode_pending, encode_pending};

pub(super) struct PendingOffsetsKind;

impl MapKind for PendingOffsetsKind {
    const NAME: &'static str = "pending offsets";
    const SPACE: Space = Space::PendingOffsets;
    type Key = (GroupPartition, ProducerId);

    fn restore_value(state: &mut ShardState, key: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        let (GroupPartition(group, partition), producer) = key;
        state.derived.groups.write().restore_pending(group, partition, producer, decode_pending(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changes = state.derived.groups.write().take_pending_changes().into_iter();
        changes
            .map(|change| {
                let key = (GroupPartition(change.group, change.partition), change.producer);
                (key, change.offset.as_ref().map(encode_pending))
            })
            .collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (group, partition, producer, pending) in state.derived.groups.read().pending() {
            visit((GroupPartition(group.clone(), partition), producer), encode_pending(pending));
        }
    }
}
