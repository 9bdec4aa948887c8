//! Saves and restores the committed offsets of consumer groups.
//!
//! Each group and partition has its own key. There can be millions, and all writers wait for apply. So this file only
//! takes snapshots, which are encoded and hashed on another thread.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{GroupPartition, Key, put_or_remove, scan};
use crate::consumer_group::{decode_offset, encode_offset};

pub(super) struct CommittedOffsetsKind;

impl Kind for CommittedOffsetsKind {
    fn name(&self) -> &'static str {
        "committed offsets"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        scan(kv, Space::Groups, |GroupPartition(group, partition), value| {
            let (offset, protocol_type) = decode_offset(value)?;
            state.derived.groups.write().restore(group, partition, offset, protocol_type);
            Ok(())
        })
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let ops = state.derived.groups.write().take_changes().map(|change| {
            let value = change.offset.map(|(offset, protocol_type)| encode_offset(&offset, &protocol_type));
            put_or_remove(Space::Groups, &GroupPartition(change.group, change.partition), value)
        });
        content.deferred_ops.push(Box::new(move |_| Ok(ops.collect())));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        let groups: Vec<_> =
            state.derived.groups.read().groups().map(|(id, group)| (id.clone(), Arc::clone(group))).collect();
        out.defer(move |out| {
            for (id, group) in groups {
                for (partition, offset) in &group.offsets {
                    let key = GroupPartition(id.clone(), *partition);
                    (key.encode(), encode_offset(offset, &group.protocol_type)).hash(out);
                }
            }
        });
    }
}
