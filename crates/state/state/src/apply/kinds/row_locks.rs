//! Saves and restores the rows that the latest SQL transactions have locked, and the topics that a statement has
//! reserved.
//!
//! Apply uses them to refuse a commit that conflicts with a `SELECT … FOR UPDATE` or with a long statement. A member
//! that has restarted must decide in the same way as the others. Each topic has one value.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::TopicId;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::row_locks::RowLocks;
use crate::apply::state::ShardState;

pub(super) struct RowLocksKind;

impl MapKind for RowLocksKind {
    const NAME: &'static str = "row locks";
    const SPACE: Space = Space::RowLocks;
    type Key = TopicId;

    fn restore_value(state: &mut ShardState, topic: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.row_locks.insert(topic, RowLocks::decode(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changed = std::mem::take(&mut state.changed.row_locks).into_iter();
        changed.map(|topic| (topic, state.row_locks.get(&topic).map(RowLocks::encode))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        state.row_locks.iter().for_each(|(topic, locks)| visit(*topic, locks.encode()));
    }
}
